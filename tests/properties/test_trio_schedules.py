"""Schedules that ran in the simulator run again on trio peers, and lead to the same.

Where links are even (a fixed latency, so that no clock is corrected) every entry is signed at the
same time in both worlds, and the two must agree to the last byte of the roots. Where anything goes,
the trio peers must agree with each other and with the slow twin that reads the merged log once.
"""

import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import ClassVar

import pytest
import trio
from hypothesis import Phase, given, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test
from reference.replay import replay_of
from support.schedules import log_ends, standing_receipts
from support.trio_world import TrioWorld, play_on_trio

import gossipbook as gb
from gossipbook.sim.strategies import (
    Adversary,
    Begin,
    ClockOffset,
    ClusterMachine,
    Corrupt,
    Crash,
    End,
    Equivocate,
    LinkQuality,
    RunFor,
    Schedule,
    ScheduleRun,
    Submit,
    fault_schedules,
    make_genesis,
)
from gossipbook.storage.memory import OpenMemoryStore

GENESIS = make_genesis(2)
quietly = settings(
    report_multiple_bugs=False,
    phases=[Phase.generate, Phase.shrink],
)


class TwoWorldsMachine(ClusterMachine):
    """What happened in the simulator happens again on trio peers."""

    link = gb.Link(latency=(0.02, 0.02), loss=0.1, duplication=0.1)
    tally: ClassVar[Counter[str]] = Counter()

    def __init__(self) -> None:
        super().__init__()
        self.cluster.run_for(0.0005)  # the middle of a millisecond: no clock is on the border

    def teardown(self) -> None:
        super().teardown()
        if sys.exc_info()[0] is None:
            play_on_trio(self.cluster, self.link, self.judge)

    def judge(self, world: TrioWorld) -> None:
        cluster, tally = self.cluster, self.tally
        simulated, peers = cluster.correct_peers[0], world.running
        assert len(peers) == len(cluster.peers) and world.refused == 0
        tally["runs"] += 1
        tally["crashes"] += cluster.counters.crashes
        tally["partitions"] += cluster.transcript().count("cluster.partition(")
        tally["trades"] += simulated.replica.trade_count()
        if world.delayed:  # signed later, perhaps together: other timestamps and command ids
            tally["delayed"] += 1
            for market in self.genesis.markets:
                said = Counter(
                    record.command_id.author for record in peers[0].commands(market.symbol)
                )
                told = Counter(
                    record.command_id.author for record in simulated.commands(market.symbol)
                )
                assert said == told, f"{market.symbol}: everybody said as much in both worlds"
            return
        for peer in peers:
            assert peer.frontier_root == simulated.frontier_root
            assert peer.root == simulated.root
            for market in self.genesis.markets:
                assert peer.trades(market.symbol) == simulated.trades(market.symbol)
                assert peer.commands(market.symbol) == simulated.commands(market.symbol)


@pytest.mark.long
def test_the_cluster_machine_gives_the_same_roots_on_trio_peers() -> None:
    TwoWorldsMachine.tally.clear()
    run_state_machine_as_test(
        TwoWorldsMachine,
        settings=settings(quietly, max_examples=40, stateful_step_count=30),
    )
    tally = TwoWorldsMachine.tally
    assert tally["runs"] >= 25 and tally["trades"] > 60, tally
    assert tally["crashes"] > 5 and tally["partitions"] > 5, tally
    assert tally["delayed"] * 4 < tally["runs"], f"too few were comparable: {tally}"


def tamed(schedule: Schedule) -> Schedule:
    """Without cheats and rot (trio has no hook for them), and with clocks seconds off, no more."""
    steps, numbers, begun = [], {}, 0
    for step in schedule.steps:
        if isinstance(step, Begin):
            number, fault = begun, step.fault
            begun += 1
            if isinstance(fault, Equivocate | Adversary | Corrupt):
                continue
            if isinstance(fault, ClockOffset):
                fault = replace(fault, seconds=fault.seconds % 5 - 2)
            if isinstance(fault, LinkQuality):
                fault = replace(fault, link=replace(fault.link, bandwidth=None))
            numbers[number] = len(numbers)
            steps.append(Begin(fault))
        elif hasattr(step, "number"):
            if step.number in numbers:
                steps.append(replace(step, number=numbers[step.number]))
        else:
            steps.append(step)
    return replace(schedule, steps=tuple(steps))


