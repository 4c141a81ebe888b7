"""Reads the store of a peer that does not run.

The store is locked and copied, and the copy is read: opening an SQLite file can change it, and
damage must stay as it was found.
"""

import shutil
from contextlib import closing
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from time import time

from gossipbook.errors import StoreError
from gossipbook.genesis import Genesis
from gossipbook.gossip.interface import Finality, WitnessStatus
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.peer_view import PeerView
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState, restored
from gossipbook.storage.files import absolute, lock, unlock
from gossipbook.storage.log_file import LogFile, owner_of


class StoredPeer(PeerView):
    """A peer that does not run: the content of its store (`loaded`), and the books that follow from
    it."""

    def __init__(self, genesis: Genesis, peer_id: PeerId, loaded: StoredState) -> None:
        self._genesis = genesis
        self._peer_id = peer_id
        self.loaded = loaded

    @property
    def peer_id(self) -> PeerId:
        return self._peer_id

    @property
    def genesis(self) -> Genesis:
        return self._genesis

    @property
    def replica(self) -> Replica:
        """The replica that the peer has after it has opened the store."""
        return self._restored

    @property
    def witnesses(self) -> tuple[WitnessStatus, ...]:
        """Empty: a store does not know who votes now."""
        return ()

    @property
    def finality(self) -> Finality | None:
        """The finality of its history, with no witness linked; None in a network without
        witnesses."""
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
        """The latest checkpoint that the store has signatures for; None before the first."""
        vouched = self.loaded.vouched
        return max(vouched).name(self.genesis.network_id) if vouched else None

    @cached_property
    def _restored(self) -> Replica:
        loaded = self.loaded
        local_ms = max(int(time() * 1000), hlc_milliseconds(loaded.clock_high_water))
        replica = restored(self.genesis, loaded, local_ms=local_ms, owner=self.peer_id)
        replica.settle(now_us=0, local_ms=local_ms)
        return replica

    def _settled(self) -> Replica:
        return self.replica

    def _local_ms(self) -> int:
        return int(time() * 1000)

    def peers(self) -> list[PeerId]:
        """Empty: it has no links."""
        return []


def read_store(path: str | Path) -> StoredPeer:
    """Read the peer in a store, and change nothing there.

    Raises StoreError if the file is missing, in use, or no store.
    """
    if not Path(path).is_file():
        raise StoreError(f"there is no store at {path}")
    path = absolute(Path(path))
    held = lock(path)
    try:
        with _temporary_folder(path.parent) as folder:
            copy = Path(folder, "store")
            for suffix in ("", "-wal"):
                if Path(f"{path}{suffix}").exists():
                    shutil.copyfile(f"{path}{suffix}", f"{copy}{suffix}")
            try:
                genesis, peer_id = owner_of(copy)
                with closing(LogFile(copy, genesis, peer_id)) as file:
                    return StoredPeer(genesis, peer_id, file.read(archive=True))
            except StoreError as error:
                raise StoreError(str(error).replace(str(copy), str(path))) from error
    finally:
        unlock(held)


def _temporary_folder(beside: Path) -> TemporaryDirectory[str]:
    """A folder for a copy; containers may have none for temporary files."""
    try:
        return TemporaryDirectory(prefix="gossipbook-")
    except FileNotFoundError:
        return TemporaryDirectory(prefix="gossipbook-", dir=beside)
