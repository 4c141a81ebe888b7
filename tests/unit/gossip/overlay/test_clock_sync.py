"""Clock synchronization: a wrong clock wins no race, and a lying neighbour's effect is bounded."""

from unittest.mock import patch

import pytest
import trio
from hypothesis import example, given
from hypothesis import strategies as st
from support.lies import Club
from support.protocol_driver import Peer, key
from support.repetition import example_counts, soak_except
from support.scenario import cluster_of, events_of, limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.gossip.framework.interface import LinkId, LinkUp
from gossipbook.gossip.overlay.clock_sync import ClockSync
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.pings import Pings, Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag

HOURS = 3_600
LINK = gb.Link(latency=(0.02, 0.02))
STAR = [(0, 1), (0, 2), (0, 3)]
RING = [(0, 1), (1, 2), (2, 3), (3, 0)]
CHAIN = [(0, 1), (1, 2), (2, 3)]
RARE_PINGS = gb.GossipConfig(ping_us=15_000_000)


def synchronized(offsets_s, topology=None, *, wait_s=5, **options):
    """Return a cluster whose machines' clocks have been off by ``offsets_s`` from the start."""
    cluster = cluster_of(len(offsets_s), link=LINK, topology=topology, **options)
    for index, seconds in enumerate(offsets_s):
        cluster.set_clock_offset(index, seconds)
    cluster.run_for(wait_s)
    return cluster


def error_s(cluster, index):
    """Return how far a peer's corrected clock is ahead of the true time, to 10 ms."""
    cluster.settle(index)
    true_s = (cluster.epoch_us + cluster.now_us) / 1e6
    return round(cluster.peers[index].running.local_ms / 1e3 - true_s, 2)


def errors_s(cluster):
    return [error_s(cluster, peer.index) for peer in cluster.peers]


@pytest.mark.long
@virtual_time
@pytest.mark.parametrize(
    ("offsets_s", "dialable", "step_s"),
    [
        pytest.param([0, 0, 0, -1], [0], 0, id="one link, 1 s slow"),
        pytest.param([0, 0, 0, -0.1], [0], 0, id="one link, 0.1 s slow"),
        pytest.param([0, 0, 1, 0], [0], 0, id="the earlier taker is fast"),
        pytest.param([30, 0, 0, -1], [0], 0, id="the hub is fast"),
        pytest.param([0, 0, 0, 0], None, -1, id="three links, step"),
        pytest.param([0, 0, 0, 0], [0], -1, id="one link, step"),
        pytest.param([0, 0, -1], None, 0, id="two links"),
        pytest.param([0, -2], [0], 0, id="two peers"),
    ],
)
async def test_later_order_loses_the_race_despite_a_wrong_clock(offsets_s, dialable, step_s):
    count = len(offsets_s)
    members = [keypair(number + 1).peer_id for number in range(count)]
    genesis = gb.Genesis("class", [gb.Market("TEA")], members=members, witnesses=members)
    opening = testing.open_cluster(genesis, count, witnesses=1, link=LINK, dialable=dialable)
    async with opening as cluster:
        for index, seconds in enumerate(offsets_s):
            cluster.set_clock_offset(index, seconds)
        await trio.sleep(15)
        await cluster.peers[0].place(gb.LimitOrder("TEA", "sell", price=10, quantity=1))
        await trio.sleep(2.3)
        *_, earlier, later = cluster.peers
        cluster.set_clock_offset(count - 1, offsets_s[-1] + step_s)
        bid = gb.LimitOrder("TEA", "buy", price=10, quantity=1, time_in_force="ioc")
        await earlier.submit(bid)
        await trio.sleep(0.01)
        assert (await later.place(bid)).state == "cancelled"


