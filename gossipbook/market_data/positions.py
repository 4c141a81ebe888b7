"""Positions: the quantity that each author holds, and the author's average buy and sell prices."""

from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

from gossipbook.book.events import Event, Fill, Trade
from gossipbook.errors import PositionUnknown
from gossipbook.genesis import Market
from gossipbook.genesis.notation import record_repr
from gossipbook.identity import PeerId
from gossipbook.market_data.aggregate import Aggregate
from gossipbook.market_data.exact import ZERO, add, average, multiply, subtract
from gossipbook.replica.trade_sums import Forgotten


class Position(NamedTuple):
    """The totals of one author's trades in one market; in a bill, those of one member's.

    ``spent`` and ``received`` are prices times quantities. All amounts are exact, whatever the
    caller's decimal context. An average price is exact if it has at most 40 digits, and otherwise
    rounded to 28 significant digits.
    """

    bought: Decimal = ZERO
    sold: Decimal = ZERO
    spent: Decimal = ZERO
    received: Decimal = ZERO

    def __str__(self) -> str:
        traded = f"bought {self.bought:f}, sold {self.sold:f}"
        return f"quantity {self.quantity:f}, cash {self.cash:f} ({traded})"

    def __repr__(self) -> str:
        return record_repr(self)

    @property
    def quantity(self) -> Decimal:
        """The net quantity held; negative for a short position."""
        return subtract(self.bought, self.sold)

    @property
    def cash(self) -> Decimal:
        """The net cash flow: ``received`` minus ``spent``."""
        return subtract(self.received, self.spent)

    @property
    def average_buy_price(self) -> Decimal | None:
        """``spent`` divided by ``bought``; None if nothing was bought."""
        return average(self.spent, self.bought) if self.bought else None

    @property
    def average_sell_price(self) -> Decimal | None:
        """``received`` divided by ``sold``; None if nothing was sold."""
        return average(self.received, self.sold) if self.sold else None

    def profit(self, price: Decimal) -> Decimal:
        """Return the profit or loss so far, with the quantity held valued at ``price``."""
        return add(self.cash, multiply(self.quantity, price))


def position_of(market: Market, totals: tuple[int, int, int, int]) -> Position:
    """Convert integer trade totals to a position. ``totals`` is (bought, sold, spent, received):
    the first two in lots, the last two in ticks times lots.
    """
    bought, sold, spent, received = map(Decimal, totals)
    lot_size = market.lot_size
    amount = multiply(market.tick_size, lot_size)  # one lot at a price of one tick
    return Position(
        multiply(bought, lot_size),
        multiply(sold, lot_size),
        multiply(spent, amount),
        multiply(received, amount),
    )


def position_of_fill(fill: Fill) -> Position:
    amount = multiply(fill.quantity, fill.price)
    if fill.side == "buy":
        return Position(bought=fill.quantity, spent=amount)
    return Position(sold=fill.quantity, received=amount)


class Positions(Aggregate[dict[PeerId, Position]]):
    """The positions of all authors in one market, as ``positions[author]``, including trades that
    the peer has pruned.

    ``changes`` returns a dict of the positions that have changed. A peer that starts from a
    checkpoint may need some seconds to obtain the totals of earlier trades. Until then no changes
    are reported, and reading a position raises PositionUnknown.
    """

    _is_for_one_market = True

    def __init__(self) -> None:
        self._positions: dict[PeerId, Position] = {}
        self._told: dict[PeerId, Position] = {}  # last reported positions of changed authors
        self._is_whole = True

    def __getitem__(self, author: PeerId) -> Position:
        self._require_all()
        return self._positions.get(author, Position())

    def items(self) -> list[tuple[PeerId, Position]]:
        """Return (author, position) for each author that has ever traded."""
        self._require_all()
        return list(self._positions.items())

    def _require_all(self) -> None:
        if not self._is_whole:
            raise PositionUnknown(
                "positions are unknown: the peer does not have the totals of pruned trades yet; "
                "feed the peer's next updates, or await peer.wait_until_caught_up() first"
            )

    def add_forgotten(self, forgotten: Forgotten) -> None:
        self._is_whole = forgotten.is_whole
        for author, totals in forgotten.sums.items():
            self._change(author, position_of(forgotten.market, totals), add)

    def add(self, event: Event) -> None:
        self._count(event, add)

    def take_back(self, event: Event) -> None:
        self._count(event, subtract)

    def changes(self) -> dict[PeerId, Position] | None:
        if not self._is_whole:
            return None
        reported, self._told = self._told, {}
        changed = [author for author, position in reported.items() if self[author] != position]
        return {author: self[author] for author in changed} or None

    def _count(self, event: Event, count: Callable[[Decimal, Decimal], Decimal]) -> None:
        if not isinstance(event, Trade):
            return
        for fill in event._fills():
            self._change(fill.order_id.author, position_of_fill(fill), count)

    def _change(
        self, author: PeerId, traded: Position, count: Callable[[Decimal, Decimal], Decimal]
    ) -> None:
        before = self._positions.get(author, Position())
        self._positions[author] = Position(*map(count, before, traded))
        self._told.setdefault(author, before)
