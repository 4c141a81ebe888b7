"""The fault scenario without witnesses, which shows how Merkle roots diverge and converge.

It has the faults of ``Scenario``, and adds three chapters: two roots in the partition, a rollback
when it heals, and a corrupt book that is found by its root. A run that skips one of them fails.
Processes can show only the first, and say so.

Under load no two peers hold the same entries. So trading pauses wherever roots are compared.
"""

from typing import Any, NamedTuple

import gossipbook as gb
from gossipbook.cli.demo.corruption import Repair, corrupt_a_book
from gossipbook.cli.demo.processes import Processes
from gossipbook.cli.demo.scenario import (
    CONVERGENCE_DEADLINE_S,
    FORKER,
    FaultEvent,
    Harness,
    Scenario,
    count_rollbacks,
)
from gossipbook.sim.faults import Partition

PAUSE_S = 1.5
"""The time that a viewer gets to compare the roots."""
SIDES_DEADLINE_S, STEP_S = 20.0, 0.1
CONFLICT_GAP_S = 0.01
"""Makes peer 0's order the later one. That peer stays correct, so its rollback is counted."""
VISIBLE_REPAIR = gb.GossipConfig(
    audit_pause_us=round(PAUSE_S * 1e6), audit_slice_commands=1_000_000
)
"""Delays the repair of a corrupt book, whose root might otherwise differ too briefly to be seen."""


class Split(NamedTuple):
    """The Merkle roots of peer 0 and of a peer that is cut off, in the pause from ``at_s``."""

    at_s: float
    here: bytes
    there: bytes


class Merge(NamedTuple):
    """The result of healing the partition."""

    after_s: float
    root: bytes
    rolled_back: int


def scenario_type(harness: Harness) -> type[Scenario]:
    """Return the scenario that fits the harness's network."""
    return Scenario if harness.genesis.witnesses else ConvergenceScenario