@pytest.mark.parametrize(
    ("offsets_s", "topology", "witnesses", "expected_s"),
    [
        pytest.param([-30, 0, 0, 1], STAR, 0, [0, 0, 0, 0], id="a slow hub is not copied"),
        pytest.param([HOURS, 0, 0, -1], STAR, 0, [HOURS - 60, 0.5, 0.5, -0.5], id="hub far off"),
        pytest.param([0, 0, 0, -9], RING, 0, [0, 0, 0, 0], id="two links"),
        pytest.param([0, 0, -9, -9], RING, 0, [0, 0, -9, -9], id="two wrong of three"),
        pytest.param([0, -9], None, 0, [-0.5, -0.5], id="a pair keeps the later"),
        pytest.param([0, 9], None, 1, [0.5, 0.5], id="but not a sole witness"),
        pytest.param([0, -9], None, 1, [-0.5, -0.5], id="the only witness leads"),
        pytest.param([0, -9], None, 2, [-0.5, -0.52], id="two witnesses keep the later"),
        pytest.param([HOURS, 0], None, 1, [HOURS - 0.5, 0.5], id="witness far off"),
        pytest.param([-9, 0, 0], CHAIN[:2], 1, [-8.5] * 3, id="her neighbour passes her time on"),
        pytest.param([-9, 0, 0, 0], CHAIN, 1, [-8.5, -8.5, 0, 0], id="and has one vote"),
        pytest.param([HOURS, 0, 0], CHAIN[:2], 1, [HOURS - 0.5, 0, 0], id="she is too far off"),
    ],
)
def test_corrected_clocks_settle_as_documented(offsets_s, topology, witnesses, expected_s):
    cluster = synchronized(offsets_s, topology, wait_s=12, witnesses=witnesses)
    assert errors_s(cluster) == expected_s


def test_peer_with_one_link_refuses_to_sign_if_its_clock_is_too_slow_to_correct():
    cluster = synchronized([0, 0, 0, -HOURS], STAR)
    with pytest.raises(gb.ClockError, match=r"3600\.0 s behind"):
        cluster.submit(3, limit())


@pytest.mark.parametrize("witnesses", [0, 1], ids=["no witnesses", "the witness is away"])
def test_slower_peer_of_a_pair_cannot_fill_a_cancelled_quote(witnesses):
    cluster = synchronized([0, 0, -30], wait_s=0, witnesses=witnesses)
    cluster.leave(0)
    cluster.run_for(5)
    quote = cluster.submit(1, gb.LimitOrder("ONE", "sell", price=50, quantity=1))
    cluster.run_for(35)
    cluster.submit(1, gb.CancelOrder(quote.order_id))
    cluster.run_for(5)
    cluster.submit(2, gb.LimitOrder("ONE", "buy", price=50, quantity=1))
    cluster.run_for(1)
    assert not cluster.peers[1].trades("ONE") and not cluster.peers[2].trades("ONE")


def test_both_peers_of_a_pair_emit_clock_skew():
    cluster = synchronized([0, -30])
    skews = [events_of(cluster, index, gb.ClockSkew)[-1] for index in (0, 1)]
    assert skews == [gb.ClockSkew(-30_000_000, True), gb.ClockSkew(30_000_000, True)]


def test_only_the_later_peer_of_a_pair_signs_if_they_are_too_far_apart():
    cluster = synchronized([0, -HOURS])
    with pytest.raises(gb.ClockError, match=r"3600\.0 s behind .* set whichever is wrong"):
        cluster.submit(1, limit())
    assert lag_of_next_entry_s(cluster, 0) == 0.5


def test_peer_that_followed_a_fast_partner_waits_when_a_third_clock_takes_the_time_back():
    cluster = synchronized([0, 20])
    assert lag_of_next_entry_s(cluster, 0) == -19.5
    cluster.join()
    cluster.run_for(3)
    assert error_s(cluster, 0) == 0
    assert lag_of_next_entry_s(cluster, 0) < 0


@pytest.mark.long
@pytest.mark.parametrize("by_s", soak_except([24 * HOURS, 90, -90], 90, -90))
def test_outvoted_sole_witness_seals_nothing_until_its_clock_is_set(by_s):
    cluster = synchronized([0] * 4, witnesses=1)
    host = cluster.peers[0]
    before = host.replica.sealed.number
    host.clock_offset_us = by_s * 10**6
    cluster.run_for(9)
    receipt = cluster.submit(1, limit())
    cluster.run_for(35)  # after which the order is due even by the slow clock
    assert host.replica.sealed.number == before
    assert "has a clock that is too far" in str(events_of(cluster, 1, gb.FinalityStalled)[-1])
    host.clock_offset_us = 0
    cluster.run_for(5)
    assert host.is_final(receipt)
    assert host.replica.sealed.time_ms <= (cluster.epoch_us + cluster.now_us) // 1_000


