"""Members keep the sole witness's time, in any topology and whatever happens to her clock."""

from dataclasses import dataclass
from unittest.mock import patch

import pytest
from hypothesis import event, example, given, settings
from hypothesis import strategies as st
from oracles.judge import judge
from support.repetition import example_counts
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.gossip.overlay.pings import Pings, Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token

pytestmark = pytest.mark.long

TIE_S = 0.5
MEASURING_S = 0.03
"""Three hops, each of which errs by half the difference between its two directions."""
CALM_S = 15
"""Enough for a redial, for a jump to be accepted, and for its effect to pass three hops."""
SPREAD_S = 55
"""The most that two drawn clocks differ, and so the longest wait after the time has gone back."""
OFFSETS_S = st.sampled_from((0, 0, 0, 0.3, -0.8, 3, -3, 20, -20, 25, -30))
EVENTS = ("idle", "outage", "restart", "sleep", "set her clock", "set a clock", "hand-over")


@dataclass(frozen=True)
class Network:
    """Each machine's clock offset, and the links. Peer 0 is the first witness."""

    offsets_s: tuple[float, ...]
    links: tuple[tuple[int, int], ...]

    def neighbours(self, index: int) -> set[int]:
        return {sum(link) - index for link in self.links if index in link}

    def keepers(self, witness: int) -> set[int]:
        """Return her neighbours, and the peers for which those are most of all clocks or the only
        link. No other peer could tell her time from a lie.
        """
        near = self.neighbours(witness)
        keepers = {witness, *near}
        for index in range(len(self.offsets_s)):
            links = self.neighbours(index)
            if links <= near or 2 * len(links & near) > len(links) + 1:
                keepers.add(index)
        return keepers


@st.composite
def networks(draw: st.DrawFn) -> Network:
    """Draw a tree with a few more links. In half of them, she has only one."""
    count, first = draw(st.integers(2, 7)), draw(st.integers(0, 1))
    pairs = [(low, high) for high in range(2, count) for low in range(first, high)]
    links = {(0, 1), *[(draw(st.integers(first, high - 1)), high) for high in range(2, count)]}
    if pairs:
        links |= draw(st.sets(st.sampled_from(pairs), max_size=4))
    return Network(tuple(draw(OFFSETS_S) for _ in range(count)), tuple(sorted(links)))


def lopsided(sender: int, receiver: int) -> gb.Link:
    """Every measurement errs, so that a loop of followers would drift."""
    return gb.Link(latency=(0.02, 0.02) if sender < receiver else (0.005, 0.005))


class Run:
    def __init__(self, network: Network, seed: int) -> None:
        self.network, self.witness = network, 0
        self.cluster = gb.sim.Cluster(
            GENESIS,
            peers=len(network.offsets_s),
            witnesses=1,
            topology=network.links,
            link=lopsided,
            seed=seed,
        )
        for index, seconds in enumerate(network.offsets_s):
            self.cluster.set_clock_offset(index, seconds)
        self.cluster.run_for(SPREAD_S + CALM_S)  # the first seal may be dated ahead

    def error_s(self, index: int) -> float:
        cluster = self.cluster
        cluster.settle(index)
        true_us = cluster.epoch_us + cluster.now_us
        return cluster.peers[index].running.present_ms / 1e3 - true_us / 1e6

    def machine_s(self, index: int) -> float:
        return self.cluster.peers[index].clock_offset_us / 1e6

    def play(self, kind: str, index: int, seconds: float) -> None:
        cluster, witness = self.cluster, self.witness
        if kind in ("idle", "outage", "sleep"):
            self._play_without_effect(kind)
            return
        if kind == "restart":
            cluster.leave(witness)
            cluster.run_for(3)
            cluster.restart(witness)
        elif kind == "hand-over":
            near = sorted(self.network.neighbours(witness))
            self._hand_over(near[index % len(near)])
        else:
            peer = cluster.peers[witness if kind == "set her clock" else index]
            peer.clock_offset_us = round(seconds * 1e6)
        cluster.run_for(SPREAD_S + CALM_S)

    def _play_without_effect(self, kind: str) -> None:
        cluster, witness = self.cluster, self.witness
        near = sorted(self.network.neighbours(witness))
        before_s = [self.error_s(index) for index in near]
        if kind == "outage":
            cluster.partition([witness])
        elif kind == "sleep":
            cluster.sleep(witness)
        cluster.run_for(120 if kind == "idle" else 25)
        assert [self.error_s(index) for index in near] == pytest.approx(before_s, abs=0.002)
        if kind == "outage":
            cluster.heal()
        elif kind == "sleep":
            cluster.wake(witness)
        cluster.run_for(SPREAD_S + CALM_S)

    def _hand_over(self, successor: int) -> None:
        cluster, founder = self.cluster, self.cluster.peers[self.witness]
        heir = cluster.peers[successor].peer_id
        cluster.approve(founder.index, gb.Admit(heir, witness=True), force=True)
        cluster.run_for(SPREAD_S + CALM_S)
        cluster.approve(founder.index, gb.Demote(founder.peer_id), force=True)
        cluster.approve(successor, gb.Demote(founder.peer_id), force=True)
        self.witness = successor

    def check(self) -> None:
        cluster, network, witness = self.cluster, self.network, self.witness
        assert cluster.peers[witness].running.finality.sole_witness.is_this_peer
        time_s, near = self.error_s(witness), network.neighbours(witness)
        clocks_s = [self.machine_s(index) for index in (witness, *near)]
        assert min(clocks_s) - MEASURING_S <= time_s <= max(clocks_s) + MEASURING_S, "no drift"
        if len(near) == 1:
            assert abs(time_s - self.machine_s(witness)) <= TIE_S + 0.002, "she follows no guest"
        keepers = network.keepers(witness)
        for index in keepers:
            assert self.error_s(index) == pytest.approx(time_s, abs=MEASURING_S), index
        cluster.peers[witness].place(limit(), deadline=2)
        cluster.run_for(CALM_S)
        for peer in cluster.peers:
            assert self.error_s(peer.index) > time_s - 0.25, "nobody is behind her seal"
        for index in sorted(keepers):
            receipt = cluster.submit(index, limit())
            cluster.run_for(1)
            assert cluster.peers[index]._is_sealed(receipt), index


