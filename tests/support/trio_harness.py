"""Replays the transcript of a simulated cluster on a ``LiveCluster``, for differential testing.

The keys, orders, links, partitions, crashes and clocks are the same, at the same times. Random
choices (lost messages, gossip targets) differ, so equal results cannot be an artefact of equal
seeds.
"""

from collections.abc import Callable, Sequence
from functools import partial
from inspect import isawaitable
from typing import Any
from unittest.mock import patch

import trio
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.log.entry import Entry
from gossipbook.sim import Cluster
from gossipbook.sim.families import DEFAULT_EPOCH_MS
from gossipbook.storage.memory import OpenMemoryStore
from gossipbook.testing import LiveCluster, open_cluster
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

assert DEFAULT_EPOCH_MS / 1000 == VIRTUAL_EPOCH_S, "the simulator and trio must share an epoch"


REFUSALS = (
    gb.OwnHeadUnconfirmed,
    gb.ClockError,
    gb.WriteRolledBack,
    gb.PeerClosed,
    gb.IdentityForked,
)


class TrioHarness(LiveCluster):
    """A ``LiveCluster`` with the keys of a simulated cluster, and its calls for time and orders."""

    def __init__(self, simulated: Cluster, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.delayed = 0
        """The number of submissions that were signed later than in the simulator."""
        self.refused = 0
        self.receipts: list[gb.Receipt] = []
        self.disk_lost: set[gb.PeerId] = set()
        """The peers that have restarted with a lost or stale store."""
        self._simulated = simulated
        self._now_s = 0.0

    def _keypair(self, index: int, start_count: int) -> gb.Keypair:
        return self._simulated.peers[index].keypair

    @property
    def disks(self) -> list[Sequence[Entry]]:
        """The entries in each peer's store."""
        return [OpenMemoryStore(host.disk._store).stored.entries for host in self._hosts]

    async def play(self) -> None:
        """Start the other peers, and replay the calls at their times. Submissions that the
        simulator refused (indented in the transcript) are skipped.
        """
        assert self.genesis == self._simulated.genesis, "only an open network can be replayed"
        transcript = self._simulated.transcript()
        while len(self.peers) < len(self._simulated.peers) - transcript.count("cluster.join()"):
            await self.join()
        imports, _, calls = transcript.partition("genesis = ")
        names = {"cluster": self}
        exec(imports, names)
        for call in calls.splitlines():
            if call.startswith("cluster."):
                result = eval(call, names)
                if isawaitable(result):
                    await result
                await trio.testing.wait_all_tasks_blocked()

    async def end_faults(self) -> None:
        """End all faults, and restart the peers that are down."""
        self.heal()
        self.set_link(gb.Link(latency=(0.02, 0.02)))
        for index, host in enumerate(self._hosts):
            self.set_clock_offset(index, 0)
            self.set_store_failing(index, False)
            self.set_dialable(index, True)
            if not host.is_up:
                await self.restart(index)

    # ---------------------------------------------------------------- calls

    async def restart(self, index: int, store: str = "kept") -> gb.Peer:
        peer = await super().restart(index, store)
        if store != "kept":
            self.disk_lost.add(peer.peer_id)
        return peer

    async def run_for(self, seconds: float) -> None:
        self._now_s += seconds
        await trio.sleep_until(self._now_s)

    async def submit(self, index: int, command: Any) -> None:
        peer, done = self.peers[index], trio.Event()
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
        # With more peers, open_cluster would let time pass until they have linked.
        opening = open_cluster(cluster.genesis, 1, link=link, store_delay=(0, 0), seed=seed)
        async with opening as harness:
            await harness.play()
            await harness.end_faults()
            with trio.fail_after(deadline_s):
                await gb.wait_until_equal(harness.members)
            check(harness)

    with patch("gossipbook.testing.cluster.LiveCluster", partial(TrioHarness, cluster)):
        trio.run(main, clock=MockClock(autojump_threshold=0))