def outvoted_host():
    """Return a cluster whose sole witness is a day ahead, and the receipt of an unsealed order."""
    cluster = synchronized([24 * HOURS, 0, 0], witnesses=1)
    receipt = cluster.submit(1, limit())
    cluster.run_for(1)
    return cluster, receipt


@pytest.mark.parametrize("leavers", [[2], [1, 2]], ids=["one", "all"])
def test_sole_witness_stays_outvoted_when_its_guests_leave(leavers):
    cluster, receipt = outvoted_host()
    for index in leavers:
        cluster.leave(index)
    cluster.run_for(15)
    assert not cluster.peers[0].is_final(receipt)
    with pytest.raises(gb.ClockError):
        cluster.submit(0, limit())


@pytest.mark.long
def test_guests_that_have_left_stall_a_sole_witness_for_ten_minutes_at_most():
    cluster, receipt = outvoted_host()
    cluster.leave(1)
    cluster.leave(2)
    cluster.run_for(590)
    assert not cluster.peers[0].is_final(receipt)
    cluster.run_for(25)
    assert cluster.peers[0].is_final(receipt)


def test_guest_that_agrees_with_a_sole_witness_ends_the_vote_of_those_that_have_left():
    cluster = synchronized([0, HOURS, HOURS], witnesses=1)
    cluster.leave(1)
    cluster.leave(2)
    cluster.set_clock_offset(2, 0)
    cluster.restart(2)
    cluster.run_for(3)
    cluster.peers[0].place(limit(), deadline=1)


@pytest.mark.parametrize("index", [0, 3], ids=["hub", "guest"])
@pytest.mark.parametrize("step_us", [-2_000_000, -20_000, 90_000])
def test_step_moves_no_corrected_clock_even_if_pings_are_rare(index, step_us):
    cluster = synchronized([0] * 4, STAR, wait_s=40, config=RARE_PINGS)
    cluster.peers[index].clock_offset_us = step_us
    for _ in range(10):
        assert errors_s(cluster) == [0] * 4
        cluster.run_for(2)


@pytest.mark.parametrize("index", [0, 3], ids=["hub", "guest"])
def test_larger_step_forward_is_corrected_within_a_round_trip(index):
    cluster = synchronized([0] * 4, STAR, wait_s=40, config=RARE_PINGS)
    cluster.peers[index].clock_offset_us = 1_000_000
    assert error_s(cluster, index) == 1, "it may have been a sleep"
    cluster.run_for(0.05)
    for _ in range(10):
        assert errors_s(cluster) == [0] * 4
        cluster.run_for(2)


def lag_of_next_entry_s(cluster, index):
    """Submit an order, and return by how much its entry is dated before the time of the call."""
    called_ms = (cluster.epoch_us + cluster.now_us) // 1_000
    pending = cluster.submit_nowait(index, limit())
    while not pending.done:
        cluster.run_for(0.05)
    assert pending.error is None
    peer = cluster.peers[index]
    return (called_ms - peer.replica.logs[peer.peer_id].entries[-1].time_ms) / 1_000


@pytest.mark.parametrize("slept_s", [0.3, 1.9, 2.1, 40])
@pytest.mark.parametrize(("peers", "witnesses"), [(1, 0), (1, 1), (2, 1), (3, 0)])
def test_present_is_shown_and_signed_after_a_sleep(peers, witnesses, slept_s):
    cluster = synchronized([0] * peers, witnesses=witnesses, wait_s=2)
    cluster.sleep(0)
    cluster.run_for(slept_s)
    cluster.wake(0)
    cluster.settle(0)
    assert cluster.peers[0].running.present_ms == (cluster.epoch_us + cluster.now_us) // 1_000
    assert lag_of_next_entry_s(cluster, 0) <= 0