class ConvergenceScenario(Scenario):
    """One run without witnesses. ``split``, ``merge`` and ``repair`` are None until they occur."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.split: Split | None = None
        self.merge: Merge | None = None
        self.repair: Repair | None = None
        self._skipped: list[str] = []

    # ---------------------------------------------------------------- the chapters

    def _introduce(self, introduction: str) -> None:
        super()._introduce(introduction)
        if isinstance(self.harness, Processes):
            self.narrate(
                "a frozen process places no orders, and its memory is out of reach: to see a "
                "partition's rollback and a corrupt book, leave out --processes"
            )

    def _run_partition(self, start_percent: int, fault: Partition, end_percent: int) -> None:
        self._trade(start_percent)
        self.harness.run_until_converged(CONVERGENCE_DEADLINE_S)  # the sides start from one book
        partition = self._start_fault(start_percent, fault)
        if isinstance(self.harness, gb.sim.Cluster):
            self._stage_a_conflict(self.harness)
        self._trade(end_percent)
        self.is_trading = False
        self.narrate("trading pauses, so that the Merkle roots can be compared")
        self._compare_sides()
        self.harness.run_for(PAUSE_S)
        self._merge_sides(partition)
        self.harness.run_for(PAUSE_S)
        self.is_trading = True
        self.narrate("trading resumes")

    def _stage_a_conflict(self, cluster: gb.sim.Cluster) -> None:
        """Have both sides take the same resting orders, since random ones may never conflict."""
        rivals = cluster.peers[self.affected], cluster.peers[0]
        order = take_best_level(cluster.peers[0])
        if order is None or not all(peer.can_submit for peer in rivals):
            return
        for peer in rivals:
            cluster.run_for(CONFLICT_GAP_S)
            cluster.submit(peer.index, order)
            self._on_placed()
        self.narrate(
            f"{self.name(self.affected)} and {self.name(0)} both {order.side} {order.quantity:f} "
            f"{order.market} at the best price; only the earlier order can get it"
        )

    def _compare_sides(self) -> None:
        self._let_each_side_converge()
        here, there = [self.harness.peers[index].root for index in (0, self.affected)]
        if here == there:
            self._skipped.append("the sides of the partition had the same root")
            return
        self.split = Split(self.harness.now, here, there)
        self.narrate(
            f"the books have diverged: {self.name(0)} has the root {here.hex()[:8]}, and "
            f"{self.name(self.affected)} has {there.hex()[:8]}"
        )

    def _let_each_side_converge(self) -> None:
        """Run until the partition is the only reason why roots differ, or for a limited time."""
        harness, deadline_s = self.harness, self.harness.now + SIDES_DEADLINE_S
        sides = [[peer for peer in harness.peers if peer.index not in harness.partitioned]]
        if isinstance(harness, gb.sim.Cluster):  # frozen processes do not gossip
            sides.append([peer for peer in harness.peers if peer.index in harness.partitioned])
        while harness.now < deadline_s:
            if all(len({peer.root for peer in side}) == 1 for side in sides):
                return
            harness.run_for(STEP_S)

    def _merge_sides(self, partition: FaultEvent) -> None:
        harness, healed_s = self.harness, self.harness.now
        before, _ = count_rollbacks(harness, without=FORKER)  # as in the run's total
        self._end_fault(partition, "; both sides exchange their logs")
        harness.run_until_converged(CONVERGENCE_DEADLINE_S)
        after, _ = count_rollbacks(harness, without=FORKER)
        self.merge = Merge(harness.now - healed_s, harness.peers[0].root, after - before)
        sentence = f"all {len(harness.peers)} peers have the root {self.merge.root.hex()[:8]}"
        if self.merge.rolled_back:
            sentence += f"; trades rolled back by the merge: {self.merge.rolled_back:,}"
        elif isinstance(harness, gb.sim.Cluster):
            self._skipped.append("the partition rolled back no trade of a correct peer")
        self.narrate(sentence)

    def _corrupt_a_book(self, cluster: gb.sim.Cluster) -> None:
        proofs = [peer for peer in cluster.correct_peers if peer.proofs()]
        self.narrate(
            f"{len(proofs)} peers hold the proof of {self.name(FORKER)}'s fork, and have the root "
            f"{cluster.peers[0].root.hex()[:8]}"
        )
        cluster.run_for(PAUSE_S)
        self.repair = corrupt_a_book(cluster, self.narrate, self.name)
        if self.repair is None:
            self._skipped.append("no corrupt book was found by its root")
        cluster.run_until_converged(CONVERGENCE_DEADLINE_S)

    def _find_failure(self) -> str:
        violation = super()._find_failure()
        if violation or not self._skipped:
            return violation
        return (
            f"the peers converged, but the run skipped a chapter: {', and '.join(self._skipped)}; "
            "give more --orders, or another --seed"
        )

    def _describe_rollbacks(self, count: int) -> str:
        root = self.harness.correct_peers[0].root
        return f"{count:,} were rolled back; the root is {root.hex()[:8]}"

    # ---------------------------------------------------------------- for the displays

    def roots(self) -> dict[int, bytes]:
        """Return current roots while trading pauses, since settled ones lag behind a fault."""
        if self.is_trading:
            return super().roots()
        return {peer.index: peer.root for peer in self.harness.peers if peer.alive}

    def for_tables(self, result: dict[str, Any]) -> dict[str, Any]:
        """Omit the counts of final trades."""
        rows = [
            {key: value for key, value in row.items() if key != "final"}
            for row in super().for_tables(result)["peers"]
        ]
        return result | {"final_trades_busted": None, "peers": rows}


def take_best_level(peer: gb.sim.SimulatedPeer) -> gb.MarketOrder | None:
    """Return an order for a whole best price level at a peer, or None if its books are empty."""
    for market in peer.genesis.markets:
        book = peer.book(market.symbol)
        if book.best_ask:
            return gb.MarketOrder(market.symbol, "buy", quantity=book.best_ask.quantity)
        if book.best_bid:
            return gb.MarketOrder(market.symbol, "sell", quantity=book.best_bid.quantity)
    return None
