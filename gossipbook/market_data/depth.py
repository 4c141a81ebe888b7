"""Market depth: the quantity bid and offered at each price, as a snapshot and numbered changes."""

from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from functools import reduce
from heapq import heappop, heappush
from typing import NamedTuple, TypeAlias

from gossipbook.book.events import Accepted, Cancelled, Carried, Event, Replaced, Trade
from gossipbook.genesis import Side
from gossipbook.genesis.notation import record_repr
from gossipbook.market_data.aggregate import Aggregate
from gossipbook.market_data.exact import ZERO, add, subtract


class DepthChange(NamedTuple):
    """The new quantity at each changed price; zero if the level is now empty.

    ``number`` is a sequence number. To mirror the book, keep a dict per side, update it with each
    change, and drop the zeros. If a number is skipped, take a new ``snapshot``. Keep the prices as
    Decimals: after a change to finer units, 10.00 may arrive as 10.000.
    """

    number: int
    bids: dict[Decimal, Decimal]
    asks: dict[Decimal, Decimal]

    def __repr__(self) -> str:
        return record_repr(self)


Place: TypeAlias = tuple[Side, Decimal]
Operation: TypeAlias = Callable[[Decimal, Decimal], Decimal]
"""Addition or subtraction of a quantity."""


class Depth(Aggregate[DepthChange]):
    """The resting quantity at every price of one market, excluding expired orders. The first
    ``DepthChange`` contains all price levels; later ones only those that changed.
    """

    _is_for_one_market = True

    def __init__(self) -> None:
        self._number = 0
        self._now: datetime | None = None
        self._sums: dict[Place, dict[datetime | None, Decimal]] = {}  # by level and expiry
        self._ends: list[tuple[datetime, Place]] = []  # a heap of upcoming expiries
        self._told: dict[Place, Decimal] = {}  # last reported quantities of changed levels

    def add(self, event: Event) -> None:
        self._count(event, add, subtract)

    def take_back(self, event: Event) -> None:
        self._count(event, subtract, add)

    @property
    def changes_at(self) -> datetime | None:
        return self._ends[0][0] if self._ends else None

    def set_time(self, now: datetime) -> None:
        while self._ends and self._ends[0][0] <= now:
            self._remember(heappop(self._ends)[1])
        self._now = now

    def changes(self) -> DepthChange | None:
        reported, self._told = self._told, {}
        changed = [place for place, quantity in reported.items() if self._at(place) != quantity]
        for place in reported:
            sums = {end: lots for end, lots in self._sums.pop(place, {}).items() if lots}
            if sums:
                self._sums[place] = sums
        if not changed:
            return None
        self._number += 1
        return self._change(changed)

    def snapshot(self) -> DepthChange:
        """Return all price levels, with the number of the latest change."""
        return self._change([place for place in self._sums if self._at(place)])

    def _change(self, places: list[Place]) -> DepthChange:
        bids = {price: self._at(("buy", price)) for side, price in places if side == "buy"}
        asks = {price: self._at(("sell", price)) for side, price in places if side == "sell"}
        return DepthChange(self._number, bids, asks)

    def _remember(self, place: Place) -> None:
        """Save the last reported quantity of a price level that is about to change."""
        if place not in self._told:
            self._told[place] = self._at(place)

    def _at(self, place: Place) -> Decimal:
        """Return the unexpired quantity at a price level."""
        now, sums = self._now, self._sums.get(place, {})
        rest = [lots for end, lots in sums.items() if end is None or now is None or end > now]
        return reduce(add, rest, ZERO)

    def _count(self, event: Event, put: Operation, take: Operation) -> None:
        """Apply ``put`` to the quantities that an event adds to the book, and ``take`` to those
        that it removes."""
        match event:
            case (
                Accepted(side=side, price=price, quantity=quantity, expires=end)
                | Carried(side=side, price=price, quantity=quantity, expires=end)
            ):
                self._change_at(side, price, end, put, quantity)
            case Trade():
                for fill in event._fills():
                    self._change_at(fill.side, fill.limit, fill.expires, take, fill.quantity)
            case Cancelled(side=side, price=price, quantity=quantity, expires=end):
                self._change_at(side, price, end, take, quantity)
            case Replaced(side=side):
                before = event.previous_price, event.previous_expires
                self._change_at(side, *before, take, event.previous)
                self._change_at(side, event.price, event.expires, put, event.quantity)

    def _change_at(
        self,
        side: Side,
        price: Decimal | None,
        end: datetime | None,
        change: Operation,
        quantity: Decimal,
    ) -> None:
        if price is None:
            return  # market orders never rest
        place = side, price
        self._remember(place)
        sums = self._sums.setdefault(place, {})
        if end is not None and end not in sums and (self._now is None or end > self._now):
            heappush(self._ends, (end, place))
        sums[end] = change(sums.get(end, ZERO), quantity)