def test_pong_that_was_sent_before_a_sleep_does_not_set_the_clock_back():
    cluster = synchronized([0] * 3, wait_s=40, config=RARE_PINGS)
    sleeper = cluster.peers[0].running
    sleeper._peering.pings.announce(StatusFlag.RELAY, True, at_once=True)
    cluster.settle(0)
    cluster.run_for(0.03)  # the pongs are on their way
    cluster.sleep(0)
    cluster.run_for(1.5)
    cluster.wake(0)
    for _ in range(20):
        assert error_s(cluster, 0) >= 0
        cluster.run_for(0.005)


def test_short_sleep_while_a_long_one_is_being_checked_does_not_set_the_clock_back():
    cluster = synchronized([0] * 3)
    cluster.sleep(0)
    cluster.run_for(2.5)  # too short for the links to time out
    cluster.wake(0)
    cluster.run_for(1.95)  # the check takes 2 s
    cluster.peers[0].running._peering.pings.announce(StatusFlag.RELAY, True, at_once=True)
    cluster.run_for(0.03)  # the pongs are on their way
    cluster.sleep(0)
    cluster.run_for(1.5)
    cluster.wake(0)
    cluster.run_for(0.025)  # the rest of the check
    for _ in range(20):
        assert error_s(cluster, 0) >= 0
        cluster.run_for(0.01)


def test_sole_witness_dates_no_seal_before_she_woke():
    cluster = synchronized([0], witnesses=1)
    before = cluster.peers[0].replica.sealed.number
    cluster.submit(0, limit())
    assert cluster.peers[0].replica.sealed.number == before, "the seal is not proposed yet"
    cluster.sleep(0)
    cluster.run_for(HOURS)
    woke_ms = (cluster.epoch_us + cluster.now_us) // 1_000
    cluster.wake(0)
    cluster.run_for(3)
    sealed = cluster.peers[0].replica.sealed
    assert sealed.number == before + 1 and sealed.time_ms >= woke_ms


@pytest.mark.parametrize("peers", [1, 2, 3])
def test_jump_that_lasts_for_a_moment_blocks_no_key(peers):
    cluster = synchronized([0] * peers, witnesses=1)
    for _ in range(3):
        cluster.peers[0].clock_offset_us = HOURS * 10**6
        cluster.submit_nowait(0, limit())
        cluster.run_for(1.5)
        cluster.peers[0].clock_offset_us = 0
        cluster.run_for(0.3)
    assert cluster.peers[0].replica.head(cluster.peers[0].peer_id).length == 3
    assert lag_of_next_entry_s(cluster, 0) == pytest.approx(0, abs=0.01)


def test_guest_that_followed_a_fast_host_signs_after_she_has_left():
    cluster = synchronized([40, 0], witnesses=1)
    assert lag_of_next_entry_s(cluster, 1) == -39.5
    cluster.leave(0)
    cluster.peers[1].clock_offset_us = -200_000  # which ends the holdover
    cluster.run_for(1)
    assert lag_of_next_entry_s(cluster, 1) == pytest.approx(-38.5, abs=0.1)


@pytest.mark.long
@pytest.mark.parametrize("peers", soak_except([2, 3], 3))
def test_members_keep_the_time_of_an_absent_witness_for_ten_minutes(peers):
    cluster = synchronized([-9, 0, 0][:peers], CHAIN[: peers - 1], witnesses=1)
    cluster.leave(0)
    cluster.run_for(590)
    assert error_s(cluster, 1) == error_s(cluster, peers - 1) == -8.5
    cluster.run_for(35)
    assert error_s(cluster, 1) == error_s(cluster, peers - 1) == 0


@pytest.mark.long
@pytest.mark.parametrize("index", [1, 2], ids=["her neighbour", "his guest"])
def test_member_that_wakes_without_a_link_keeps_her_time(index):
    cluster = synchronized([-9, 0, 0], CHAIN[:2], witnesses=1)
    cluster.sleep(index)
    cluster.partition([index])
    cluster.run_for(40)
    cluster.wake(index)
    for _ in range(10):
        assert present_error_s(cluster, index) == -8.5
        cluster.run_for(2)


