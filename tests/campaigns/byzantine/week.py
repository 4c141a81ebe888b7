"""The honest witnesses run one patient market, from its listing to its halt.

The trader orders in a partition that outlasts the close. The liar signs what no honest peer would:
an expiry, and once the market is halted, a reopening and an order for the first revision.
"""

from campaigns.byzantine.case import TRADER, WITNESSES
from campaigns.byzantine.oracles import RECOVERY_S, require

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement
from gossipbook.genesis import time_at
from gossipbook.replica.approval_payload import encode_listing

WEEK = "WEEK"
OPEN_S = 3
LATE_S = 3
"""Longer than a seal allows backdating."""
ORDERS = [
    gb.LimitOrder(WEEK, "sell", price=10, quantity=3),
    gb.LimitOrder(WEEK, "buy", price=10, quantity=1),
]


class Week:
    def __init__(self, scenario):
        self._scenario, self._cluster = scenario, scenario.cluster
        self._trader = scenario.peers[TRADER]

    def play(self):
        closes = time_at(self._trader.running.present_ms + OPEN_S * 1_000)
        market = gb.Market(WEEK, closes=closes, patient=True)
        self._list(market)
        number = self._trader.genesis.revision_of(WEEK)
        self._lie(Placement(number, BUY, price=10, quantity=1, order_type=GTC, expires_ms=1 << 45))
        trade_count = self._order_late(closes)
        self._list(gb.Market(WEEK, closes=gb.HALTED))
        self._lie(approval=encode_listing(market, self._trader.genesis))
        self._lie(Placement(number, BUY, price=10, quantity=1, order_type=GTC))
        self._scenario.place(TRADER, ORDERS)
        self._scenario.await_common_seal()
        for peer in self._cluster.correct_peers:
            require(peer.genesis.market(WEEK).closes == gb.HALTED, "halt", "it was undone")
            shown = peer.replica.market(WEEK).final_trade_count
            require(shown == trade_count, "halt", f"{shown} trades, and {trade_count} before it")

    def _order_late(self, closes):
        """Return the number of trades, once the trader's orders are final."""
        cluster, scenario, trader = self._cluster, self._scenario, self._trader
        scenario.await_signing(TRADER)
        cluster.partition({TRADER})
        _, taker = cluster.submit(TRADER, ORDERS)
        is_in_time = trader.order(taker.order_id).time < closes
        scenario.pass_time(OPEN_S + LATE_S)
        cluster.heal()
        scenario.disturb()
        scenario.await_result("final", RECOVERY_S, lambda: trader._is_sealed(taker))
        scenario.await_common_seal()
        trade_count = trader.replica.market(WEEK).final_trade_count
        require(trade_count >= is_in_time, "patience", "a late order has not traded")
        cluster.tally["late orders in a patient market"] += is_in_time
        return trade_count

    def _list(self, market):
        scenario, trader, change = self._scenario, self._trader, gb.ListMarket(market)

        def is_listed():
            trader.root  # noqa: B018  (applies the seals, which completes their revisions)
            return (
                trader.genesis.lists(WEEK) and trader.genesis.market(WEEK).closes == market.closes
            )

        scenario.await_common_seal()
        scenario.approve(change, (*WITNESSES, TRADER))
        scenario.await_result("week", RECOVERY_S, is_listed)
        scenario.await_common_seal()

    def _lie(self, *instructions, approval=b""):
        for liar in self._cluster.liars:
            if liar.alive and liar.replica.genesis.lists(WEEK):
                self._cluster._driver.submit(liar, instructions, approval, None, is_urgent=False)
