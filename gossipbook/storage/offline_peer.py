"""Read-only access to the store of a stopped peer.

Opening an SQLite file can change it, and a corrupt file must stay as it was found. The store is
therefore locked, and a copy is read. ``open_ledger`` skips the copy if opening would change
nothing.

An archive (the history kept by ``keep="all"``) is read from the earliest checkpoint that has no gap
after it.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from time import time

from gossipbook.continuation.migration import first_checkpoint
from gossipbook.errors import StoreError
from gossipbook.genesis import Genesis
from gossipbook.gossip.events import Finality, WitnessStatus
from gossipbook.identity import PeerId
from gossipbook.ledger.tree import Reference, block_id
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.entry import Entry
from gossipbook.peer_view import PeerView
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState, restored
from gossipbook.storage.sqlite.archive import earlier_copies, read_bases
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.files import WAL_VERSIONS, absolute, header_versions, lock, unlock
from gossipbook.storage.sqlite.ledger_file import LedgerFile, ledger_path
from gossipbook.storage.sqlite.reader import owner_of


class StoredPeer(PeerView):
    """A stopped peer: the content of its store (`loaded`), and the books derived from it."""

    def __init__(self, genesis: Genesis, peer_id: PeerId, loaded: StoredState) -> None:
        self._genesis = genesis.origin
        self._peer_id = peer_id
        self.loaded = loaded
        self.archive_damage: list[str] = []
        """The items of ``loaded.damage`` that concern only archived rows. A running peer never
        reads those rows.
        """
        self.unread_entries = 0
        """The number of archived entries that were not loaded, because they precede the checkpoint
        at which ``loaded`` starts.
        """
        self.before_gaps: list[StoredPeer] = []
        """The segments of archived history that precede a gap, oldest first. They are not part of
        ``loaded``.
        """

    @property
    def peer_id(self) -> PeerId:
        return self._peer_id

    @property
    def genesis(self) -> Genesis:
        return self.replica.genesis

    @property
    def replica(self) -> Replica:
        """The replica that the peer would restore from this store."""
        return self._restored

    @property
    def witnesses(self) -> tuple[WitnessStatus, ...]:
        """Always empty: a store has no live status of witnesses."""
        return ()

    @property
    def stall(self) -> None:
        """Always None: a stall can be detected only by a running peer."""

    @property
    def finality(self) -> Finality | None:
        """The finality status of the stored history, as if no witness were connected; None in a
        network without witnesses.
        """
        if not self.genesis.witnesses:
            return None
        membership = self.membership
        return Finality(
            seal=self.replica.sealed.number,
            complete=self.replica.oldest_unsealed_ms() is None,
            stalled=False,
            present=0,
            needed=membership.quorum,
            witnesses=len(membership.witnesses),
        )

    @property
    def checkpoint(self) -> str | None:
        """The latest certified checkpoint in the store; None before the first."""
        certificates = self.loaded.vouched
        return max(certificates).name(self.genesis.network_id) if certificates else None

    @cached_property
    def _restored(self) -> Replica:
        loaded = self.loaded
        local_ms = max(int(time() * 1000), hlc_milliseconds(loaded.clock_high_water))
        replica = restored(self._genesis, loaded, local_ms=local_ms, owner=self.peer_id)
        replica.apply_pending(now_us=0, local_ms=local_ms)
        return replica

    def _current_replica(self) -> Replica:
        return self.replica

    def _local_ms(self) -> int:
        return int(time() * 1000)

    def peers(self) -> list[PeerId]:
        """Return an empty list: a stopped peer has no links."""
        return []


@dataclass(frozen=True, slots=True)
class StoredLedger:
    """A stopped peer's recent history and ledger file, usable while its store is locked."""

    peer: StoredPeer
    file: LedgerFile

    def load(self, reference: Reference) -> bytes | None:
        """Return a ledger block after verifying its hash; None if it is absent or corrupt. Raises
        StoreError.
        """
        if (unwritten_block := self.peer.replica.unwritten.get(reference.id)) is not None:
            return unwritten_block.data
        data = self.file.get(reference.id)
        return data if data is not None and block_id(data) == reference.id else None


def read_store(path: str | Path) -> StoredPeer:
    """Load a stopped peer from its store, without changing the store.

    Raises StoreError if the file is missing, in use, or not a store.
    """
    with open_whole_store(path) as (peer, _):
        return peer


@contextmanager
def open_whole_store(path: str | Path) -> Iterator[tuple[StoredPeer, StoredLedger]]:
    """Lock a store for the ``with`` block, and yield the stopped peer and its ledger. The peer
    includes the archived history. The store is not modified. Raises the same errors as
    ``read_store``.
    """
    path = _existing(path)
    with _opened_copy(path) as (file, genesis), _ledger_file(path) as blocks:
        recent = StoredPeer(genesis, file.peer_id, file.read())
        yield _with_archive(recent, file, path), StoredLedger(recent, blocks)


@contextmanager
def open_ledger(path: str | Path) -> Iterator[StoredLedger]:
    """Lock a store for the ``with`` block, and yield its ledger, without replaying an archive. The
    store is not modified. Raises the same errors as ``read_store``.
    """
    path = _existing(path)
    with _opened_unchanged(path) as (file, genesis), _ledger_file(path) as blocks:
        yield StoredLedger(StoredPeer(genesis, file.peer_id, file.read()), blocks)


def _existing(path: str | Path) -> Path:
    if not Path(path).is_file():
        raise StoreError(f"there is no store at {path}")
    return absolute(Path(path))