@pytest.mark.long
def test_second_link_ends_the_kept_time_of_a_lying_first_one(monkeypatch):
    cluster = synchronized([0] * 5, [*STAR, (1, 4), (2, 4), (3, 4)], witnesses=1)
    cluster.partition([0, 2, 3])
    lie(monkeypatch, cluster, 1, 30)
    cluster.run_for(20)
    assert error_s(cluster, 4) == 30
    cluster.heal()
    cluster.run_for(20)
    assert error_s(cluster, 4) == 0
    cluster.partition([4])
    cluster.run_for(20)
    assert error_s(cluster, 4) == 0


@pytest.mark.long
def test_time_of_an_absent_witness_is_dropped_when_the_own_clock_is_set():
    cluster = synchronized([0, -30], witnesses=1)
    cluster.leave(0)
    cluster.run_for(1)
    cluster.peers[1].clock_offset_us = 0
    for _ in range(8):
        assert -0.5 <= present_error_s(cluster, 1) <= 0
        cluster.run_for(0.5)


@pytest.mark.long
def test_false_jump_of_the_witness_moves_no_member_until_she_accepts_it():
    cluster = synchronized([-9, 0, 0], CHAIN[:2], witnesses=1)
    cluster.peers[0].clock_offset_us = HOURS * 10**6
    for _ in range(8):
        cluster.run_for(0.5)
        assert errors_s(cluster)[1:] == [-8.5] * 2
    cluster.run_for(12)
    assert errors_s(cluster)[1:] == [0] * 2, "she is too far off to be followed"


def present_error_s(cluster, index):
    """Return how far a peer's ``now()`` is ahead of the true time, to 10 ms."""
    cluster.settle(index)
    true_s = (cluster.epoch_us + cluster.now_us) / 1e6
    return round(cluster.peers[index].running.present_ms / 1e3 - true_s, 2)


@pytest.mark.long
@pytest.mark.parametrize("slow_s", [3, 30, HOURS])
@pytest.mark.parametrize(("peers", "witnesses"), [(2, 1), (3, 1), (3, 0)])
def test_present_does_not_overshoot_when_a_slow_clock_is_set(peers, witnesses, slow_s):
    cluster = synchronized([-slow_s, 0, 0][:peers], witnesses=witnesses)
    cluster.peers[0].clock_offset_us = 0
    for _ in range(12):
        assert present_error_s(cluster, 0) == 0
        cluster.run_for(0.25)


@pytest.mark.long
def test_member_far_from_a_fast_witness_keeps_the_time_of_her_latest_seal():
    cluster = synchronized([20, 0, 0, 0], CHAIN, witnesses=1)
    cluster.peers[0].place(limit())
    cluster.run_for(2)
    assert errors_s(cluster) == pytest.approx([19.5] * 4, abs=0.1)
    cluster.peers[0].clock_offset_us = 0
    cluster.run_for(25)
    cluster.peers[0].place(limit())
    cluster.run_for(2)
    assert errors_s(cluster) == [0] * 4


def test_jump_of_the_hub_clock_is_not_followed():
    cluster = synchronized([0] * 4, STAR)
    cluster.peers[0].clock_offset_us = 30_000_000
    for _ in range(10):
        cluster.run_for(0.5)
        assert 0 <= error_s(cluster, 3) <= 0.5


def test_peer_follows_its_last_link_without_waiting_for_a_regular_ping():
    cluster = synchronized([0, 0, 0, -9], [*STAR, (2, 3)], wait_s=40, config=RARE_PINGS)
    cluster.leave(2)
    cluster.run_for(0.1)
    assert error_s(cluster, 3) == 0


def lie(monkeypatch, cluster, index, by_s):
    """Make a peer answer every ping with a false time, which it claims to be corrected."""
    honest = Pings.answer

    def answer(pings, link, ping):
        if pings._own_id != cluster.peers[index].peer_id:
            return honest(pings, link, ping)
        false_us = cluster.epoch_us + cluster.now_us + by_s * 10**6
        return pings._outbox.send(link.id, Pong(ping.token | 8192 << 44, false_us))

    monkeypatch.setattr(Pings, "answer", answer)