def check_against_twin(world: TrioWorld) -> None:
    first, *others = world.running
    entries = [entry for log in first.replica.logs.values() for entry in log.entries]
    twins = replay_of(first, until_ms=1 << 46)
    assert first.replica.held_count == 0, "everything has been applied"
    for peer in (first, *others):
        for symbol, naive in twins.items():
            assert [record.command_id for record in peer.commands(symbol)] == [
                events[0].command_id for events in naive.events
            ]
            assert peer.book(symbol).root == naive.root()
            assert peer.trades(symbol) == first.trades(symbol)
    disk_lost = {one.keypair.peer_id for one in world.peers if one.disk_lost}
    convicts = {proof.author for proof in first.proofs()}
    assert convicts <= disk_lost, "nobody else can have signed a seq twice"
    held = {entry.id for entry in entries}
    for receipt in standing_receipts(
        world.receipts,
        ends=log_ends(first),
        disk_lost=disk_lost,
        disks=[one.on_disk for one in world.peers],
    ):
        assert receipt.entry_id in held, f"an order with a receipt is gone: {receipt}"


def play_power_failure(store: str, judge: Callable[[TrioWorld], None]) -> None:
    """It comes after eight orders, which are on their author's disk by then, and nowhere else."""
    tea = gb.LimitOrder("MARKET-0", "buy", price=97, quantity=1)
    schedule = Schedule(
        peers=3,
        link=gb.Link(latency=(0.005, 0.05)),
        store_delay=(0.0005, 0.002),
        verify_delay=(0.0, 0.0),
        steps=(
            *[Submit(0, (tea,)) for _ in range(8)],
            Begin(Crash(0, store=store)),
            Submit(1, (tea,)),
            RunFor(500),
            End(0),
        ),
    )
    run = ScheduleRun(schedule, GENESIS, seed=0)
    run.play_steps()
    play_on_trio(run.cluster, schedule.link, judge)


def test_orders_are_gone_with_the_only_disk_that_held_them() -> None:
    def judge(world: TrioWorld) -> None:
        check_against_twin(world)
        assert len(world.receipts) == 9 and world.running[0].entry_count == 1

    play_power_failure("lost", judge)


def test_orders_that_a_disk_should_still_hold_are_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The judge is judged: a store that keeps nothing of what it is given does not pass."""
    play_power_failure("kept", check_against_twin)

    async def forget(*_: object) -> None:
        await trio.lowlevel.checkpoint()

    def judge(world: TrioWorld) -> None:
        with pytest.raises(AssertionError, match="an order with a receipt is gone"):
            check_against_twin(world)

    monkeypatch.setattr(OpenMemoryStore, "write", forget)
    play_power_failure("kept", judge)


@pytest.mark.long
def test_fault_schedules_end_equal_and_right_on_trio_peers() -> None:
    tally: Counter[str] = Counter()

    @seed(2)
    @settings(quietly, max_examples=25)
    @given(
        schedule=fault_schedules(min_peers=3, markets=2, min_orders=30, min_faults=3),
        cluster_seed=st.integers(0, 65_535),
    )
    def one_schedule(schedule: Schedule, cluster_seed: int) -> None:
        run = ScheduleRun(tamed(schedule), GENESIS, cluster_seed)
        run.play_steps()

        def judge(world: TrioWorld) -> None:
            check_against_twin(world)
            counters = world.network.counters
            tally["receipts"] += len(world.receipts)
            tally["refused"] += world.refused
            tally["lost"] += counters.messages_lost
            tally["cut"] += counters.messages_cut
            tally["undone"] += sum(p.replica.undone_count for p in world.running)

        play_on_trio(run.cluster, schedule.link, judge, seed=cluster_seed)

    one_schedule()
    assert all(tally[what] for what in ("receipts", "refused", "lost", "cut", "undone")), tally
