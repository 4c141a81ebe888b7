"""The honest witnesses use a rule of protocol level 2, and check that it has the intended effect.

Witness 3, which may be the liar, gives the approval that would complete an unwanted quorum.
"""

from datetime import UTC, datetime

from campaigns.byzantine.case import TRADER
from campaigns.byzantine.cluster import MARKET
from campaigns.byzantine.oracles import require

import gossipbook as gb
from gossipbook.replica.approval_payload import Withdrawal, encode_listing

MOTIONS = ("halt", "withdraw", "cap", "demote")
"""The names of the methods of ``Motions``. All but the last leave the four witnesses in place."""

HOURS = gb.Market(MARKET, closes=datetime(2100, 1, 1, tzinfo=UTC))
BID = gb.LimitOrder(MARKET, "buy", price=2, quantity=1)


class Motions:
    def __init__(self, scenario):
        self._scenario, self._cluster = scenario, scenario.cluster
        self._trader = scenario.peers[TRADER]
        scenario.await_common_seal()

    def halt(self):
        stale = encode_listing(HOURS, self._trader.genesis)
        self._approve(gb.ListMarket(HOURS), 0, 1)
        self._approve(gb.ListMarket(gb.Market(MARKET, closes=gb.HALTED)), 0, 1, 2)
        if self._cluster.peers[3].alive:
            self._cluster._submit(3, (), stale)
        self._scenario.place(TRADER, [BID])
        self._scenario.await_common_seal()
        require(self._trader.genesis.market(MARKET).closes == gb.HALTED, "halt", "it was undone")
        self._approve(gb.ListMarket(gb.Market(MARKET), clear="closes"), 0, 1, 2)
        require(self._trader.genesis.market(MARKET).closes is None, "halt", "it does not end")

    def withdraw(self):
        listing = gb.ListMarket(gb.Market("JAM"))
        self._approve(listing, 0)
        self._approve(Withdrawal("JAM"), 0)
        self._approve(listing, 3, 1)
        require(not self._trader.genesis.lists("JAM"), "withdrawal", "the approval has counted")

    def cap(self):
        bidder = self._cluster.peers[1]
        self._approve(gb.ListMarket(gb.Market(MARKET, max_open_orders=2)), 0, 1, 2)

        def resting_count():
            return sum(
                o.order_id.author == bidder.peer_id for o in bidder._replicated_book(MARKET).orders
            )

        limit = max(2, resting_count())  # a cap cancels nothing
        self._scenario.place(bidder.index, [BID] * 3)
        require(resting_count() <= limit, "cap", "an order beyond the cap rests")
        if self._scenario.world.resting_orders:  # the trader could not trade any more
            self._approve(gb.ListMarket(gb.Market(MARKET), clear="max_open_orders"), 0, 1, 2)

    def demote(self):
        key = self._cluster.peers[3].peer_id
        self._approve(gb.Demote(key), 0, 1, 2)
        require(key not in self._trader.membership.witnesses, "demotion", "it has no effect")

    def _approve(self, change, *indices):
        self._scenario.approve(change, indices)
        self._scenario.await_common_seal()