@pytest.mark.parametrize(("by_s", "moved_s"), [(59, 59), (HOURS, 60), (-HOURS, -60)])
def test_lying_neighbour_moves_a_clock_by_at_most_60_s_and_only_as_the_sole_link(
    monkeypatch, by_s, moved_s
):
    cluster = synchronized([0] * 4, [*STAR, (1, 2)])
    lie(monkeypatch, cluster, 0, by_s)
    for _ in range(3):
        cluster.run_for(2)
        assert errors_s(cluster) == [0, 0, 0, moved_s]


def test_unrequested_corrected_time_does_not_stop_a_hub_from_leading(monkeypatch):
    cluster = synchronized([0, 0, 0, -9], STAR)
    lie(monkeypatch, cluster, 1, 30)
    cluster.run_for(3)
    assert errors_s(cluster) == [0] * 4


def test_only_a_guest_with_one_link_asks_for_its_neighbours_time():
    cluster = synchronized([0] * 3, [(0, 1), (1, 2)], witnesses=1)
    asking = {
        link.peer_id
        for peer in cluster.peers
        for link in peer.running.links
        if link.has(StatusFlag.ONE_LINK)
    }
    assert asking == {cluster.peers[2].peer_id}


def test_followed_time_is_not_passed_on():
    cluster = synchronized([0] * 3, [(0, 1), (1, 2)])
    hub = cluster.peers[1].running
    hub.links[1].flags |= StatusFlag.ONE_LINK
    assert hub._peering.clock_sync.offers_time_to(hub.links[1])
    hub.links[0].clock.is_corrected = True  # it followed this link until the second one opened
    hub._peering.clock_sync.correct()
    assert not hub._peering.clock_sync.offers_time_to(hub.links[1])


@pytest.mark.parametrize("by_s", [55, -55, HOURS, -HOURS])
def test_only_guest_moves_a_sole_witness_by_half_a_second_and_does_not_stop_her(monkeypatch, by_s):
    cluster = synchronized([0, 0], witnesses=1)
    lie(monkeypatch, cluster, 1, by_s)
    cluster.run_for(3)
    assert error_s(cluster, 0) == (0.5 if by_s > 0 else -0.5)
    cluster.peers[0].place(limit(), deadline=1)


def test_only_guest_cannot_deny_that_a_sole_witness_has_slept(monkeypatch):
    cluster = synchronized([0, 0], witnesses=1)
    cluster.sleep(0)
    cluster.run_for(3)
    lie(monkeypatch, cluster, 1, -3)
    cluster.wake(0)
    assert lag_of_next_entry_s(cluster, 0) <= 0


def test_sole_witness_outwaits_a_longer_jump_that_her_only_guest_contradicts():
    cluster = synchronized([0, 0], witnesses=1)
    cluster.peers[0].clock_offset_us = HOURS * 10**6
    pending = cluster.submit_nowait(0, limit())
    cluster.run_for(4.4)
    assert not pending.done
    cluster.peers[0].clock_offset_us = 0
    cluster.run_for(0.5)
    assert pending.done and pending.error is None
    assert lag_of_next_entry_s(cluster, 0) == pytest.approx(0, abs=0.01)


@pytest.mark.parametrize("slept_s", [3, 60])
def test_peer_is_not_caught_up_after_a_sleep_until_it_has_what_it_missed(slept_s):
    cluster = synchronized([0] * 2, witnesses=1)
    host, guest = cluster.peers
    cluster.sleep(1)
    host.place(limit())
    cluster.run_for(slept_s)
    cluster.wake(1)
    cluster.settle(1)
    assert not guest.caught_up
    cluster.run_for(5)
    assert guest.caught_up and guest.root == host.root


def test_two_guests_refute_a_jump_of_a_sole_witness():
    cluster = synchronized([0] * 3, witnesses=1)
    cluster.peers[0].clock_offset_us = HOURS * 10**6
    assert lag_of_next_entry_s(cluster, 0) == pytest.approx(-0.04, abs=0.01), "a round trip"