def _with_archive(recent: StoredPeer, file: LogFile, path: Path) -> StoredPeer:
    """Return the stopped peer with the archived history added before its recent history. History
    that precedes a gap goes into ``before_gaps`` instead.
    """
    beginning, archive = recent.loaded.checkpoint, file.survey()
    if beginning is None:
        return recent
    peer, reached = recent, -1
    damage: list[str] = []
    before_gaps = []
    for start in _starts(recent, path, archive.oldest_seal):
        if not reached < start.number < beginning.number:
            continue
        candidate = StoredPeer(recent._genesis, recent.peer_id, file.read_from(start))
        damage += [
            problem for problem in candidate.loaded.damage if problem not in recent.loaded.damage
        ]
        reached = candidate.replica.sealed.number
        if reached >= beginning.number:
            peer = candidate
            break
        damage.append(f"the archive has a gap: seal {reached + 1} cannot be replayed")
        if reached > start.number:
            before_gaps.append(_sealed_part(candidate))
    if archive.corrupt_count and not damage and not recent.loaded.damage:
        damage.append(f"{archive.corrupt_count} archived seals or votes have a wrong checksum")
    peer.archive_damage = list(dict.fromkeys(damage))
    peer.loaded.damage = [*recent.loaded.damage, *peer.archive_damage]
    peer.before_gaps = before_gaps
    read_count = sum(
        entry.seq < beginning.begins[entry.author].length
        for entry in peer.loaded.entries
        if entry.author in beginning.begins
    )
    peer.unread_entries = max(0, archive.entry_count - read_count)
    return peer


def _starts(peer: StoredPeer, path: Path, oldest_seal: int | None) -> list[Checkpoint]:
    """Return the checkpoints from which the archive may be replayed, oldest first."""
    if oldest_seal is None:
        return []
    genesis = peer._genesis
    starts = read_bases(path, genesis, peer.peer_id)
    if genesis.continues is None:
        starts.insert(0, Checkpoint.of(genesis))
    elif oldest_seal == genesis.first_seal + 1 and not (
        starts and starts[0].number == genesis.first_seal
    ):
        first = _first_checkpoint(genesis, path)
        if first is not None:
            starts.insert(0, first)
    return [start for start in starts if start.number + 1 >= oldest_seal]


def _first_checkpoint(genesis: Genesis, path: Path) -> Checkpoint | None:
    """Recompute a continued network's first checkpoint from a copy of the previous network's store.
    Return None if there is no such copy.
    """
    assert genesis.continues is not None
    for copy in reversed(earlier_copies(path, genesis.first_seal)):
        with suppress(StoreError), _opened_copy(copy) as (file, before):
            if before.network_id == genesis.continues.networks[0]:
                return first_checkpoint(before, file.read(), file.peer_id, genesis)
    return None


def _sealed_part(peer: StoredPeer) -> StoredPeer:
    """Return a copy of the stopped peer without its unsealed entries. Seals that cannot be replayed
    do not count.
    """
    logs, loaded = peer.replica.logs, peer.loaded

    def sealed(entries: list[Entry]) -> list[Entry]:
        return [
            entry
            for entry in entries
            if entry.author in logs and entry.seq < logs[entry.author].sealed_length
        ]

    part = replace(
        loaded, entries=sealed(loaded.entries), asides=sealed(loaded.asides), proofs=[], damage=[]
    )
    return StoredPeer(peer.genesis, peer.peer_id, part)


@contextmanager
def _opened_copy(path: Path) -> Iterator[tuple[LogFile, Genesis]]:
    """Lock a store, and open a temporary copy of it."""
    lock_file = lock(path)
    try:
        with _temporary_folder(path.parent) as folder:
            copy = absolute(Path(folder, "store"))
            for suffix in ("", "-wal"):
                if Path(f"{path}{suffix}").exists():
                    shutil.copyfile(f"{path}{suffix}", f"{copy}{suffix}")
            try:
                genesis, peer_id = owner_of(copy)
                with closing(LogFile(copy, genesis, peer_id)) as file:
                    yield file, genesis
            except StoreError as error:
                raise StoreError(str(error).replace(str(copy), str(path))) from error
    finally:
        unlock(lock_file)


@contextmanager
def _opened_unchanged(path: Path) -> Iterator[tuple[LogFile, Genesis]]:
    """Lock and open a store. Open a copy instead if SQLite would recover or repair the file."""
    lock_file = lock(path)
    try:
        is_clean = not Path(f"{path}-wal").exists() and header_versions(path) == WAL_VERSIONS
        owner = owner_of(path) if is_clean and os.access(path, os.W_OK) else None
    finally:
        unlock(lock_file)
    if owner is None:
        with _opened_copy(path) as opened:
            yield opened
    else:
        with closing(LogFile(path, *owner)) as file:
            yield file, owner[0]


@contextmanager
def _ledger_file(store: Path) -> Iterator[LedgerFile]:
    """Open the ledger of a locked store. Open a copy instead if SQLite would roll back a write."""
    path = ledger_path(store)
    with ExitStack() as stack:
        if path.exists() and Path(f"{path}-journal").exists():
            copy = Path(stack.enter_context(_temporary_folder(store.parent)), path.name)
            for suffix in ("", "-journal"):
                shutil.copyfile(f"{path}{suffix}", f"{copy}{suffix}")
            path = copy
        yield stack.enter_context(closing(LedgerFile(path, repairs=False)))


def _temporary_folder(fallback: Path) -> TemporaryDirectory[str]:
    """Create a temporary folder. It is created under ``fallback`` if the system has no temporary
    directory, as in some containers.
    """
    try:
        return TemporaryDirectory(prefix="gossipbook-")
    except FileNotFoundError:
        return TemporaryDirectory(prefix="gossipbook-", dir=fallback)
