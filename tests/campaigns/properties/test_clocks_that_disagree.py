"""Clock skew: while most clocks are accurate, peers with accurate clocks can sign, and their
timestamps stay close to the true time.
"""

from dataclasses import dataclass

import pytest
from hypothesis import event, example, given
from hypothesis import strategies as st
from oracles.exemptions import (
    UNCONVERGED,
)
from oracles.judge import judge
from support.repetition import example_counts
from support.scenario import cluster_of, limit

import gossipbook as gb

ACCURATE_MS = 50
"""The maximum offset of an accurate clock."""

MAX_SHIFT_MS = 1_100 + 2 * ACCURATE_MS
"""The most that skewed peers can shift an accurate peer's corrected clock, even with repeated
jumps. Pings cannot distinguish a smaller jump from network delay.
"""

HOURS = 3_600.0
WRONG_S = st.sampled_from((0.6, 1.0, 3.0, 20.0, 61.0, 110.0, 2 * HOURS, 30_000 * HOURS))
SIGNS = st.sampled_from((1, -1))


@dataclass(frozen=True)
class Clocks:
    """A clock scenario. ``right`` and ``wrong`` are the offsets in seconds of the accurate majority
    and the skewed minority. ``steps`` are clock and peer faults, as (kind, peer, seconds).
    """

    right: tuple[float, ...]
    wrong: tuple[float, ...]
    steps: tuple[tuple[str, int, float], ...]


@st.composite
def clocks(draw: st.DrawFn) -> Clocks:
    right_count = draw(st.integers(2, 4))
    wrong_count = draw(st.integers(1, right_count - 1))
    offsets = st.integers(-ACCURATE_MS, ACCURATE_MS).map(lambda ms: ms / 1_000)
    steps = []
    for _ in range(draw(st.integers(2, 6))):
        kind = draw(st.sampled_from(("jump", "drift", "crash", "restart", "glitch", "sleep")))
        at = draw(st.integers(0, (right_count if kind == "glitch" else wrong_count) - 1))
        steps.append((kind, at, draw(WRONG_S) * draw(SIGNS)))
    return Clocks(
        tuple(draw(offsets) for _ in range(right_count)),
        tuple(draw(WRONG_S) * draw(SIGNS) for _ in range(wrong_count)),
        tuple(steps),
    )


class ClockScenario:
    """A cluster whose first peers have accurate clocks, and the others skewed ones."""

    def __init__(self, given_clocks: Clocks, seed: int) -> None:
        self.right, self.wrong = given_clocks.right, list(given_clocks.wrong)
        self.cluster = cluster_of(len(self.right) + len(self.wrong), seed=seed)
        self.slept_s = 0.0  # time suspended, during which monotonic clocks stand still
        for index, seconds in enumerate([*self.right, *self.wrong]):
            self.cluster.set_clock_offset(index, seconds)
        self.cluster.run_for(3)

    def play(self, kind: str, at: int, seconds: float) -> None:
        cluster, index = self.cluster, len(self.right) + at
        is_up = index < len(cluster.peers) and cluster.peers[index].alive
        if kind == "jump":
            self.wrong[at] = seconds
            self.set_clock(index, seconds)
        elif kind == "drift":
            for _ in range(5):
                self.wrong[at] += 0.3 if seconds > 0 else -0.3
                self.set_clock(index, self.wrong[at])
                cluster.run_for(0.5)
        elif kind == "crash" and is_up:
            cluster.crash(index)
        elif kind == "restart" and not is_up:
            cluster.restart(index)
        elif kind == "glitch":
            self.set_clock(at, seconds)
            pending = cluster.submit_nowait(at, limit())
            cluster.run_for(1)
            self.set_clock(at, self.right[at])
            cluster.run_for(0.5)
            assert pending.receipts, pending.error
            if len(self.right) - 1 <= len(self.wrong) + 1:  # most clocks were not accurate
                cluster.run_for(1)  # so the next pings must first replace those readings
        elif kind == "sleep":
            self.slept_s += 8 * HOURS
            for peer, off_s in enumerate([*self.right, *self.wrong]):
                self.set_clock(peer, off_s)
            cluster.run_for(4)  # the peers confirm the jump by pinging their links

    def set_clock(self, index: int, seconds: float) -> None:
        """Step a peer's system clock."""
        self.cluster.peers[index].clock_offset_us = round((self.slept_s + seconds) * 1e6)

    @property
    def true_ms(self) -> float:
        return (self.cluster.epoch_us + self.cluster.now_us) / 1_000 + self.slept_s * 1_000

    def check(self) -> None:
        """Assert that each peer with an accurate clock can submit, with an accurate timestamp."""
        for index in range(len(self.right)):
            peer = self.cluster.peers[index]
            assert abs(peer.running.local_ms - self.true_ms) <= MAX_SHIFT_MS
            pending = self.cluster.submit_nowait(index, limit())
            self.cluster.run_for(0.6)
            assert pending.receipts, pending.error
            entry = peer.replica.logs[peer.replica.writing.log].entries[-1]
            assert entry.time_ms <= self.true_ms + MAX_SHIFT_MS


