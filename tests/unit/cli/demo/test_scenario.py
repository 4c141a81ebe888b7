"""Rollback counts in the scenario of `simulate` and `demo`."""

from dataclasses import replace

import gossipbook as gb
from gossipbook.cli.demo.scenario import count_rollbacks, find_violation


def test_trade_rolled_back_at_two_peers_counts_once():
    """A peer on each side of a partition sells to the same bid."""
    genesis = gb.Genesis("tea", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=4, seed=1, watched=True, witnesses=1)
    cluster.submit(0, gb.LimitOrder("TEA", "buy", price=9, quantity=1))
    cluster.run_until_converged(10)
    cluster.partition((2, 3))
    for seller in (1, 2):
        cluster.submit(seller, gb.LimitOrder("TEA", "sell", price=9, quantity=1))
        cluster.run_for(1)
    cluster.heal()
    cluster.run_until_converged(30)
    assert [peer.statistics().busted_trades for peer in cluster.peers] == [0, 0, 1, 1]
    assert count_rollbacks(cluster) == (1, 0)

    updates = cluster.peers[1].updates
    (trade,) = cluster.peers[1].trades("TEA", final=True)
    updates.append(replace(updates[-1], undone=(trade,), events=(), final=()))
    assert count_rollbacks(cluster) == (1, 1)
    assert find_violation(cluster) == "trades were rolled back after they were final: 1"