STAR_OF_A_GUEST = ((0, 1), (1, 2), (1, 3))
steps = st.lists(st.tuples(st.sampled_from(EVENTS), st.integers(0, 6), OFFSETS_S), max_size=3)


@pytest.mark.release
@settings(max_examples=12)
@given(networks(), steps, st.integers(0, 999))
@example(Network((20, 0, 0, 0), STAR_OF_A_GUEST), [("outage", 0, 0), ("set her clock", 0, 0)], 0)
@example(Network((-20, 0, 3, 0), STAR_OF_A_GUEST), [("sleep", 0, 0), ("hand-over", 2, 0)], 0)
@example(Network((20, 0, 0, 0), (*STAR_OF_A_GUEST, (2, 3))), [("idle", 0, 0)], 0)
def test_members_keep_her_time(network: Network, events: list, seed: int) -> None:
    run = Run(network, seed)
    run.check()
    for kind, index, seconds in events:
        event(kind)
        run.play(kind, index % len(network.offsets_s), seconds)
        run.check()
    judge(run.cluster)


@example_counts(in_ci=5, in_soaks=20)
@given(networks(), st.integers(0, 5), st.sampled_from((-3_600, -55, -3, 3, 55, 3_600)))
def test_liar_moves_only_the_peers_that_have_no_other_link(
    drawn: Network, choice: int, by_s: int
) -> None:
    network = Network((0,) * len(drawn.offsets_s), drawn.links)
    liar, honest = 1 + choice % (len(network.offsets_s) - 1), Pings.answer
    run = Run(network, 0)

    def answer(pings, link, ping):
        if pings._own_id != run.cluster.peers[liar].peer_id:
            return honest(pings, link, ping)
        is_follower = pings._clock_sync.offers_time_to(link)
        true_us = pings._offered_us(link) if is_follower else pings._outbox.now.wall_us
        token = ping.token | ping_token(StatusFlag.CORRECTED_CLOCK, 0)
        return pings._outbox.send(link.id, Pong(token, true_us + by_s * 10**6))

    with patch.object(Pings, "answer", answer):
        run.cluster.peers[0].place(limit())
        run.cluster.run_for(CALM_S)
        run.cluster.peers[0].place(limit())
        run.cluster.run_for(CALM_S)
    allowed_s = MEASURING_S + (TIE_S if network.neighbours(0) == {liar} else 0)
    for index in range(len(network.offsets_s)):
        if index == 0 or network.neighbours(index) != {liar}:
            assert abs(run.error_s(index)) <= allowed_s, index