def test_key_with_two_processes_has_one_vote():
    peer = Peer()
    for link in (1, 2):
        peer.handle(LinkUp(LinkId(link), key(2).peer_id, None, False, process=bytes([link])))
    for link in peer.protocol._peering.links.values():
        link.clock.add(round_trip_us=1_000, offset_us=-55_000_000)
    assert len(peer.protocol._peering.links) == 2
    peer.protocol._peering.clock_sync.correct()
    assert peer.protocol.clock.correction_us == -500_000


def test_successor_stops_following_as_soon_as_he_is_the_sole_witness():
    club = Club(2, witnesses=1)
    club.run_for(1)
    club.approve(0, gb.Admit(club.peers[1].peer_id, witness=True))
    club.run_for(3)
    club.withhold(0, Pong)
    (link,) = club.peers[1].running.links
    link.clock.shift(-800_000)
    link.offer.shift(-820_000)
    link.clock.is_corrected = True
    club.peers[1].running._peering.clock_sync.correct()
    assert error_s(club, 1) == pytest.approx(-0.8, abs=0.02)
    for index in (0, 1):
        club.approve(index, gb.Demote(club.peers[0].peer_id))
    club.run_for(3)
    assert club.peers[1].running.finality.sole_witness.is_this_peer
    assert error_s(club, 1) == pytest.approx(-0.4, abs=0.02)


def test_sleep_just_after_an_accepted_jump_is_noticed():
    cluster = cluster_of(1)
    clock = cluster.peers[0].running.clock
    for _ in range(2):
        cluster._driver.sleep(cluster.peers[0])  # without first reading the clock
        cluster.run_for(3_600)
        cluster.wake(0)
        cluster.submit_nowait(0, limit())
        assert clock.is_jump_unconfirmed
        while clock.jump_us:
            cluster.step()


WINDOWS_TICK_US = 15_625


def make_coarse(peer, tick_us):
    """Have a peer's wall clock advance only in ticks."""
    read = peer.now

    def read_coarsely(now_us):
        now = read(now_us)
        return now._replace(wall_us=now.wall_us - now.wall_us % tick_us)

    peer.now = read_coarsely


def read_often(cluster, *, every_s, for_s):
    """Read all clocks again and again, and return the largest error of any."""
    worst_s = 0
    for _ in range(round(for_s / every_s)):
        cluster.run_for(every_s)
        worst_s = max(worst_s, *map(abs, errors_s(cluster)))
    return worst_s


@pytest.mark.long
@example_counts(in_ci=3, in_soaks=6)
@given(
    coarse=st.sets(st.integers(0, 2), min_size=1),
    witnesses=st.sampled_from((0, 1, 3)),
    tick_us=st.integers(5_000, 50_000),
    every_s=st.sampled_from((0.002, 0.003, 0.007)),
)
@example(coarse={1}, witnesses=1, tick_us=WINDOWS_TICK_US, every_s=0.003)
@example(coarse={0}, witnesses=1, tick_us=WINDOWS_TICK_US, every_s=0.003)
def test_coarse_wall_clocks_move_no_time_by_more_than_a_few_ticks(
    coarse, witnesses, tick_us, every_s
):
    cluster = synchronized([0, 0, 0], wait_s=0, witnesses=witnesses)
    for index in coarse:
        make_coarse(cluster.peers[index], tick_us)
    cluster.run_for(19)
    # A time errs by a tick of its own clock, one of its source, and one of that source's source.
    assert read_often(cluster, every_s=every_s, for_s=3) <= 3 * tick_us / 1e6 + 0.005


@pytest.mark.long
@pytest.mark.parametrize("index", [0, 1], ids=["sole witness", "guest"])
def test_ticks_of_a_coarse_wall_clock_cause_no_clock_changes_and_no_frames(index):
    def count_frames(tick_us):
        cluster = synchronized([0, 0], wait_s=0, witnesses=1)
        make_coarse(cluster.peers[index], tick_us)
        cluster.run_for(15)
        cluster.peers[index].running._outbox.on_clock_change = changes_us.append
        read_often(cluster, every_s=0.004, for_s=11)
        return [peer.running._outbox.statistics.sent_count for peer in cluster.peers]

    changes_us = []
    assert count_frames(WINDOWS_TICK_US) == count_frames(1)
    assert not changes_us


