"""A market's history: the commands before its live engine, read as one with that engine's.

The live market (``market.py``) holds only the commands since its engine began. A read that may
reach further back goes through the history, which knows the live market. The reverse is not true::

    MarketHistory     earlier commands | live market: resting orders, then new commands
                                       ^ live.begin

How the earlier commands are kept, and what is final, depends on the kind of history.
``finality/replica/checkpointed_history.py`` is the kind that seals and prunes, and
``packed/history.py`` the kind that keeps everything.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from gossipbook.book.accounts import AuthorTotals
from gossipbook.book.events import Cancelled, OrderStatus
from gossipbook.book.final_orders import FinalOrders
from gossipbook.book.level import Key
from gossipbook.book.order_book import Book
from gossipbook.genesis import Funds
from gossipbook.identity import PeerId
from gossipbook.replica.market import MarketReplica, Update
from gossipbook.replica.retained import RetainedHistory


class MarketHistory(ABC):
    """The reads of one market or family that every kind of history answers. A ``suffix`` selects
    one market of a family, unless it is empty.
    """

    def __init__(self, live: MarketReplica) -> None:
        self.live: Final = live

    # ---------------------------------------------------------------- commands and events

    @property
    @abstractmethod
    def retained(self) -> RetainedHistory:
        """The market's retained commands, trades, fills and closed orders."""

    @abstractmethod
    def as_update(self, suffix: bytes = b"") -> Update:
        """Return the market's retained history as one update. Its first events are the orders that
        were resting when that history begins.
        """

    @abstractmethod
    def update_since(self, final_position: int) -> Update:
        """Return the events after the cursor ``final_position``. Raises HistoryForgotten."""

    @abstractmethod
    def totals_of(self, author: PeerId, *, final: bool) -> AuthorTotals:
        """Return an author's (bought, sold, spent, received) since the latest checkpoint, in lots
        and ticks x lots. With ``final``, count only final trades.
        """

    # ---------------------------------------------------------------- orders

    def open_orders(
        self, author: PeerId, suffix: bytes = b"", last: int | None = None
    ) -> list[OrderStatus]:
        """Return an author's open orders by symbol, bids before asks, best prices first; or the
        newest ``last`` of them, in any order.
        """
        keys = self.open_keys(author, suffix)
        if last is not None:
            keys = self.live.engine.newest_of(keys, last)
        orders = [*filter(None, map(self.status_of, keys))]
        if self.live.revision.market.family:
            orders.sort(key=attrgetter("order_id.market"))
        return orders

    def open_keys(self, author: PeerId, suffix: bytes = b"", local_ms: int = 0) -> list[Key]:
        """Return the keys of the ``open_orders``, which costs a small part of their statuses. With
        ``local_ms``, also leave out those whose expiry a deferred replay has yet to report.
        """
        live, engine = self.live, self.live.engine
        keys = engine.open_keys(author, max(live.now_ms, local_ms), suffix)
        if engine.is_timed:
            return [key for key in keys if not engine.finally_expired(key, live.final_ms)]
        return keys

    def status_of(self, key: Key) -> OrderStatus | None:
        """Return an order's status; None if the order is unknown or pruned."""
        live = self.live
        status = live.engine.order(key, live.now_ms, live.final_ms)
        return status or self.retained.closed_status(key)

    def closed_by(self, author: PeerId, last: int | None, suffix: bytes = b"") -> list[OrderStatus]:
        """Return an author's retained closed or rejected orders. With ``last``, the result includes
        the newest ``last`` of them, and may omit older ones.
        """
        live = self.live
        return self.retained.closed_by(
            author, last, now_ms=live.now_ms, final_ms=live.final_ms, suffix=suffix
        )

    def available(self, author: PeerId, *, final: bool, suffix: bytes = b"") -> Funds | None:
        """Return what an author can still sell and spend; with ``final``, as of the latest seal.
        The accounts of a slot must still be kept.
        """
        live = self.live
        if final and live.revision.market.funds:
            return self._final_funds(author, suffix)
        return live.engine.available(author, live.now_ms, suffix)

    def _expiries_in(self, suffix: bytes, expiries: Sequence[Cancelled]) -> Sequence[Cancelled]:
        if not suffix:
            return expiries
        symbol = self.live.revision.market._symbol_with(suffix)
        return [expiry for expiry in expiries if expiry.order_id.market == symbol]

    # ---------------------------------------------------------------- as of the latest seal

    @abstractmethod
    def final_book(self, suffix: bytes = b"") -> Book:
        """Return the book as of the latest seal."""

    @abstractmethod
    def final_status_of(self, key: Key) -> OrderStatus | None:
        """Return an order's status as of the latest seal."""

    @abstractmethod
    def final_open_orders(self, author: PeerId) -> FinalOrders:
        """Return an author's open orders as of the latest seal, without a rollback."""

    @abstractmethod
    def _final_funds(self, author: PeerId, suffix: bytes) -> Funds | None:
        """Return an author's available funds as of the latest seal, in a market with funds."""
