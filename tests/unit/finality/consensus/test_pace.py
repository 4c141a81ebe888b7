"""Seal pacing: seals follow as fast as latency allows, without overtaking earlier orders."""

from statistics import median

import pytest
from support.repetition import distinct, repeated, soak_except
from support.scenario import GENESIS, limit, trade

import gossipbook as gb

INSTANT = gb.Link((0, 0))
LAN = gb.Link((0.0005, 0.0005))


def members(count=4, **options):
    keys = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(count)]
    members = [key.peer_id for key in keys]
    genesis = gb.Genesis("pace", GENESIS.markets, members, witnesses=members)
    cluster = gb.sim.Cluster(genesis, peers=count, keypairs=keys, **options)
    cluster.run_for(4)
    return cluster


def place(cluster, index=0, **order):
    """Submit an order, and return the seconds until it is final at its author."""
    began, receipt = cluster.now, cluster.submit(index, limit(**order))
    while not cluster.peers[index].is_final(receipt):
        cluster.step()
    return cluster.now - began


def closed_loop(cluster, authors, seconds):
    """Let each author submit its next order once the previous one is final. Return the number of
    seals, and the median seconds from one order of an author to its next.
    """
    began, before = cluster.now, cluster.peers[0].finality.seal
    pending = {index: (cluster.submit_nowait(index, limit()), began) for index in authors}
    latencies = []
    while cluster.now < began + seconds:
        cluster.step()
        for index, (submission, since) in pending.items():
            if submission.receipts and cluster.peers[index].is_final(submission.receipts[0]):
                latencies.append(cluster.now - since)
                pending[index] = cluster.submit_nowait(index, limit()), cluster.now
    return cluster.peers[0].finality.seal - before, median(latencies)


def throttled(cluster):
    return sum(peer.statistics().gossip.throttled_requests for peer in cluster.peers)


@pytest.mark.long
@pytest.mark.parametrize("count", soak_except([1, 4], 4))
def test_orders_finalize_within_milliseconds_at_zero_latency(count):
    cluster = members(count, link=INSTANT, store_delay=(0, 0))
    assert place(cluster) <= 0.005
    assert sum(place(cluster) for _ in range(50)) < 0.7


@pytest.mark.long
def test_sequential_orders_finalize_quickly_while_one_witness_is_offline():
    cluster = members(link=INSTANT, store_delay=(0, 0))
    cluster.crash(3)
    cluster.run_for(8)
    assert median(place(cluster) for _ in range(20)) < 0.02


def test_single_order_finalizes_in_four_message_delays():
    cluster = members(link=gb.Link((0.055, 0.055)))
    for _ in range(4):  # each witness leads once
        cluster.run_for(1)
        assert place(cluster) < 4 * 0.055 + 0.01


@pytest.mark.long
@pytest.mark.parametrize("authors", distinct([[0], [0, 1, 2], [0, 1, 2, 3]], in_ci=1), ids=str)
def test_authors_that_wait_for_each_seal_wait_for_no_timer(authors):
    cluster = members(link=LAN, store_delay=(0, 0), config=gb.GossipConfig(requests_per_s=30))
    seals, latency = closed_loop(cluster, authors, 0.08)
    assert latency < 5 * 0.0005
    assert seals > 30 and throttled(cluster) == 0  # the burst of a link's limit covers 15 seals


def test_loop_of_orders_advances_virtual_time():
    cluster = members(1, store_delay=(0, 0))
    assert sum(place(cluster) for _ in range(10)) >= 10 * 0.002


