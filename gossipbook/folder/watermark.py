"""The watermark: what a folder remembers about its store, outside the store.

A sole witness must be able to sign while no member is online, so it skips the double-sign check.
That is safe only if its store is the one that it last ran with. The watermark shows that by the
times of key, store and its own file, which copying alters, and by the latest seal. It also has the
length of the member's log, so that a peer with an old copy of that cannot end a recovery early.

A folder has a watermark from the first time that its member is the sole witness.
"""

import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import NamedTuple

import trio

from gossipbook.errors import StoreError
from gossipbook.folder.member_folder import MemberFolder, in_thread, write_atomically
from gossipbook.framework.sole_witness import SoleWitness
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.peer.peer import Peer
from gossipbook.replica.stored import NEVER, StoredState
from gossipbook.signing.first_state import FolderEvidence, FolderState
from gossipbook.storage.offline_peer import StoredPeer
from gossipbook.util.contexts import background_tasks

UPDATE_S = 1.0
WRITE_NS = 5_000_000_000
"""How long writing the watermark may take. A file that changed later than that was restored."""


@dataclass(frozen=True, slots=True)
class Watermark:
    """The content of the file. The default, as for a missing file, confirms nothing."""

    key_times: str | None = None
    """The times of the key file; None until this folder's store is known to be complete."""
    store_times: str | None = None
    """The times of the stopped store; None while its peer runs, and after a crash."""
    log_length: int = 0
    """The length of the member's log when it was last linked to another."""
    seal_number: int = 0
    """The latest seal. After a crash, only this tells the store from an earlier copy."""

    @classmethod
    def read(cls, folder: MemberFolder) -> "Watermark":
        """Read the file. If it was itself restored, only its lower bounds count."""
        try:
            fields, status = json.loads(folder.watermark.read_bytes()), folder.watermark.stat()
            age_ns = max(status.st_ctime_ns, status.st_mtime_ns) - fields["written_ns"]
            key_times = fields["key_times"] if age_ns <= WRITE_NS else None
            bounds = int(fields["log_length"]), int(fields["seal_number"])
            return cls(key_times, fields["store_times"], *bounds)
        except (FileNotFoundError, ValueError, TypeError, KeyError):
            return cls()

    def write(self, folder: MemberFolder) -> None:
        os.utime(folder.path)  # reads the file system's clock, which may not be this machine's
        fields = {"written_ns": folder.path.stat().st_mtime_ns, **asdict(self)}
        write_atomically(folder.watermark, json.dumps(fields) + "\n")

    def matches(self, folder: MemberFolder, stored: StoredState) -> bool:
        """Return whether the files are the ones with which the member last ran."""
        if self.key_times != _times_of(folder.key):
            return False
        if self.store_times is not None:
            return self.store_times == _times_of(folder.store)
        numbers = [seal.number for seal in stored.seals]
        pruned = 0 if stored.checkpoint is None else stored.checkpoint.number
        return max([pruned, *numbers]) >= self.seal_number


# ---------------------------------------------------------------- before a start


def examine(
    folder: MemberFolder, genesis: Genesis, key: PeerId, stored: StoredPeer | None
) -> FolderEvidence:
    """Return what a locked folder shows about its store, which is None if it is unreadable. A doubt
    is recorded, so that it lasts until the peer has recovered.
    """
    exists, watermark = folder.watermark.exists(), Watermark.read(folder)
    if not (exists or genesis.witnesses == (key,) or is_stored_sole_witness(stored)):
        return FolderEvidence(FolderState.UNMARKED)
    state = _state_of(folder, watermark, None if stored is None else stored.loaded)
    if exists and state in (FolderState.COPIED, FolderState.LOST):
        replace(watermark, key_times=None).write(folder)
    return FolderEvidence(state, watermark.log_length)


def _state_of(
    folder: MemberFolder, watermark: Watermark, stored: StoredState | None
) -> FolderState:
    if stored is None or stored.own_suspect or stored.own_length < watermark.log_length:
        return FolderState.LOST
    matches = watermark.matches(folder, stored)
    if stored.votes_from == NEVER:  # which only a witness recovers from
        return FolderState.UNMARKED if matches else FolderState.LOST
    return FolderState.UNTOUCHED if matches else FolderState.COPIED


