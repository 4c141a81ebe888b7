"""The base class for market data that is updated incrementally and supports rollback."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime

from gossipbook.book.events import Event
from gossipbook.book.reports import BareTrade
from gossipbook.errors import UsageError
from gossipbook.market_data.exact import exact_sums
from gossipbook.replica.market import Update, unbuilt_events
from gossipbook.replica.trade_sums import Forgotten


class Aggregate[Change](ABC):
    """A value derived from the events of one market, independently of their order.

    A subclass implements ``add``, ``take_back`` and ``changes``. An event is rolled back only after
    it was added, but not necessarily in reverse order, since a late order rewrites history. A
    subclass should therefore keep sums, or the data needed to recompute its value.

    To keep sums of Decimals exact, ``feed`` runs ``add`` and ``take_back`` with a precision of at
    least 100 digits, regardless of the decimal context. Do divisions outside these two methods, for
    example in ``changes``.
    """

    _is_for_one_market = False
    """Whether the events of a whole family would give a wrong result."""

    @abstractmethod
    def add(self, event: Event) -> None:
        """Add an event."""

    @abstractmethod
    def take_back(self, event: Event) -> None:
        """Roll back a previously added event, which a replay has invalidated."""

    @abstractmethod
    def changes(self) -> Change | None:
        """Return the changes since the last call, or None."""

    @property
    def changes_at(self) -> datetime | None:
        """The next time at which an order expiry changes the aggregate without any event; None if
        there is no such time. A subscription calls ``set_time`` and ``changes`` at that time.
        """
        return None

    def set_time(self, now: datetime) -> None:  # most aggregates ignore it
        """Set the current time, according to the peer's clock."""

    def add_forgotten(self, forgotten: Forgotten) -> None:  # most aggregates ignore it
        """Add the per-author totals of the trades that the peer has pruned."""

    def _finalize(self, events: Iterable[Event]) -> None:  # only their order can matter
        """Note that these events, which were added before, have become final in this order."""

    @property
    def _takes_bare_trades(self) -> bool:
        """Whether ``_add_bare_trades`` may take the place of a history's packed events."""
        return False

    def _add_bare_trades(self, trades: list[BareTrade]) -> None:
        raise NotImplementedError

    def feed(self, update: Update) -> Change | None:
        """Apply an update of the market: its rollbacks, its events, and the order in which seals
        have put the tentative ones. Return the changes, or None.
        """
        if self._is_for_one_market and update.market.endswith("*"):
            self._refuse_family(update)
        if self._takes_bare_trades and (unbuilt := unbuilt_events(update)) is not None:
            self._add_bare_trades(unbuilt.bare_trades())
            update = replace(update, events=unbuilt.later)
        with exact_sums():
            for event in update.undone:
                self.take_back(event)
            if update.forgotten is not None:
                self.add_forgotten(update.forgotten)
            for event in update.events:
                self.add(event)
        self._finalize(update.final)
        return self.changes()

    def _refuse_family(self, update: Update) -> None:
        """Raise UsageError unless this is a fixed market, whose symbol may end in a star too."""
        symbols = {event.command_id.market for event in update.events} - {update.market}
        if symbols:
            raise UsageError(
                f"{type(self).__name__} cannot mix the markets of the family {update.market}; feed "
                f"it the updates of one, such as {min(symbols)}"
            )