@pytest.mark.long
@pytest.mark.parametrize(
    ("other_is_active", "pause_s", "latency_s"),
    repeated([(True, 0, 0.002), (False, 0.1, 0.002), (False, 0, 0.005)]),
    ids=["active", "no response", "slow links"],
)
def test_sole_author_of_a_seal_does_not_overtake_another_one(other_is_active, pause_s, latency_s):
    cluster = members(link=gb.Link((latency_s, latency_s)), store_delay=(0, 0))
    for _ in range(4):  # three seals each, so that the author leads the last one once
        cluster.submit(1, limit(market="TWO"))
        cluster.run_for(0.3 if other_is_active else 1.2)
        place(cluster, market="TWO")
        cluster.run_for(pause_s)
        earlier = cluster.submit(1, limit("sell"))
        cluster.run_for(0.001)
        cluster.submit(0, limit("buy"))
        cluster.run_for(0.3)
        assert cluster.peers[0].trades("ONE")[-1].maker == earlier.order_id


@pytest.mark.long
def test_consensus_rounds_on_slow_disks_take_at_most_half_of_the_time():
    cluster = members(link=LAN, store_delay=(0.01, 0.01))
    before = cluster.peers[0].finality.seal
    for number in range(100):
        cluster.submit_nowait(number % 4, limit())
        cluster.run_for(0.01)
    assert cluster.peers[0].finality.seal - before <= 1 / (2 * 3 * 0.01)  # three commits a seal


@pytest.mark.long
def test_steady_load_on_fast_links_shares_seals():
    cluster = members(link=LAN, store_delay=(0, 0))
    before = cluster.peers[0].finality.seal
    trade(cluster, 100, at=range(4), per_s=400)
    assert 15 <= cluster.peers[0].finality.seal - before <= 21


def test_order_that_was_signed_offline_does_not_slow_later_ones():
    keys = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(3)]
    ids = [key.peer_id for key in keys]
    genesis = gb.Genesis("pace", GENESIS.markets, ids, witnesses=ids[:1])
    cluster = gb.sim.Cluster(genesis, peers=3, keypairs=keys, link=LAN, store_delay=(0, 0))
    cluster.run_for(4)
    cluster.crash(0)
    cluster.run_for(1)
    cluster.submit(1, limit())
    cluster.run_for(1)
    cluster.restart(0)
    cluster.run_for(5)
    assert place(cluster, 2) < 0.02


def test_entry_is_sealed_once_every_author_has_a_later_one():
    cluster = members(link=gb.Link((0.005, 0.005)), store_delay=(0, 0))
    assert place(cluster) > 0.023 + 3 * 0.005  # the minimum age, and three message delays
    cluster.run_for(1)
    began, first = cluster.now, cluster.submit_nowait(0, limit())
    cluster.run_for(0.002)
    for index in range(4):
        cluster.submit_nowait(index, limit())
    while not (first.receipts and cluster.peers[0].is_final(first.receipts[0])):
        cluster.step()
    assert cluster.now - began <= 0.002 + 4 * 0.005 + 0.001


@pytest.mark.long
def test_steady_load_is_sealed_about_ten_times_a_second():
    cluster = members(link=gb.Link((0.005, 0.005)))
    before = cluster.peers[0].finality.seal
    trade(cluster, 400, at=range(4), per_s=200)
    assert 15 <= cluster.peers[0].finality.seal - before <= 22


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
def test_order_on_a_slow_disk_is_not_overtaken_by_a_later_one(seed):
    cluster = members(link=INSTANT, store_delay=(0.001, 0.03), seed=seed)
    for number in range(12):  # let the witnesses measure the arrival delay of entries
        cluster.submit_nowait(number % 4, limit(market="TWO"))
        cluster.run_for(0.2)
    for number in range(20):
        earlier = cluster.submit_nowait(number % 4, limit("sell"))
        cluster.run_for(0.002)
        cluster.submit_nowait((number + 1) % 4, limit("buy"))
        cluster.run_for(0.4)
        (latest,) = cluster.peers[0].trades("ONE")[-1:]
        assert latest.maker == earlier.receipts[0].order_id


@pytest.mark.long
def test_leader_waits_longest_for_entries_if_an_author_is_not_linked():
    cluster = gb.sim.Cluster(GENESIS, peers=24, witnesses=1, link=INSTANT, store_delay=(0, 0))
    cluster.run_for(4)
    assert len(cluster.peers[0].peers()) < 23
    assert place(cluster) > 0.05