def is_stored_sole_witness(stored: StoredPeer | None) -> bool:
    """Return whether a store shows its key as the sole witness, and has a record of its votes.
    Testing the latter first spares a plain member the replay of its store.
    """
    if stored is None or stored.loaded.votes_from == NEVER:
        return False
    return SoleWitness(stored.peer_id, stored.replica).is_this_peer


# ---------------------------------------------------------------- starts and stops


def mark_new(folder: MemberFolder) -> None:
    """Write the watermark of a folder that has just been founded."""
    Watermark(_times_of(folder.key), _times_of(folder.store)).write(folder)


def mark_running(folder: MemberFolder) -> None:
    """Record that the store is about to change."""
    with suppress(OSError):  # a full disk must not stop the peer
        _set_store_times(folder, None)


def mark_stopped(folder: MemberFolder) -> None:
    """Record the times of the store after its peer has closed it, unless another has opened it."""
    with suppress(OSError, StoreError), folder.locked():  # else the stop counts as a crash
        _set_store_times(folder, _times_of(folder.store))


def _set_store_times(folder: MemberFolder, times: str | None) -> None:
    if folder.watermark.exists():
        replace(Watermark.read(folder), store_times=times).write(folder)


# ---------------------------------------------------------------- while the peer runs


class _Progress(NamedTuple):
    """What a running peer has to record."""

    is_sole_witness: bool
    has_lost_votes: bool
    is_log_complete: bool
    log_length: int | None
    """None unless a member was linked, which may hold the log."""
    seal_number: int

    @classmethod
    def of(cls, peer: Peer, *, was_linked: bool) -> "_Progress":
        protocol, replica, key = peer.running, peer.replica, peer.peer_id
        is_witness = key in replica.sealed.membership.witnesses
        has_votes = protocol.consensus.eligibility.votes_from != NEVER
        return cls(
            is_sole_witness=protocol.sole_witness.is_this_peer,
            has_lost_votes=is_witness and not has_votes,
            is_log_complete=protocol.own.is_recovered and (has_votes or peer.caught_up),
            log_length=replica.head(key).length if was_linked else None,
            seal_number=replica.sealed.number,
        )


@asynccontextmanager
async def keep_watermark(peer: Peer, folder: MemberFolder) -> AsyncIterator[None]:
    """Keep the watermark up to date while the peer runs, and create it if the peer is or becomes
    the sole witness. It confirms the store once the peer has its log and its votes.
    """
    was_linked = False

    def progress() -> _Progress:
        return _Progress.of(peer, was_linked=was_linked or bool(peer.peers()))

    @trio.lowlevel.enable_ki_protection  # Ctrl-C is then raised in the program's own task
    async def keep_updating() -> None:
        nonlocal was_linked
        recorded = None
        while True:
            latest, was_linked = progress(), bool(peer.peers())
            if latest != recorded and await in_thread(_record, folder, latest):
                recorded = latest
            await trio.sleep(UPDATE_S)

    try:
        async with background_tasks() as nursery:
            nursery.start_soon(keep_updating)
            yield
    finally:
        with trio.CancelScope(shield=True):
            await in_thread(_record, folder, progress())


def _record(folder: MemberFolder, progress: _Progress) -> bool:
    """Update the file. Return False if that fails: a full disk must not stop the peer."""
    with suppress(OSError):
        if progress.is_sole_witness or folder.watermark.exists():
            old = Watermark.read(folder)
            if (new := _updated(old, progress, _times_of(folder.key))) != old:
                new.write(folder)
        return True
    return False


def _updated(old: Watermark, progress: _Progress, key_times: str) -> Watermark:
    if progress.has_lost_votes:
        return replace(old, key_times=None, store_times=None)
    if not progress.is_log_complete:
        return replace(old, store_times=None)
    length = old.log_length if progress.log_length is None else progress.log_length
    return Watermark(key_times, None, length, progress.seal_number)


def _times_of(path: Path) -> str:
    """Return a file's ctime and mtime, or "" if it is missing. On Windows the ctime is the time of
    creation, which overwriting a file keeps.
    """
    try:
        status = path.stat()
    except FileNotFoundError:
        return ""
    return f"{status.st_ctime_ns} {status.st_mtime_ns}"
