"""One market as numbered messages for readers: prices, trades, candles, own orders and funds.

A ``MarketFeed`` notes the updates of a subscription, and tells what has changed whenever it is
asked. It knows neither network nor clock, so it is the same in simulated time. A reader that
follows four rules then knows what the peer knows (docs/guides/web.md).

After a state sync the peer has skipped trades, so the next message is a snapshot. Own orders that
closed in that gap follow in a change, once backfill has found their outcome.
"""

from collections.abc import Iterable
from datetime import datetime

from gossipbook.book.commands import OrderId
from gossipbook.book.events import Event, Trade
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import PriceLevel
from gossipbook.genesis import time_at
from gossipbook.market_data.windows import Candle, Candles
from gossipbook.peer_view import PeerView
from gossipbook.replica.market import Update
from gossipbook.replica.missed_orders import MissedOrders
from gossipbook.replica.replica import Replica
from gossipbook.services.json_fields import Fields, funds_fields, order_fields, trade_fields

LEVELS = 200
"""Prices on each side. One that leaves them counts as empty, and is told again when it is back."""
CHARTED_TRADES, MOST_CHARTED = 5_000, 40_000
"""Candles begin with so many of the newest trades, since reading more would hold up the peer. They
begin anew when they have grown to so many, since these take memory."""
NEWEST_TRADES = 100
CLOSED_ORDERS = 50
CANDLES = 300

Prices = dict[str, str]


