"""An order that returns from a long absence meets a quote whose expiry is already final."""

from datetime import timedelta

from oracles.judge import judge

import gossipbook as gb


def test_final_expiry_stays_while_a_late_order_trades_with_the_quote_tentatively():
    cluster = gb.sim.Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=3, witnesses=1)
    host, maker, taker = cluster.peers
    cluster.run_for(0.5)
    cluster.partition({taker.index})
    cluster.submit(taker.index, gb.MarketOrder("TEA", "buy", quantity=1))
    cluster.run_for(0.1)
    quote = gb.LimitOrder("TEA", "sell", price=5, quantity=1, expires=timedelta(seconds=0.4))
    order_id = cluster.submit(maker.index, quote).order_id
    cluster.run_for(3)
    cluster.leave(host.index)
    cluster.heal()
    cluster.run_until_converged(20)
    assert [trade.final for trade in maker.trades("TEA")] == [False]
    status = maker.order(order_id)
    assert (status.reason, status.final) == ("expired", True)
    judge(cluster)
    cluster.restart(host.index)
    cluster.run_for(5)
    assert not maker.trades("TEA")
    judge(cluster)
