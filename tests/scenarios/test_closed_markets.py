"""A permanently closed market causes no work while another market trades."""

import pytest

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.genesis import time_at
from gossipbook.replica.market import MarketReplica
from gossipbook.sim.cluster import DEFAULT_EPOCH_MS


def test_closed_market_is_not_polled_for_expiries(monkeypatch: pytest.MonkeyPatch) -> None:
    markets = [gb.Market("OPEN"), gb.Market("CLOSED", closes=time_at(DEFAULT_EPOCH_MS + 3_000))]
    cluster = gb.sim.Cluster(gb.Genesis("fair", markets), peers=2, witnesses=2, seed=1)

    def order(symbol: str) -> None:
        cluster.submit_nowait(0, gb.LimitOrder(symbol, "sell", price=5, quantity=1))
        cluster.run_for(5)

    cluster.run_for(1)
    order("CLOSED")
    order("OPEN")
    assert [peer.replica.market("CLOSED").engine.resting_count for peer in cluster.peers] == [1, 1]
    polls: list[object] = []
    monkeypatch.setattr(MarketReplica, "expire_orders", lambda market, **_: polls.append(market))
    monkeypatch.setattr(MatchingEngine, "next_expiry", lambda engine, _: polls.append(engine))
    order("OPEN")
    assert polls == []
    assert cluster.peers[1].replica.market("OPEN").final_count == 2
