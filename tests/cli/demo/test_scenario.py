"""The counts in the story of `simulate` and `demo`."""

from dataclasses import replace

import gossipbook as gb
from gossipbook.cli.demo.scenario import find_fault, trades_taken_back


def test_a_trade_that_two_peers_lose_again_is_taken_back_once():
    """On both sides of a broken network somebody sells to the same bid."""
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
    assert trades_taken_back(cluster) == (1, 0)

    updates = cluster.peers[1].updates
    (trade,) = cluster.peers[1].trades("TEA", final=True)
    updates.append(replace(updates[-1], undone=(trade,), events=(), final=()))
    assert trades_taken_back(cluster) == (1, 1)
    assert find_fault(cluster) == "trades were taken back after they were final: 1"