STEPS = (
    *(("jump", 0, -0.6), ("restart", 0, 0.6), ("glitch", 0, 0.6)),
    *(("glitch", 0, 1.0), ("jump", 0, 0.6), ("jump", 0, 0.6)),
)


@pytest.mark.long
@example_counts(in_ci=4, in_soaks=15)
@given(clocks(), st.integers(0, 999))
@example(Clocks((0.0, 0.0), (0.6,), STEPS), 883)  # shifts an accurate clock by 1.18 s
@example(Clocks((0.0, 0.0), (-3.0,), (("drift", 0, 0.6), ("glitch", 1, -3.0))), 0)
def test_accurate_clocks_outvote_clocks_that_jump_drift_and_restart(
    drawn: Clocks, seed: int
) -> None:
    check_clocks(drawn, seed)


@pytest.mark.long
@pytest.mark.soak
@given(clocks(), st.integers(0, 999))
def test_accurate_clocks_outvote_the_others_in_further_draws(drawn: Clocks, seed: int) -> None:
    check_clocks(drawn, seed)


def check_clocks(drawn: Clocks, seed: int) -> None:
    scenario = ClockScenario(drawn, seed)
    scenario.check()
    for kind, at, seconds in drawn.steps:
        event(kind)
        scenario.play(kind, at, seconds)
        scenario.check()
    judge(scenario.cluster, UNCONVERGED)


@pytest.mark.long
@example_counts(in_ci=20, in_soaks=100)
@given(st.integers(-8_000, 8_000), st.integers(0, 999))
def test_two_peers_meet_halfway_or_500_ms_before_the_later_clock(apart_ms: int, seed: int) -> None:
    cluster = cluster_of(2, seed=seed, link=gb.sim.Link(latency=(0.005, 0.005)))
    cluster.set_clock_offset(1, apart_ms / 1_000)
    cluster.run_for(12)  # the latest eight pings count
    first, second = cluster.peers
    for peer in (first, second):
        cluster.settle(peer.index)
    true_ms = (cluster.epoch_us + cluster.now_us) // 1_000
    common_ms = max(apart_ms / 2, max(0, apart_ms) - 500)
    assert first.running.local_ms - true_ms == pytest.approx(common_ms, abs=2)
    assert second.running.local_ms - true_ms == pytest.approx(common_ms, abs=2)
    for _ in range(2):
        for peer in (first, second):
            cluster.submit(peer.index, limit())
        cluster.run_for(0.2)


def test_clock_sample_of_a_lost_link_is_discarded() -> None:
    cluster = cluster_of(3)
    cluster.set_clock_offset(0, 20)
    cluster.run_for(3)
    clock = cluster.peers[0].running.clock
    assert clock.correction_us == pytest.approx(-20e6, abs=50_000)
    cluster.crash(1)
    cluster.run_for(20)
    assert clock.correction_us == pytest.approx(-0.5e6, abs=50_000), "one link cannot outvote it"
    cluster.crash(2)
    cluster.run_for(20)
    assert clock.correction_us == 0


def test_system_suspend_does_not_set_the_peer_clock_back() -> None:
    cluster = cluster_of(4)
    cluster.run_for(3)
    cluster.partition([0])
    for peer in cluster.peers:
        peer.clock_offset_us = round(8 * HOURS * 1e6)
    pending = cluster.submit_nowait(0, limit())
    cluster.run_for(4)
    assert pending.receipts, pending.error
    (entry,) = cluster.peers[0].replica.logs[cluster.peers[0].peer_id].entries
    now_ms = (cluster.epoch_us + cluster.now_us) / 1e3 + 8 * HOURS * 1e3
    assert entry.time_ms == pytest.approx(now_ms, abs=4_000)