def test_drift_that_pongs_have_measured_is_not_corrected_again_as_a_step():
    cluster = synchronized([0, 0], witnesses=1)
    cluster.peers[1].clock_offset_us = 19_000
    cluster.run_for(100)
    cluster.peers[1].clock_offset_us = 21_000
    for index in (0, 1):
        cluster.settle(index)
    witness_ms, guest_ms = (peer.running.local_ms for peer in cluster.peers)
    assert guest_ms - witness_ms == pytest.approx(2, abs=2)


def hub_of_six(monkeypatch, *, witness=0):
    """Return a star whose hub, peer 0, has enough links to use their pongs in batches."""
    monkeypatch.setattr("gossipbook.gossip.overlay.clock_sync.MAX_UNBATCHED_VOTERS", 2)
    keys = [keypair(number + 1) for number in range(7)]
    members = [member.peer_id for member in keys]
    genesis = gb.Genesis("class", [gb.Market("ONE")], members, witnesses=[members[witness]])
    options = {"link": LINK, "dialable": [0], "advertise": False}
    cluster = gb.sim.Cluster(genesis, peers=len(keys), keypairs=keys, **options)
    cluster.run_for(2)
    return cluster


def test_hub_visits_all_links_once_for_a_round_of_pongs(monkeypatch):
    cluster = hub_of_six(monkeypatch)
    peering = cluster.peers[0].running._peering
    with (
        patch.object(Peering, "_links_to", side_effect=AssertionError),
        patch.object(ClockSync, "on_pong", autospec=True, side_effect=ClockSync.on_pong) as on_pong,
        patch.object(peering.clock_sync, "correct", wraps=peering.clock_sync.correct) as correct,
    ):
        cluster.run_for(3)
    pongs = [call for call in on_pong.call_args_list if call.args[0] is peering.clock_sync]
    assert 0 < correct.call_count <= len(pongs) / 6


def test_hub_with_batches_follows_the_median(monkeypatch):
    cluster = hub_of_six(monkeypatch)
    for index in range(1, 5):
        cluster.set_clock_offset(index, 1.5)
    cluster.run_for(3)
    assert errors_s(cluster) == [1.5] * 7


def test_batch_of_pongs_refutes_a_jump_of_the_hub(monkeypatch):
    cluster = hub_of_six(monkeypatch)
    cluster.peers[0].clock_offset_us = HOURS * 10**6
    assert lag_of_next_entry_s(cluster, 0) == pytest.approx(-0.09, abs=0.01), "pong, then batch"


def test_hub_with_batches_keeps_the_time_of_an_absent_witness(monkeypatch):
    cluster = hub_of_six(monkeypatch, witness=1)
    cluster.set_clock_offset(1, 1)
    cluster.run_for(3)
    before_s = error_s(cluster, 0)
    cluster.crash(1)
    cluster.run_for(3)
    assert before_s > 0 and error_s(cluster, 0) == before_s


@pytest.mark.long
@pytest.mark.parametrize(
    ("misread", "count"),
    [
        pytest.param(lambda wall_us, _: wall_us * 1_000, 1, id="nanoseconds"),
        pytest.param(lambda wall_us, _: wall_us // 1_000, 1, id="milliseconds"),
        # At once, and after about 5, 15, 35 and 75 s.
        pytest.param(lambda _, epoch_us: epoch_us - 100_000_000, 5, id="stopped"),
    ],
)
def test_link_with_a_drifting_clock_is_reported_ever_more_rarely(misread, count):
    club = Club(2, witnesses=0)
    club.lie(1, Pong, lambda pong, _: pong._replace(wall_us=misread(pong.wall_us, club.epoch_us)))
    club.reboot(0)
    club.run_for(120)
    assert len(events_of(club, 0, gb.ClockSkew)) == count
