"""Clock synchronization: a wrong clock wins no race, and a lying neighbour's effect is bounded."""

import pytest
import trio
from support.scenario import cluster_of, limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.gossip.pings import Pings, Pong

HOURS = 3_600
LINK = gb.Link(latency=(0.02, 0.02))
STAR = [(0, 1), (0, 2), (0, 3)]
RING = [(0, 1), (1, 2), (2, 3), (3, 0)]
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
    genesis = gb.Genesis("class", [gb.Market("TEA")], members=members)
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
        pytest.param([0, -9], None, 1, [-0.5, -0.5], id="the only witness leads"),
        pytest.param([0, -9], None, 2, [-0.5, -8.5], id="two witnesses tie"),
        pytest.param([HOURS, 0], None, 1, [HOURS - 0.5, 0.5], id="witness far off"),
        pytest.param([-9, 0, 0], [(0, 1), (1, 2)], 1, [0, 0, 0], id="the witness follows a hub"),
    ],
)
def test_corrected_clocks_settle_as_documented(offsets_s, topology, witnesses, expected_s):
    assert errors_s(synchronized(offsets_s, topology, witnesses=witnesses)) == expected_s


def test_peer_with_one_link_refuses_to_sign_if_its_clock_is_too_slow_to_correct():
    cluster = synchronized([0, 0, 0, -HOURS], STAR)
    with pytest.raises(gb.ClockError, match=r"3600\.0 s behind"):
        cluster.submit(3, limit())


@pytest.mark.parametrize("index", [0, 3], ids=["hub", "guest"])
@pytest.mark.parametrize("step_us", [-2_000_000, -20_000, 1_000_000])
def test_step_moves_no_corrected_clock_even_if_pings_are_rare(index, step_us):
    cluster = synchronized([0] * 4, STAR, wait_s=40, config=RARE_PINGS)
    cluster.peers[index].clock_offset_us = step_us
    for _ in range(10):
        assert errors_s(cluster) == [0] * 4
        cluster.run_for(2)


def test_short_suspend_is_corrected_within_a_round_trip():
    cluster = synchronized([0] * 3, wait_s=40, config=RARE_PINGS)
    for peer in cluster.peers:
        peer.clock_offset_us = 500_000
    assert errors_s(cluster) == [0] * 3
    cluster.run_for(0.05)
    assert errors_s(cluster) == [0.5] * 3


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
    honest = Pings._pong

    def pong(pings, link, token):
        if pings._own_id != cluster.peers[index].peer_id:
            return honest(pings, link, token)
        return Pong(token | 8192 << 44, cluster.epoch_us + cluster.now_us + by_s * 10**6)

    monkeypatch.setattr(Pings, "_pong", pong)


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


def test_followed_time_is_not_passed_on():
    cluster = synchronized([0] * 3, [(0, 1), (1, 2)], witnesses=1)
    follower, hub, _ = (peer.running._peering._clock_sync for peer in cluster.peers)
    assert hub.may_lead()
    assert not follower.may_lead()