class MarketFeed:
    """Follows one market of a peer, from the moment at which it is made. ``candle`` is the length
    of a candle, such as "1m"."""

    def __init__(self, peer: PeerView, market: str, candle: str) -> None:
        self.number = 0
        """The number of the latest change."""
        self._peer, self._market, self._candle = peer, market, candle
        self._bids: Prices = {}
        self._asks: Prices = {}
        self._trades: dict[str, Trade] = {}
        self._busted: list[str] = []
        self._final: list[str] = []
        self._touched: dict[OrderId, None] = {}
        self._not_final: dict[OrderId, None] = {}
        self._available: Fields | None = None
        self._idle_engine: MatchingEngine | None = None
        self._seal = 0
        self._units = peer.replica.market(market).revision.market
        self._missed: list[MissedOrders] = []
        self._has_gap = False
        self._chart()
        self.changes()

    def _chart(self) -> None:
        """Make the candles of the newest trades. Windows that may lack older ones are left out."""
        trades = self._peer.trades(self._market, CHARTED_TRADES)
        self._candles, self._charted = Candles(self._candle), len(trades)
        if len(trades) == CHARTED_TRADES:
            # Trades that came in late stand behind newer ones, so their times are no bound.
            market = self._peer.replica.market(self._market)
            self._candles.forget(time_at(market.latest_signed_ms(trades[0].command_id[1:])))
        if (latest := _latest_pruned_trade(self._peer.replica, self._market)) is not None:
            self._candles.forget(latest)
        for trade in trades:
            self._candles.add(trade)
        self._candles.changes()

    def note(self, update: Update) -> None:
        """Note an update of the market, to be told with the next changes.

        It may have come in before the feed was made, so it counts only if it is news.
        """
        self._idle_engine = None
        if update.forgotten is not None:
            for event in (*update.undone, *update.events):
                self._touch(event)
            self._has_gap = True
            self._chart()
            return
        for event in update.undone:
            self._touch(event)
            if isinstance(event, Trade):
                if event in self._candles:
                    self._candles.take_back(event)
                self._trades.pop(event.id, None)
                self._busted.append(event.id)
        for event in update.events:
            self._touch(event)
            if isinstance(event, Trade):
                if event not in self._candles:
                    self._candles.add(event)
                    self._charted += 1
                self._trades[event.id] = event
        self._final += [event.id for event in update.final if isinstance(event, Trade)]

    def changes(self) -> Fields | None:
        """Return the next message for readers: a change, a snapshot after a gap, or None."""
        bids, asks, available = self._read_book_and_funds()
        self._touch_silent_changes()
        found = {
            "bids": differences(self._bids, bids),
            "asks": differences(self._asks, asks),
            "busted": self._busted,
            "trades": self._told(self._trades.values()),
            "final": self._final,
            "candles": self._changed_candles(),
            "orders": self._orders(self._touched),
        }
        self._bids, self._asks = bids, asks
        self._trades, self._busted, self._final, self._touched = {}, [], [], {}
        told: Fields = {name: value for name, value in found.items() if value}
        if available != self._available:
            told["available"] = self._available = available
        if not (told or self._has_gap):
            return None
        self.number += 1
        if self._has_gap:
            self._has_gap, snapshot = False, self.snapshot()
            # An order that closed in the gap may be older than those of a snapshot.
            orders = {order["id"]: order for order in told.get("orders", []) + snapshot["orders"]}
            return snapshot | {"orders": list(orders.values())}
        return {"type": "change", "market": self._market, "number": self.number, **told}

    def snapshot(self) -> Fields:
        """Everything, as it was when the changes were last told."""
        peer, market = self._peer, self._market
        own = peer.orders(market, closed=True, last=CLOSED_ORDERS) + peer.orders(market)
        return {
            "type": "snapshot",
            "market": market,
            "number": self.number,
            "bids": list(self._bids.items()),
            "asks": list(self._asks.items()),
            "trades": self._told(peer.trades(market, NEWEST_TRADES)),
            "candles_of": self._candle,
            "candles": self.candles(CANDLES),
            "orders": self._orders(order.order_id for order in own),
            "available": self._available,
        }

    def candles(self, last: int) -> list[Candle]:
        return self._candles.rows[-last:]

    def _read_book_and_funds(self) -> tuple[Prices, Prices, Fields | None]:
        """Return the bids, the asks and our available funds.

        A closed market keeps its expired orders, and each read has to skip them all. So it is read
        again only after an update, or after a checkpoint, which brings a new engine.
        """
        peer, market = self._peer, self._market
        if self._idle_engine is peer.replica.market(market).engine:
            return self._bids, self._asks, self._available
        bids, asks = map(prices, peer.depth(market, LEVELS))
        funds, engine = peer.available(market), peer.replica.market(market).engine
        is_closed = 0 < engine.market.closes_ms <= peer.running.local_ms
        self._idle_engine = engine if is_closed and not (bids or asks) else None
        return bids, asks, None if funds is None else funds_fields(funds)

    def _changed_candles(self) -> list[Candle]:
        changed = self._candles.changes() or []
        if self._charted > MOST_CHARTED:
            newest = self.candles(1)
            self._chart()
            if newest and not self.candles(1):  # its further trades are not counted: remove it
                changed.append(Candle(newest[0].ms, None, None, None, None, 0.0))
        return changed

    def _touch_silent_changes(self) -> None:
        """Note the own orders that have changed without an event: by a seal, by finer units, which
        add decimals to their prices, or because backfill has found their outcome."""
        peer, market, replica = self._peer, self._market, self._peer.replica
        if self._seal != (seal := replica.sealed.number):
            self._seal, self._touched = seal, self._touched | self._not_final
        if self._units != (units := replica.market(market).revision.market):
            self._units = units
            self._touched |= dict.fromkeys(order.order_id for order in peer.orders(market))
        missed = [gap for gap in replica.past.missed if gap.market.symbol == market]
        for gap in self._missed:
            for order in () if gap in missed else gap.orders:
                self._touched[OrderId(market, peer.peer_id, order.seq, order.place)] = None
        self._missed = missed

    def _touch(self, event: Event) -> None:
        """Note which of our own orders an event concerns."""
        if isinstance(event, Trade):
            concerned = [event.taker, event.maker]
        else:
            concerned = [getattr(event, "order_id", event.command_id)]
        for order_id in concerned:
            if order_id.author == self._peer.peer_id:
                self._touched[order_id] = None

    def _told(self, trades: Iterable[Trade]) -> list[Fields]:
        return [trade_fields(trade, self._peer.peer_id) for trade in trades]

    def _orders(self, order_ids: Iterable[OrderId]) -> list[Fields]:
        """Own orders. Those that are not final are told again once they are."""
        told = []
        for order_id in order_ids:
            order = self._peer.order(order_id)
            self._not_final.pop(order_id, None)
            if order is not None:
                told.append(order_fields(self._peer, order_id, order))
                if not order.final:
                    self._not_final[order_id] = None
        return told


def _latest_pruned_trade(replica: Replica, market: str) -> datetime | None:
    """Return a time after which the replica lacks no trade of the market; None if it lacks none."""
    begin, index = replica.history_begin(replica.checkpoints), replica.market(market).index
    if not begin.number or index >= len(begin.totals) or not begin.totals[index].trades:
        return None
    if begin.extension is None:
        return time_at(begin.latest_entry_ms)
    ledger = begin.extension.ledgers[index]
    before_ledger_ms = begin.extension.origin.latest_ms if ledger.first else 0
    return time_at(max([before_ledger_ms, *[root.span.latest_ms for root in ledger.roots]]))


def prices(side: Iterable[PriceLevel]) -> Prices:
    """The quantity at each price, best first."""
    return {f"{level.price:f}": f"{level.quantity:f}" for level in side}


def differences(before: Prices, now: Prices) -> list[tuple[str, str]]:
    """The prices with another quantity than before: "0" if nothing rests there any more."""
    gone = [(price, "0") for price in before if price not in now]
    return gone + [
        (price, quantity) for price, quantity in now.items() if before.get(price) != quantity
    ]
