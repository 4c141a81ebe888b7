"""Peers join, leave and are partitioned without blocking the others."""

import pytest
from oracles.exemptions import LONG_HISTORY
from oracles.judge import judge
from support.scenario import cluster_of, events_of, limit, trade

import gossipbook as gb

OLD = (0, 1, 2, 3)


def latencies_ms(joins: int, seed: int) -> list[float]:
    """Return the sorted delays for orders to reach all old peers while ``joins`` new peers sync."""
    cluster = cluster_of(4, seed=seed)
    for _ in range(40):
        cluster.submit(0, [limit()] * 100)
        cluster.run_for(0.01)
    cluster.run_until_converged(10)
    newcomers = [cluster.join() for _ in range(joins)]
    found = []
    for number in range(60):
        author = OLD[number % 4]
        before = cluster.now_us
        cluster.submit(author, limit("sell", 200))
        assert cluster.now_us == before, "the submit waited for nobody"
        length = cluster.peers[author].replica.head(cluster.peers[author].peer_id).length
        while not all(
            cluster.peers[old].replica.head(cluster.peers[author].peer_id).length == length
            for old in OLD
        ):
            cluster.run_for(0.001)
        found.append((cluster.now_us - before) / 1000)
    cluster.run_until_converged(20)
    for newcomer in newcomers:
        assert cluster.peers[newcomer].entry_count == 100
    judge(cluster, LONG_HISTORY)
    return sorted(found)


@pytest.mark.long
def test_joining_peers_neither_block_nor_slow_order_propagation() -> None:
    alone = latencies_ms(0, seed=5)
    joined = latencies_ms(2, seed=5)
    assert joined[30] < 1.2 * alone[30] + 1
    assert joined[-1] < 1.5 * alone[-1] + 5


def test_joining_peer_can_submit_at_once() -> None:
    cluster = cluster_of(3)
    trade(cluster, 30, at=[0, 1, 2])
    newcomer = cluster.join()
    receipt = cluster.submit(newcomer, limit())
    cluster.run_until_converged(10)
    assert cluster.peers[0].order(receipt.order_id) is not None
    judge(cluster)


def test_departed_peer_blocks_nobody_and_can_rejoin() -> None:
    cluster = cluster_of(4)
    trade(cluster, 20, at=[0, 1, 2, 3])
    cluster.run_for(1)
    gone = cluster.peers[3].peer_id
    cluster.leave(3)
    trade(cluster, 20, at=[0, 1, 2])
    for index in (0, 1, 2):
        down = events_of(cluster, index, gb.PeerDown)
        assert [(event.peer_id, event.reason) for event in down] == [(gone, "it left")]
        assert gone not in cluster.peers[index].peers()
    with pytest.raises(gb.UsageError, match="restart"):
        cluster.submit(3, limit())
    cluster.restart(3)
    cluster.run_for(2)
    cluster.submit(3, limit())
    cluster.run_until_converged(20)
    assert cluster.peers[3].entry_count == 41
    judge(cluster)


@pytest.mark.long
def test_churn_under_load_loses_nothing() -> None:
    cluster = cluster_of(5, seed=8, link=gb.sim.Link(loss=0.1))
    for turn in range(4):
        trade(cluster, 20, at=[0, 1], seed=turn)
        cluster.join()
        trade(cluster, 20, at=[0, 1], seed=turn)
        (cluster.crash if turn % 2 else cluster.leave)(4 - turn % 3)
        trade(cluster, 20, at=[0, 1], seed=turn)
        cluster.restart(4 - turn % 3)
    cluster.run_until_converged(30)
    assert len(cluster.correct_peers) == 9
    judge(cluster)


@pytest.mark.long
def test_peers_converge_after_a_one_way_partition() -> None:
    cluster = cluster_of(5)
    trade(cluster, 10, at=[0, 1, 2, 3, 4])
    cluster.partition({0, 1}, one_way=True)
    receipts = trade(cluster, 100, at=[0, 2], per_s=20)
    assert len(receipts) == 100, "both sides keep trading"
    cluster.run_for(10)
    cluster.heal()
    cluster.run_until_converged(60)
    judge(cluster)


@pytest.mark.long
def test_both_sides_of_a_partition_keep_trading_and_converge_afterwards() -> None:
    cluster = cluster_of(5, watched=True)
    trade(cluster, 20, at=[0, 1, 2, 3, 4])
    cluster.run_for(1)
    cluster.partition({0, 1})
    trade(cluster, 100, at=[0, 1, 2, 3, 4], per_s=20)
    left, right = cluster.peers[0].trades("ONE"), cluster.peers[4].trades("ONE")
    assert left != right
    cluster.heal()
    cluster.run_until_converged(60)
    assert sum(peer.replica.undone_count for peer in cluster.peers) > 0
    assert sum(peer.replica.busted_count for peer in cluster.peers) > 0
    judge(cluster)
