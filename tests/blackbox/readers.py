"""Programs that read: a subscriber that resumes from its cursor, and a recorder of snapshots."""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress

import trio
from blackbox.history import Delivery, History, Poll, Sample, require

import gossipbook as gb
from gossipbook.market_data import Positions

SAMPLE_EVERY_S = 0.7

NOTICE_S = 4.0
"""The time in which a peer that has caught up must notice that a new link is ahead of it."""


async def subscriber(peer: gb.Peer, market: str, history: History, index: int) -> None:
    """Read the final trades of a market once each, across restarts, as the tutorial advises."""
    deliveries = history.deliveries.setdefault((index, market), [])
    while True:
        cursor = deliveries[-1].cursor if deliveries else 0
        try:
            async with peer.subscribe(market, final=True, since=cursor, buffer=8) as updates:
                async for update in updates:
                    trades = [event for event in update.events if isinstance(event, gb.Trade)]
                    signals_gap = update.forgotten is not None
                    deliveries.append(Delivery(trades, update.final_position, signals_gap))
        except gb.SubscriberLagged:
            pass
        except gb.HistoryForgotten:
            deliveries.append(Delivery([], peer.final_position(market), signals_gap=True))


class Recorder:
    """Samples a peer's books, positions and fills, regularly and whenever it has caught up."""

    def __init__(self, peer: gb.Peer, history: History, markets: list[str]) -> None:
        self._peer = peer
        self._history = history
        self._markets = markets
        self._seals_when_linked: dict[gb.PeerId, int] = {}
        self._cursors: dict[str, int] = {}
        self._aggregates: list[tuple[str, bool, Positions, gb.Subscription]] = []

    async def run(self, *, subscribes: bool) -> None:
        """``subscribes``: whether to compare positions with aggregates, too. A peer without any
        subscriber takes other code paths."""
        async with AsyncExitStack() as stack:
            events = await stack.enter_async_context(self._peer.events(buffer=10_000))
            for market in self._markets if subscribes else ():
                for final in (False, True) if self._peer.genesis.witnesses else (False,):
                    positions = Positions()
                    changes = await stack.enter_async_context(
                        self._peer.subscribe(
                            market, aggregate=positions, final=final, buffer=10_000
                        )
                    )
                    self._aggregates.append((market, final, positions, changes))
            while True:
                with trio.move_on_after(SAMPLE_EVERY_S):
                    async for event in events:
                        self._on_event(event)
                self._check_caught_up(link_age_s=NOTICE_S)
                self._check_aggregates()
                self._sample()

    def _on_event(self, event: gb.PeerEvent) -> None:
        if isinstance(event, gb.PeerUp):
            other = self._history.running.get(event.peer_id)
            if other is not None and other.finality is not None:
                self._seals_when_linked[event.peer_id] = other.finality.seal
        elif isinstance(event, gb.CaughtUp):
            self._check_caught_up(link_age_s=0)
            self._sample()

    def _check_caught_up(self, *, link_age_s: float) -> None:
        """A peer that has caught up has what its links had made final when they were linked."""
        peer = self._peer
        if peer.caught_up and peer.finality is not None:
            for link in peer.links():
                seal = self._seals_when_linked.get(link.peer_id, 0)
                require(
                    peer.finality.seal >= seal or link.since_s <= link_age_s,
                    "caught_up is true only with the real book",
                    f"it is at seal {peer.finality.seal}; a link had seal {seal} when it opened, "
                    f"{link.since_s} s ago",
                )

    def _check_aggregates(self) -> None:
        for market, final, positions, changes in self._aggregates:
            with suppress(gb.PositionUnknown):
                shown = {
                    author: self._peer.position(market, author, final=final)
                    for author in self._history.running
                }
                while changes.read_nowait() is not None:
                    pass
                summed = {author: positions[author] for author in shown}
                require(
                    summed == shown,
                    "a subscription loses no trade",
                    f"{market}, {final=}: its trades add up to {[*summed.values()]}, the "
                    f"positions are {[*shown.values()]}",
                )

    def _sample(self) -> None:
        peer = self._peer
        if peer.finality is None:
            return
        books = {market: book_rows(peer.book(market, final=True)) for market in self._markets}
        positions = {}
        with suppress(gb.PositionUnknown):
            positions = {market: peer.position(market, final=True) for market in self._markets}
        orders = {order.order_id for order in (*peer.orders(), *peer.orders(closed=True))}
        now_s, seal = trio.current_time(), peer.finality.seal
        sample = Sample(peer.peer_id, now_s, seal, books, positions, peer.caught_up, orders)
        self._history.samples.append(sample)
        for market in self._markets:
            self._poll_fills(market)

    def _poll_fills(self, market: str) -> None:
        peer = self._peer
        since, until = self._cursors.get(market, 0), peer.final_position(market)
        with suppress(gb.HistoryForgotten):
            fills = peer.fills(market, since=since, final=True)
            self._history.polls.append(Poll(peer.peer_id, market, since, until, fills))
        self._cursors[market] = until


def book_rows(book: gb.Book) -> list[tuple]:
    """Return the resting orders as the reference lists them."""
    return [(order.order_id, order.side, order.price, order.quantity) for order in book.orders]
