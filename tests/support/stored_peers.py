"""Trio peers with on-disk stores, which a test starts and stops individually.

Every peer runs in its own task, so that one can be closed while the others keep running. While a
peer is down, a test may corrupt its store, restore an old backup, or delete it.
"""

import shutil
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio
from support.scenario import GENESIS, limit
from support.trio_peers import PeerTasks, keypair

import gossipbook as gb
from gossipbook.log.ids import count_before
from gossipbook.storage.sqlite.store import OpenSqliteStore

CONVERGENCE_TIMEOUT_S = 60
ONE_LOG_EACH = GENESIS.changed(witnesses=[keypair(99).peer_id])
"""A network in which only the double-sign check prevents a fork. Its witness is away."""


def place_of(receipt: gb.Receipt) -> int:
    """Return how many entries of its key the signer knew, in whichever log it has signed."""
    return count_before(receipt.command_id.seq)


class SlowStore(gb.SqliteStore):
    """A SQLite store that delays each write by ``write_s``."""

    def __init__(self, path: Path, write_s: float) -> None:
        super().__init__(path)
        self.write_s = write_s

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId) -> AsyncIterator[OpenSqliteStore]:
        async with super().open(genesis, peer_id) as opened:
            write = opened.write

            async def write_slowly(*args: Any, **kwargs: Any) -> None:
                await trio.sleep(self.write_s)
                await write(*args, **kwargs)

            opened.write = write_slowly  # type: ignore[method-assign]
            yield opened


class StoredPeers(PeerTasks):
    """Peers by name, which is also the address. "alice 2" has alice's key, but its own store."""

    def __init__(
        self, folder: Path, nursery: trio.Nursery, *, seed: int = 0, genesis: gb.Genesis = GENESIS
    ) -> None:
        super().__init__(nursery)
        self.network = gb.MemoryNetwork(seed=seed, link=gb.Link(latency=(0.005, 0.02)))
        self._folder = folder
        self._genesis = genesis
        self._keys: dict[str, gb.Keypair] = {}
        self._seed = seed * 1_000

    def key(self, name: str) -> gb.Keypair:
        owner = name.split()[0]
        return self._keys.setdefault(owner, keypair(len(self._keys) + 1))

    def id(self, name: str) -> gb.PeerId:
        return self.key(name).peer_id

    def store(self, name: str) -> Path:
        return self._folder / f"{name}.db"

    async def open(
        self,
        name: str,
        *,
        contacts: Iterable[str] | None = None,
        alone: bool | None = None,
        write_s: float = 0.0,
    ) -> gb.Peer:
        """Start a peer on its store. It dials ``contacts``, by default all running peers."""
        others = list(self.running) if contacts is None else list(contacts)
        self._seed += 1
        return await self.begin(
            name,
            gb.open_peer(
                self._genesis,
                self.key(name),
                transport=self.network.transport(name),
                bootstrap=others,
                store=SlowStore(self.store(name), write_s),
                alone=alone,
                seed=self._seed,
            ),
        )

    async def close(self, name: str) -> Path:
        """Close the peer gracefully, and return the path of its store."""
        await super().close(name)
        return self.store(name)

    async def crash(self, name: str) -> Path:
        """Cancel the peer without a goodbye message, and return the path of its store."""
        await super().crash(name)
        return self.store(name)

    async def trade(self, *names: str, turns: int = 1) -> list[gb.Receipt]:
        """Submit one order per turn at each named peer, and return the receipts."""
        return [
            await self.running[name].submit(limit("buy" if turn % 2 else "sell", 100 + turn))
            for turn in range(turns)
            for name in names
        ]

    async def converge(self) -> None:
        """Wait until all running peers have converged and persisted their state."""
        with trio.fail_after(CONVERGENCE_TIMEOUT_S):
            await gb.wait_until_equal(self.running.values())
        await trio.sleep(0.2)

    def length(self, of: str, *, at: str) -> int:
        """Return the number of entries of peer ``of`` that peer ``at`` holds."""
        return self.running[at].running.replica.key_logs.entry_count(self.id(of))

    def proofs(self) -> list[gb.ForkProof]:
        """Return the fork proofs of all running peers."""
        return [proof for peer in self.running.values() for proof in peer.proofs()]


@asynccontextmanager
async def stored_peers(
    folder: Path, *names: str, seed: int = 0, genesis: gb.Genesis = GENESIS
) -> AsyncIterator[StoredPeers]:
    """Start these peers, each bootstrapping from the earlier ones, and close all on exit."""
    async with trio.open_nursery() as nursery:
        peers = StoredPeers(folder, nursery, seed=seed, genesis=genesis)
        for name in names:
            await peers.open(name, alone=True)
        yield peers
        for name in list(peers.running):
            await peers.close(name)


def back_up(store: Path) -> Path:
    """Copy a store and its write-ahead log, and return the path of the copy."""
    copy = store.with_suffix(".backup")
    for suffix in ("", "-wal"):
        if Path(f"{store}{suffix}").exists():
            shutil.copyfile(f"{store}{suffix}", f"{copy}{suffix}")
    return copy


def restore_backup(copy: Path, store: Path) -> None:
    """Replace the store with the copy."""
    delete(store)
    for suffix in ("", "-wal"):
        if Path(f"{copy}{suffix}").exists():
            shutil.copyfile(f"{copy}{suffix}", f"{store}{suffix}")


def delete(store: Path) -> None:
    for suffix in ("", "-wal", "-shm"):
        Path(f"{store}{suffix}").unlink(missing_ok=True)
