"""Seal pacing: seals follow as fast as latency allows, without overtaking earlier orders."""

from statistics import median

import pytest
from support.scenario import GENESIS, limit, trade

import gossipbook as gb

INSTANT = gb.Link((0, 0))


def members(count=4, **options):
    keys = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(count)]
    genesis = gb.Genesis("pace", GENESIS.markets, [key.peer_id for key in keys])
    cluster = gb.sim.Cluster(genesis, peers=count, keypairs=keys, **options)
    cluster.run_for(4)
    return cluster


def place(cluster, index=0):
    """Submit an order, and return the seconds until it is final at its author."""
    began, receipt = cluster.now, cluster.submit(index, limit())
    while not cluster.peers[index].is_final(receipt):
        cluster.step()
    return cluster.now - began


@pytest.mark.parametrize("count", [1, 4])
def test_orders_finalize_within_milliseconds_at_zero_latency(count):
    cluster = members(count, link=INSTANT, store_delay=(0, 0))
    assert place(cluster) <= 0.005
    assert sum(place(cluster) for _ in range(50)) < 0.7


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


def test_steady_load_is_sealed_about_ten_times_a_second():
    cluster = members(link=gb.Link((0.005, 0.005)))
    before = cluster.peers[0].finality.seal
    trade(cluster, 400, at=range(4), per_s=200)
    assert 15 <= cluster.peers[0].finality.seal - before <= 22


@pytest.mark.parametrize("seed", range(3))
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


def test_leader_waits_longest_for_entries_if_an_author_is_not_linked():
    cluster = gb.sim.Cluster(GENESIS, peers=24, witnesses=1, link=INSTANT, store_delay=(0, 0))
    cluster.run_for(4)
    assert len(cluster.peers[0].peers()) < 23
    assert place(cluster) > 0.05
