"""The watermark: what a founder's folder remembers about its store, outside the store.

A founder must be able to sign while no member is online, so her start skips the double-sign check.
That is safe only if her store is the one that she last ran with. The watermark shows that by the
times of key, store and its own file, which copying alters, and by the latest seal. It also has the
length of her log, so that a member with an old copy of it cannot end her recovery early.
"""

import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import trio

from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.peer.peer import Peer
from gossipbook.replica.stored import NEVER, StoredState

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
    """The length of the founder's log when she was last linked to a member."""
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
        """Return whether the files are the ones with which the founder last ran."""
        if self.key_times != _times_of(folder.key):
            return False
        if self.store_times is not None:
            return self.store_times == _times_of(folder.store)
        numbers = [seal.number for seal in stored.seals]
        pruned = 0 if stored.checkpoint is None else stored.checkpoint.number
        return max([pruned, *numbers]) >= self.seal_number


def mark_new(folder: MemberFolder) -> None:
    """Write the watermark of a folder that has just been founded."""
    Watermark(_times_of(folder.key), _times_of(folder.store)).write(folder)


def mark_stopped(folder: MemberFolder) -> None:
    """Record the times of the store after its peer has closed it."""
    with suppress(OSError):  # the next start then takes this stop for a crash
        replace(Watermark.read(folder), store_times=_times_of(folder.store)).write(folder)


@asynccontextmanager
async def keep_watermark(peer: Peer, folder: MemberFolder) -> AsyncIterator[None]:
    """Keep the watermark up to date while the peer runs. It confirms the store once the peer can
    sign and vote: from the start, or after its recovery.
    """
    was_linked = False

    def update() -> None:
        old = Watermark.read(folder)
        new = replace(old, store_times=None)
        protocol = peer.running
        if protocol.own.is_recovered and protocol.consensus.voting.votes_from != NEVER:
            length = peer.replica.head(peer.peer_id).length if was_linked else old.log_length
            new = Watermark(_times_of(folder.key), None, length, peer.replica.sealed.number)
        if new != old:
            with suppress(OSError):  # a full disk must not stop the peer; the next update retries
                new.write(folder)

    async def keep_updating() -> None:
        nonlocal was_linked
        while True:
            was_linked = bool(peer.peers())
            await trio.sleep(UPDATE_S)
            was_linked |= bool(peer.peers())
            update()

    update()
    failure: BaseException | None = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_updating)
        try:
            yield
        except BaseException as error:  # raised below, outside the nursery, which would wrap it
            failure = error
        nursery.cancel_scope.cancel()
    was_linked |= bool(peer.peers())
    update()
    if failure is not None:
        raise failure


def _times_of(path: Path) -> str:
    """Return a file's ctime and mtime, or "" if it is missing. On Windows the ctime is the time of
    creation, which overwriting a file keeps.
    """
    try:
        status = path.stat()
    except FileNotFoundError:
        return ""
    return f"{status.st_ctime_ns} {status.st_mtime_ns}"
