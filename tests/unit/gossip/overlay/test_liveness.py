"""Any frame proves life, a link dies only of unanswered pings, and own lateness does not count."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.protocol_driver import Peer, outputs_of
from support.repetition import example_counts, repeated

import gossipbook as gb
from gossipbook.finality.messages import decode_message
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import DropLink, Send, SetTimer, TimerFired
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token

GENESIS = gb.Genesis("live", markets=[gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=9, quantity=1)
SECOND = 1_000_000
TIMEOUT_US = 3_456_221  # 3 / 0.434 x 0.5 s
FAILED_PINGS = 14  # of 0.25 s each, the last a little less
QUIET_PING = Ping(ping_token(StatusFlag.IDLE, 0), 0)


class Watched:
    """A peer whose links 2, 3, ... want no samples, and answer each ping unless they are silent."""

    def __init__(self, count=1, *, config=GossipConfig(renew_us=10**12)):  # noqa: B008
        self.peer, self.silent, self.delay_us = Peer(config=config), set(), {}
        self.pings, self.closed_us, self._pongs, self._due_us = [], {}, [], 0
        for number in range(2, 2 + count):
            self._note(self.peer.link(number, number, b"%d" % number, dialled=False))
            self.receive(number, QUIET_PING)

    @property
    def now_us(self):
        return self.peer.now_us

    def link(self, number=2):
        return self.peer.protocol._peering.links[number]

    def receive(self, number, message):
        self._note(self.peer.receive(number, message))

    def step(self, *, late_us=0, until_us=1 << 62):
        """Deliver the next pong or timer, unless it comes after ``until_us``."""
        if self._pongs and self._pongs[0][0] < min(self._due_us, until_us):
            at_us, number, token = self._pongs.pop(0)
            self.peer.now_us = max(self.now_us, at_us)
            self.receive(number, Pong(token, self.peer.now().wall_us))
        elif self._due_us <= until_us:
            self.peer.now_us = max(self.now_us, self._due_us) + late_us
            self._note(self.peer.handle(TimerFired()))
        else:
            self.peer.now_us = until_us

    def run(self, seconds, *, is_awake=False):
        until_us = self.now_us + round(seconds * SECOND)
        while self.now_us < until_us:
            if is_awake:
                self.peer.protocol._peering.idling.wake()
            self.step(until_us=until_us)
        return self

    def fall_silent(self, *numbers):
        self.silent.update(numbers)
        self._pongs = [pong for pong in self._pongs if pong[1] not in numbers]
        self.pings.clear()

    def pinged_us(self, number=2):
        return [at_us for at_us, link in self.pings if link == number]

    def _note(self, outputs):
        for timer in outputs_of(outputs, SetTimer):
            self._due_us = timer.at_us
        for drop in outputs_of(outputs, DropLink):
            assert drop.reason == "it has been silent for too long"
            self.closed_us[drop.link] = self.now_us
        for send in outputs_of(outputs, Send):
            if isinstance(message := decode_message(send.data, max_size=len(send.data)), Ping):
                self.pings.append((self.now_us, send.link))
                if send.link not in self.silent:
                    at_us = self.now_us + self.delay_us.get(send.link, 0)
                    self._pongs = sorted([*self._pongs, (at_us, send.link, message.token)])


@pytest.mark.parametrize(("is_awake", "quiet_s"), [(True, 3), (False, 10)])
def test_link_is_closed_once_its_pings_have_failed_for_the_timeout(is_awake, quiet_s):
    watched = Watched().run(20, is_awake=is_awake)
    heard_us = watched.link().heard_us
    watched.fall_silent(2)
    watched.run(15, is_awake=is_awake)
    asked_us = watched.pinged_us()[0]
    assert asked_us <= heard_us + quiet_s * SECOND
    assert watched.closed_us == {2: asked_us + TIMEOUT_US}


@pytest.mark.parametrize(
    ("settings", "factor"), [({"phi_threshold_milli": 6_000}, 2), ({"ping_us": 500_000}, 0.5)]
)
def test_settings_scale_the_timeout(settings, factor):
    watched = Watched(config=GossipConfig(**settings)).run(20)
    watched.fall_silent(2)
    watched.run(20)
    unanswered_us = watched.closed_us[2] - watched.pinged_us()[0]
    assert unanswered_us == pytest.approx(factor * TIMEOUT_US, abs=2)


@pytest.mark.parametrize(
    ("sizes_bytes", "extra_s"),
    [([8_000] * 20, 0), ([16_384], 4), ([16_384, 24_576, 12_288], 6), ([200_000], 8)],
)
def test_dead_link_gets_the_time_of_the_largest_frame_sent_to_it(sizes_bytes, extra_s):
    watched = Watched().run(20)
    watched.fall_silent(2)
    for size_bytes in sizes_bytes:
        watched.peer.protocol._outbox.send(2, News((bytes(size_bytes),)))
    watched.peer.protocol._outbox.take()
    watched.run(30)
    unanswered_us = watched.closed_us[2] - watched.pinged_us()[0]
    assert unanswered_us == pytest.approx(TIMEOUT_US + extra_s * SECOND, abs=15_000)  # the header


def test_suspicion_grows_with_each_failed_ping_and_ends_with_any_frame():
    watched = Watched().run(20)
    watched.fall_silent(2)
    while not watched.pings:
        assert (watched.link().phi_milli, watched.link().is_stale) == (0, False)
        watched.step()
    watched.run(0.3)
    assert (watched.link().phi_milli, watched.link().is_stale) == (217, False)
    watched.run(1.75)
    assert (watched.link().phi_milli, watched.link().is_stale) == (1_736, True)
    watched.receive(2, Peers(()))
    assert (watched.link().phi_milli, watched.link().is_stale) == (0, False)


def test_link_that_sends_other_frames_needs_no_pongs():
    watched = Watched()
    watched.fall_silent(2)
    for _ in range(10):
        watched.run(3)
        watched.receive(2, Peers(()))
    assert not watched.closed_us


def test_receiver_of_a_stream_speaks_up_since_the_senders_pings_may_be_queued():
    watched = Watched(config=GossipConfig(compare_us=10**12, peers_us=10**12))
    watched.run(5, is_awake=True).pings.clear()
    for _ in range(60):
        watched.receive(2, Pong(0, 0))  # any frame that needs no answer
        watched.run(0.5, is_awake=True)
    times_us = watched.pinged_us()
    assert len(times_us) >= 10
    assert max(map(int.__sub__, times_us[1:], times_us)) <= 3 * SECOND


@example_counts(in_ci=30, in_soaks=100)
@given(st.lists(st.sampled_from([0, 30_000, SECOND, 86_400 * SECOND]), min_size=1, max_size=20))
@pytest.mark.long
def test_dead_link_gets_all_its_pings_and_then_closes_however_late_the_timers_are(lateness_us):
    watched = Watched(config=GossipConfig(ping_us=SECOND)).run(5)
    watched.fall_silent(2)
    liveness, failures = watched.peer.protocol._peering.pings.liveness, []
    for step in range(200):
        watched.step(late_us=lateness_us[step % len(lateness_us)])
        if watched.closed_us:
            break
        failures = [probe.failed_count for probe in liveness._probes.values()]
    assert watched.closed_us
    assert FAILED_PINGS - 1 <= failures[0] <= FAILED_PINGS  # the last failure closes the link


@pytest.mark.parametrize("unanswered_s", [0, 1, 3, 3.3, 3.45])
def test_paused_peer_reads_what_has_arrived_before_it_closes_a_link(unanswered_s):
    watched = Watched().run(20)
    watched.fall_silent(2)
    while not watched.pings:
        watched.step()
    watched.run(unanswered_s)
    watched.step(late_us=60 * SECOND)
    assert not watched.closed_us
    watched.silent.clear()
    watched.receive(2, QUIET_PING)
    assert not watched.run(20).closed_us


@pytest.mark.parametrize("phase_s", [0, 2.3, 4.6, 6.9, 9.2])
def test_mass_failure_makes_all_links_stale_soon_at_any_phase(phase_s):
    watched = Watched(8).run(25 + phase_s)
    watched.fall_silent(*range(2, 10))
    watched.run(2.5 + 0.5 + 0.5)  # the next turn, its two pings, and those of the others
    assert all(watched.link(number).is_stale for number in range(2, 10))


def test_idle_links_take_turns():
    watched = Watched(8).run(25)
    watched.pings.clear()
    watched.run(100)
    assert all(10 <= len(watched.pinged_us(number)) <= 13 for number in range(2, 10))
    times_us = [at_us for at_us, _ in watched.pings]
    assert max(map(int.__sub__, times_us[1:], times_us)) <= 2.5 * SECOND


def test_answered_ping_does_not_wake_the_peer_again():
    watched, wakes = Watched(8).run(25), 0
    until_us = watched.now_us + 100 * SECOND
    while watched.now_us < until_us:
        wakes += not watched._pongs
        watched.step()
    assert wakes < 160  # one for each ping round, and the rarer timers


def test_late_pongs_prolong_only_their_own_link_and_only_by_the_cap():
    watched = Watched(2)
    watched.delay_us[2] = 25 * SECOND
    for _ in range(100):
        watched.receive(2, QUIET_PING)
        watched.run(1)
    assert watched.link().round_trip_us == 25 * SECOND
    watched.fall_silent(2, 3)
    silent_us = watched.now_us
    watched.run(40)
    assert watched.closed_us[3] - silent_us <= 10 * SECOND + TIMEOUT_US
    assert watched.closed_us[2] - silent_us <= (1 + 20) * SECOND + TIMEOUT_US


def test_member_that_keeps_pausing_causes_few_pings_on_other_links_and_no_lag():
    watched = Watched(2).run(20)
    watched.fall_silent(2)
    for _ in range(100):
        watched.receive(2, Ping(0, 0))  # asks for samples
        watched.run(0.9)
        assert watched.peer.protocol._outbox.lag_us == 0
    assert not watched.closed_us
    assert 10 < len(watched.pinged_us(3)) <= 2 * 90


# ------------------------------------------------------------------ whole networks


def warm_cluster(seed, *, peers=6, link=gb.Link()):  # noqa: B008
    cluster = gb.sim.Cluster(GENESIS, peers=peers, seed=seed, link=link)
    cluster.run_for(15 + 10 * Random(seed).random())
    return cluster


def trade(cluster, *, gap_s, seconds):
    for _ in range(round(seconds / gap_s)):
        cluster.submit(0, ORDER)
        cluster.run_for(gap_s)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(1, 21), in_ci=1))
@pytest.mark.parametrize("gap_s", [None, 0.1, 1])
def test_outage_of_three_seconds_closes_no_link(seed, gap_s):
    cluster = warm_cluster(seed)
    if gap_s:
        trade(cluster, gap_s=gap_s, seconds=3)
    cluster.partition([0, 1, 2])
    cluster.run_for(3)
    cluster.heal()
    cluster.run_for(10)
    assert not any(peer.running.statistics.links_lost for peer in cluster.peers)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(1, 21), in_ci=1))
@pytest.mark.parametrize("latency_s", [0.005, 0.45])
def test_dead_link_of_a_trading_network_closes_within_seven_seconds(seed, latency_s):
    cluster = warm_cluster(seed, link=gb.Link(latency=(latency_s, latency_s)))
    trade(cluster, gap_s=2, seconds=10)
    cluster.crash(5)
    trade(cluster, gap_s=1, seconds=7)
    assert [len(peer.running.links) for peer in cluster.peers[:5]] == [4] * 5


@pytest.mark.long
def test_slow_market_pings_each_link_about_once_in_three_seconds():
    cluster, kinds = warm_cluster(1), []
    trade(cluster, gap_s=8, seconds=16)
    cluster.on_message(lambda message: kinds.append(message.kind))
    trade(cluster, gap_s=8, seconds=48)
    assert kinds.count("Ping") < 15 * 48 / 2  # six peers have 15 links


@pytest.mark.long
def test_order_in_an_idle_mesh_costs_each_link_only_the_pings_of_ten_seconds_awake():
    cluster, kinds = warm_cluster(1), []
    cluster.on_message(lambda message: kinds.append(message.kind))
    trade(cluster, gap_s=12, seconds=12)
    assert kinds.count("Ping") <= 15 * 6


# ------------------------------------------------------------------ finality


def seconds_to_final(cluster, index):
    began_s, receipt = cluster.now, cluster.submit(index, ORDER)
    while not cluster.peers[index].is_final(receipt):
        assert cluster.now < began_s + 20
        cluster.run_for(0.05)
    return cluster.now - began_s


def trading_network(seed, **options):
    cluster = gb.sim.Cluster(GENESIS, seed=seed, **options)
    cluster.run_for(8 + Random(seed).random())
    trade(cluster, gap_s=0.5, seconds=4)
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(8), in_ci=1))
def test_guest_dials_another_witness_before_the_link_to_a_dead_one_closes(seed):
    config = GossipConfig(link_target=1, links_dialled=1, renew_us=10**12)
    options = {"dialable": range(4), "advertise": False, "config": config}
    cluster = trading_network(seed, peers=5, witnesses=4, **options)
    ((_, witness),) = cluster.links_of(4)
    cluster.crash(witness)
    cluster.submit(4, ORDER)
    cluster.run_for(3)
    linked = {other for _, other in cluster.links_of(4)}
    assert witness in linked and len(linked) > 1


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(8), in_ci=1))
def test_witnesses_leave_a_dead_relay_before_a_stall_is_reported(seed):
    cluster = trading_network(seed, peers=6, witnesses=4, dialable=[4, 5])
    relays = [link.via for peer in cluster.peers[:4] for link in peer.running.links]
    cluster.crash(max((4, 5), key=lambda index: relays.count(cluster.peers[index].peer_id)))
    assert seconds_to_final(cluster, 0) < 5


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(8), in_ci=3))
def test_first_stall_report_knows_that_the_sole_witness_is_gone(seed):
    cluster = trading_network(seed, peers=2, witnesses=1)
    cluster.crash(0)
    cluster.run_for(0.45)  # the stall timer still runs from the previous order
    cluster.submit(1, ORDER)
    cluster.run_for(8)
    stalls = [event for event in cluster.peers[1].events if isinstance(event, gb.FinalityStalled)]
    assert stalls[0].cause != "unknown"


@pytest.mark.long
def test_witnesses_soon_notice_that_their_links_are_fast_again():
    fast, slow = gb.Link(latency=(0.01, 0.01)), gb.Link(latency=(0.75, 0.75))
    cluster = trading_network(1, peers=4, witnesses=4, link=fast)
    for link, seconds in ((slow, 30), (fast, 8)):
        cluster.set_link(link)
        trade(cluster, gap_s=0.5, seconds=seconds)
    assert {link.round_trip_us for link in cluster.peers[1].running.links} == {20_000}
