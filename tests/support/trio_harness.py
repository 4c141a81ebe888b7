"""Replays the transcript of a simulated cluster on trio peers, for differential testing.

``TrioHarness`` uses ``open_peer`` on a ``MemoryNetwork`` in trio's virtual time, with the same
keys, orders, links, partitions, crashes and clocks at the same times. Random choices (lost
messages, gossip targets) differ, so equal results cannot be an artefact of equal seeds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

import trio
from support.trio_peers import PeerTasks
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.log.entry import Entry
from gossipbook.sim import Cluster
from gossipbook.sim.cluster import DEFAULT_EPOCH_MS
from gossipbook.storage.memory import OpenMemoryStore
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

assert DEFAULT_EPOCH_MS / 1000 == VIRTUAL_EPOCH_S, "the simulator and trio must share an epoch"


REFUSALS = (
    gb.OwnHeadUnconfirmed,
    gb.ClockError,
    gb.WriteRolledBack,
    gb.PeerClosed,
    gb.IdentityForked,
)


@dataclass(eq=False)
class TrioPeer:
    """The state of a peer in a ``TrioHarness`` that survives restarts."""

    keypair: gb.Keypair
    store: gb.MemoryStore = field(default_factory=gb.MemoryStore)
    offset_s: float = 0.0
    disk_lost: bool = False

    @property
    def on_disk(self) -> Sequence[Entry]:
        return OpenMemoryStore(self.store).stored.entries


class TrioHarness:
    """A group of trio peers with the ``Cluster`` methods that a simulator transcript calls."""

    def __init__(
        self, cluster: Cluster, link: gb.Link, nursery: trio.Nursery, *, seed: int
    ) -> None:
        """``link`` is the cluster's initial link model."""
        self.genesis = cluster.genesis
        self.network = gb.MemoryNetwork(seed=seed, link=link)
        self.peers = [TrioPeer(peer.keypair) for peer in cluster.peers]
        self.delayed = 0
        """The number of submissions that were signed later than in the simulator."""
        self.refused = 0
        self.receipts: list[gb.Receipt] = []
        self._tasks = PeerTasks(nursery)
        self._nursery = nursery
        self._seed = seed * 1_000
        self._now_s = 0.0
        self._joined_count = 0

    async def play(self, transcript: str) -> None:
        """Start the peers, each bootstrapping from the earlier ones, and replay the calls at their
        times. Submissions that the cluster refused (indented in the transcript) are skipped.
        """
        for _ in range(len(self.peers) - transcript.count("cluster.join()")):
            await self.join()
        imports, _, calls = transcript.partition("genesis = ")
        names = {"cluster": self}
        exec(imports, names)
        for call in calls.splitlines():
            if call.startswith("cluster."):
                await eval(call, names)
                await trio.testing.wait_all_tasks_blocked()

    @property
    def running(self) -> list[gb.Peer]:
        return [self._tasks.running[name] for name in sorted(self._tasks.running, key=int)]

    async def end_faults(self) -> None:
        """End all faults, and restart the peers that are down."""
        self.network.heal()
        self.network.set_link(gb.Link(latency=(0.02, 0.02)))
        for index, peer in enumerate(self.peers):
            peer.offset_s, peer.store.failing = 0.0, False
            self.network.set_dialable(str(index), True)
            if str(index) not in self._tasks.running:
                await self._open(index, alone=None)

    # ---------------------------------------------------------------- calls

    async def run_for(self, seconds: float) -> None:
        self._now_s += seconds
        await trio.sleep_until(self._now_s)

    async def submit(self, index: int, command: Any) -> None:
        peer, done = self._tasks.running[str(index)], trio.Event()
        self._nursery.start_soon(self._submit_until_done, peer, command, done)
        await trio.testing.wait_all_tasks_blocked()
        self.delayed += not done.is_set()

    submit_nowait = submit

    async def _submit_until_done(self, peer: gb.Peer, command: Any, done: trio.Event) -> None:
        try:
            receipts = await peer.submit(command)
        except REFUSALS:
            self.refused += 1
        else:
            self.receipts += receipts if isinstance(receipts, list) else [receipts]
        done.set()

    async def partition(self, *groups: Sequence[int], one_way: bool = False) -> None:
        self.network.partition(*map(self._addresses, groups), one_way=one_way)

    async def heal(self) -> None:
        self.network.heal()

    async def set_link(self, link: gb.Link) -> None:
        self.network.set_link(link)

    async def set_dialable(self, index: int, dialable: bool) -> None:
        self.network.set_dialable(str(index), dialable)

    async def join(self) -> None:
        await self._open(self._joined_count, alone=True)
        self._joined_count += 1

    async def leave(self, index: int) -> None:
        if str(index) in self._tasks.running:
            await self._tasks.close(str(index))

    async def crash(self, index: int) -> None:
        if str(index) in self._tasks.running:
            await self._tasks.crash(str(index))

    async def restart(self, index: int, store: str = "kept") -> None:
        if store == "lost":
            self.peers[index].store, self.peers[index].disk_lost = gb.MemoryStore(), True
        await self._open(index, alone=None)

    async def set_clock_offset(self, index: int, seconds: float) -> None:
        self.peers[index].offset_s = seconds

    async def set_store_failing(self, index: int, failing: bool) -> None:
        self.peers[index].store.failing = failing

    async def _open(self, index: int, *, alone: bool | None) -> None:
        """Start a peer that bootstraps from all running peers."""
        peer = self.peers[index]
        self._seed += 1
        opening = gb.open_peer(
            self.genesis,
            peer.keypair,
            transport=self.network.transport(str(index)),
            bootstrap=sorted(self._tasks.running),
            store=peer.store,
            alone=alone,
            clock=lambda: VIRTUAL_EPOCH_S + trio.current_time() + peer.offset_s,
            seed=self._seed,
        )
        await self._tasks.begin(str(index), opening)

    def _addresses(self, indices: Iterable[int]) -> list[str]:
        return [str(index) for index in sorted(indices)]


def play_on_trio(
    cluster: Cluster,
    link: gb.Link,
    check: Callable[[TrioHarness], None],
    *,
    seed: int = 0,
    deadline_s: float = 120.0,
) -> None:
    """Replay a cluster's transcript on trio peers, wait for convergence, and call ``check``.
    ``link`` is the cluster's initial link model.
    """

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            harness = TrioHarness(cluster, link, nursery, seed=seed)
            await harness.play(cluster.transcript())
            await harness.end_faults()
            with trio.fail_after(deadline_s):
                await gb.wait_until_equal(harness.running)
            check(harness)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=MockClock(autojump_threshold=0))
