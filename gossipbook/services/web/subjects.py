"""The subjects that readers follow: the peer, and its markets. They live in the peer's thread."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from datetime import datetime
from typing import TypeAlias

import trio

from gossipbook.genesis import Market
from gossipbook.gossip.interface import NetworkContinued, PeerUp, is_merely_unlinked
from gossipbook.identity import PeerId, short
from gossipbook.peer.peer import Peer
from gossipbook.services.json_fields import (
    Fields,
    exact,
    link_fields,
    market_fields,
    market_state,
    peer_fields,
    pick,
    reachability_fields,
    stall_fields,
    terms_fields,
)
from gossipbook.services.web.feed import MarketFeed

LOOK_S = 0.25
"""Prices change by themselves if an order expires."""
PAUSE_S = 0.1
"""The first change is told at once, then at most one in this time."""
PEER_S = 1.0

Tell: TypeAlias = Callable[[Fields | None, bool], None]
"""Takes a message, and whether it is whole: one that a reader can begin with."""


class Subject(ABC):
    """One thing that readers follow. It lives in the peer's thread."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._tell: Tell = lambda message, is_whole: None

    async def run(self, tell: Tell) -> None:
        """Tell all that happens, from a whole message on, until the peer is closed."""
        self._tell = tell
        await self._follow()

    @abstractmethod
    async def _follow(self) -> None: ...

    @abstractmethod
    def tell_all(self) -> None:
        """Tell a whole message, if there is one yet."""


class MarketSubject(Subject):
    """One market with candles of one length."""

    def __init__(self, peer: Peer, market: str, candle: str) -> None:
        super().__init__(peer)
        self._market, self._candle = market, candle
        self.feed: MarketFeed | None = None

    def tell_all(self) -> None:
        if self.feed is not None:
            self._tell(self.feed.changes(), False)  # numbers go on from the whole message
            self._tell(self.feed.snapshot(), True)

    async def _follow(self) -> None:
        async with self._peer.subscribe(self._market, history=False, buffer=4_096) as updates:
            self.feed = feed = MarketFeed(self._peer, self._market, self._candle)
            self.tell_all()
            while True:
                with trio.move_on_after(LOOK_S):
                    if (update := await anext(updates, None)) is None:
                        return
                    feed.note(update)
                self._tell(feed.changes(), False)
                with trio.move_on_after(PAUSE_S):
                    async for update in updates:
                        feed.note(update)


class PeerSubject(Subject):
    """The state of the peer and its links, and what it tells its user."""

    def tell_all(self) -> None:
        self._tell({"type": "peer", **describe(self._peer)}, True)

    async def _follow(self) -> None:
        deadline = self._next_look()
        old_links, told = set(self._peer.peers()), describe(self._peer)
        self.tell_all()
        async with self._peer.events() as events:
            while True:
                with trio.move_on_at(deadline) as waiting:
                    async for event in events:
                        if isinstance(event, PeerUp) and event.peer_id in old_links:
                            old_links.remove(event.peer_id)  # it was there before the readers
                            continue
                        kind, text = type(event).__name__, event.tell(self._name_of)
                        self._tell({"type": "event", "event": kind, "text": text}, False)
                        if isinstance(event, NetworkContinued):
                            waiting.cancel()  # it may be a halt
                    return
                deadline = self._next_look()  # first, or a close in between would be sent late
                if (now := describe(self._peer)) != told:
                    self._tell({"type": "peer", **now}, False)
                    told = now

    def _next_look(self) -> float:
        """Return trio's time after the usual pause, or when a market opens or closes before it."""
        now, markets = self._peer._driver.local_time(), self._peer.genesis.markets
        hours = [time for market in markets for time in (market.opens, market.closes) if time]
        ahead_s = [(time - now).total_seconds() for time in hours if time > now]
        return trio.current_time() + min([PEER_S, *ahead_s])

    def _name_of(self, peer_id: PeerId) -> str:
        return self._peer.names.get(peer_id, short(peer_id))


def describe(peer: Peer) -> Fields:
    """The peer, its markets, its links, and whether it can sign and trades become final."""
    finality, now = peer.finality, peer._driver.local_time()
    unlinked = sum(map(is_merely_unlinked, peer.witnesses))
    votes = ("seal", "present", "needed", "witnesses", "stalled")
    return {
        **peer_fields(peer),
        "markets": [_summary(market, now) for market in peer.genesis.markets],
        "entries": peer.entry_count,
        "root": peer.root.hex(),
        "caught_up": peer.caught_up,
        "obstacle": peer.submit_obstacle,
        "last_client_id": str(highest)
        if (highest := peer.running.own.calls.highest_id())
        else None,
        "finality": finality and pick(finality, *votes) | {"unlinked": unlinked},
        "stall": stall_fields(peer),
        "reachability": reachability_fields(peer),
        "links": [
            {name: exact(value) for name, value in link_fields(peer, link).items() if name in LINK}
            for link in peer.links()
        ],
    }


def describe_market(peer: Peer, symbol: str) -> Fields:
    """Return all terms of a market, and its state now. Raises UnknownMarket."""
    market = peer.genesis.market(symbol)
    fields = market_fields(market.without_terms()) | pick(market, "self_trade")
    return fields | _status(market, peer._driver.local_time()) | terms_fields(market)


def _summary(market: Market, now: datetime) -> Fields:
    """Return a market without its table of funds, which is too large to send every second."""
    fields = market_fields(market.without_terms())
    return fields | _status(market, now) if market.has_terms else fields


def _status(market: Market, now: datetime) -> Fields:
    status = {"state": market_state(market, now), "has_funds": market.funds is not None}
    return status | pick(market, "opens", "closes")


LINK = (
    *("peer_id", "name", "address", "round_trip_s"),
    *("entries_ahead", "entries_behind", "book_equal", "via", "via_name"),
)
