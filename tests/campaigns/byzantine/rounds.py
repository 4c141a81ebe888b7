"""The honest witnesses play rounds with fresh funds, while the liar trades and lies.

A liar who is a witness also floods the others with requests. It approves each round's listings
first, so that they are charged to its rate, and refunded when they are made.
"""

from datetime import UTC, datetime, timedelta
from math import ceil

from campaigns.byzantine.case import HOST, TRADER, WITNESSES
from campaigns.byzantine.cluster import MARKET
from campaigns.byzantine.oracles import RECOVERY_S, require

import gossipbook as gb
from gossipbook.replica.approval_payload import Withdrawal, encode_listing

HALT = gb.ListMarket(gb.Market(MARKET, closes=gb.HALTED), clear="funds")
LAST_CLOSE = datetime(2100, 1, 1, tzinfo=UTC)

FLOOD = 20
"""The liar's new requests before each listing. Two floods exceed its rate."""
AT_ONCE, INTERVAL_S = 32, 60
"""The rate of requests, as ``ApprovalRequested`` documents it."""


class Rounds:
    def __init__(self, scenario):
        self._scenario, self._cluster = scenario, scenario.cluster
        self._trader = scenario.peers[TRADER]
        self._symbols = []  # of the liar's requests

    def play(self, count):
        began_s = self._cluster.now
        for number in range(count):
            self._play_round(gb.Funds(2 + number, 20 + 10 * number), timedelta(days=number))
            self._cluster.tally["rounds"] += 1
        self._list(gb.ListMarket(gb.Market(MARKET), clear=("funds", "closes")))
        self._check_requests(AT_ONCE + ceil((self._cluster.now - began_s) / INTERVAL_S))

    def _play_round(self, funds, delay):
        self._list(HALT)
        self._outlast_reserves()
        keys = [peer.peer_id for peer in self._cluster.peers]
        table = dict.fromkeys(keys, funds) if self._scenario.world.is_open else funds
        self._list(gb.ListMarket(gb.Market(MARKET, funds=table, closes=LAST_CLOSE + delay)))
        for peer in self._cluster.correct_peers:
            for key in (self._trader.peer_id, self._cluster.peers[HOST].peer_id):
                shown = peer.available(MARKET, key, final=True)
                require(shown == funds, "fresh funds", f"peer {peer.index} shows {shown}")
        for index, side in ((HOST, "sell"), (TRADER, "buy")):
            order = gb.LimitOrder(MARKET, side, price=10, quantity=funds.quantity)
            self._scenario.place(index, [order, order])
        left = self._trader.available(MARKET, self._cluster.peers[HOST].peer_id, final=True)
        require(left.quantity == 0, "fresh funds", f"the host has {left} after offering all")

    def _list(self, change):
        scenario = self._scenario
        scenario.await_common_seal()
        market = change.applied_to(self._trader.genesis)
        if scenario.world.liar == "witness":
            self._flood(change)
        scenario.approve(change, (*WITNESSES[:3], TRADER))
        scenario.await_result("round", RECOVERY_S, lambda: market in self._markets())
        scenario.await_common_seal()

    def _outlast_reserves(self):
        """The orders that a halt has ended reserve funds until their expiry is final."""
        replica = self._trader.replica
        halted_ms = replica.sealed.time_ms
        while replica.sealed.not_before_ms < halted_ms:
            self._scenario.pass_time(2.1)
            self._scenario.place(TRADER, [gb.LimitOrder(MARKET, "buy", price=1, quantity=1)])

    def _markets(self):
        self._trader.root  # noqa: B018  (applies the seals, which completes their revisions)
        return self._trader.genesis.markets

    def _flood(self, change):
        """Withdraw the last requests, which must earn no refund, and make new ones."""
        cluster, scenario = self._cluster, self._scenario
        liar = cluster.peers[cluster.liar_index]
        if not liar.alive:
            return
        scenario.approve(change, [liar.index])
        payloads = [Withdrawal(symbol).encode() for symbol in self._symbols[-FLOOD:]]
        for _ in range(FLOOD):
            self._symbols.append(f"SPAM-{len(self._symbols)}")
            payloads.append(encode_listing(gb.Market(self._symbols[-1]), liar.genesis))
        for payload in payloads:
            if liar.alive:  # its own lies can crash it
                cluster._submit(liar.index, (), payload)
        scenario.pass_time(0.5)

    def _check_requests(self, limit):
        for peer in self._cluster.correct_peers:
            changes = [e.change for e in peer.events if isinstance(e, gb.ApprovalRequested)]
            markets = [change.market for change in changes if isinstance(change, gb.ListMarket)]
            count = sum(market.symbol in self._symbols for market in markets)
            require(count <= limit, "requests", f"peer {peer.index} is told of {count}")
            self._cluster.tally["requests of the liar"] += count
