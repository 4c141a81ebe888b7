"""Both sides of one market's book: which prices are there, and which of them is best.

On both sides prices are ranked so that greater is better: a bid's rank is its price, an ask's is
its price negated. The matching loop therefore knows one comparison for both. The best rank is the
last of a sorted list, and a level exists exactly while an order rests at it.

`Book` is the user's view of it: Decimals, order ids, frozen at the moment it was taken.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from functools import cached_property
from html import escape
from math import inf
from operator import attrgetter
from typing import NamedTuple, TypeAlias, final

from gossipbook.book.commands import SIDES, CommandId, OrderId
from gossipbook.book.level import Key, Level, RestingOrder
from gossipbook.book.payload import BUY, SELL, expiry
from gossipbook.genesis import Market, Side
from gossipbook.genesis.notation import record_repr

DumpedOrder: TypeAlias = tuple[Key, int, int, int, int, int, int]
"""A resting order without its links: (key, price, quantity, remaining, ticket, order_type,
expires_ms)."""

_dumped = attrgetter("key", "price", "quantity", "remaining", "ticket", "order_type", "expires_ms")

Dump: TypeAlias = tuple[tuple[DumpedOrder, ...], tuple[DumpedOrder, ...]]
"""All resting orders, bids then asks, each best price first and in queue order."""


@final
class Half:
    """One side: its levels by rank, and their ranks in ascending order, the best one last."""

    def __init__(self, side: int) -> None:
        self.side = side
        self.sign = 1 if side == BUY else -1
        self.levels: dict[int, Level] = {}
        self.ranks: list[int] = []

    def level_at(self, rank: int) -> Level:
        """The level of this rank, opened if no order rests there yet."""
        level = self.levels.get(rank)
        if level is None:
            level = self.levels[rank] = Level(self.side, rank * self.sign, rank)
            insort(self.ranks, rank)
        return level

    def open_level(self, level: Level) -> None:
        """Put a level back that was closed when its last order left."""
        self.levels[level.rank] = level
        insort(self.ranks, level.rank)

    def close_level(self, level: Level) -> None:
        """Forget a level without orders."""
        del self.levels[level.rank]
        del self.ranks[bisect_left(self.ranks, level.rank)]

    def __iter__(self) -> Iterator[Level]:
        """Levels, best first."""
        levels = self.levels
        return iter([levels[rank] for rank in reversed(self.ranks)])


class PriceLevel(NamedTuple):
    """`orders` orders that rest at `price` with `quantity` between them."""

    price: Decimal
    quantity: Decimal
    orders: int

    def __repr__(self) -> str:
        return record_repr(self)


def _price_level(market: Market, price: int, lots: int, orders: int) -> PriceLevel:
    return PriceLevel(market.ticks_to_price(price), market.lots_to_quantity(lots), orders)


@final
class OrderBook:
    """All resting orders of one market, in ticks and lots."""

    def __init__(self) -> None:
        self.halves = (Half(BUY), Half(SELL))

    def depth(
        self, market: Market, side: int, levels: int, over: Sequence[RestingOrder] = ()
    ) -> list[PriceLevel]:
        """The best price levels of a side, best first, without the orders whose time is `over`."""
        half = self.halves[side]
        gone = Counter[int](), Counter[int]()  # orders and lots, by rank
        for order in over:
            if order.level.side == side:
                gone[0][order.level.rank] += 1
                gone[1][order.level.rank] += order.remaining
        best = [half.levels[rank] for rank in half.ranks[: -levels - len(gone[0]) - 1 : -1]]
        return [
            _price_level(market, level.price, level.volume - gone[1][level.rank], count)
            for level in best
            if (count := level.count - gone[0][level.rank])
        ][:levels]

    def orders(self, side: int) -> Iterator[RestingOrder]:
        """Every order of a side, best price first, then in queue order."""
        for level in self.halves[side]:
            yield from level

    def remove(self, order: RestingOrder) -> None:
        """Take an order out of its queue, and its level off the book if it was the last there."""
        level = order.level
        level.remove(order)
        if level.count == 0:
            self.halves[level.side].close_level(level)

    def restore(self, order: RestingOrder) -> None:
        """Undo `remove`, everything after it having been undone before."""
        level = order.level
        if level.count == 0:
            self.halves[level.side].open_level(level)
        level.restore(order)

    def dump(self) -> Dump:
        """All resting orders by value."""
        bids, asks = [tuple(map(_dumped, self.orders(side))) for side in (BUY, SELL)]
        return bids, asks

    def load(self, dump: Dump, times: Sequence[Iterable[int]] = ((), ())) -> None:
        """Become the book that was dumped. `times` are when its orders were signed, if known."""
        self._clear()
        for half, orders, signed in zip(self.halves, dump, map(iter, times), strict=True):
            for key, price, quantity, remaining, ticket, order_type, expires_ms in orders:
                level = half.level_at(price * half.sign)
                order = RestingOrder(
                    key, quantity, remaining, ticket, order_type, expires_ms, level, next(signed, 0)
                )
                level.append(order)

    def check(self) -> None:
        """Raise AssertionError naming the first thing that is not as it must be."""
        for half in self.halves:
            name = SIDES[half.side]
            assert half.ranks == sorted(half.levels), f"{name}: ranks and levels differ"
            for level in half:
                _check_level(level, f"{name} {level.price}")
        bid, ask = [max(half.ranks, default=-inf) for half in self.halves]
        assert bid < -ask, f"crossed: bid {bid}, ask {-ask}"

    def _clear(self) -> None:
        for half in self.halves:
            for level in half:
                for order in list(level):  # the links are cycles that only the collector would find
                    order.previous = order.next = None
                level.head = level.tail = None
            half.levels.clear()
            half.ranks.clear()


def _check_level(level: Level, where: str) -> None:
    previous, count, volume, ticket = None, 0, 0, -1
    for order in level:
        assert order.level is level, f"{where}: {order.key} thinks it rests elsewhere"
        assert order.previous is previous, f"{where}: {order.key} has the wrong order before it"
        assert order.ticket > ticket, f"{where}: {order.key} stands before its turn"
        assert 1 <= order.remaining <= order.quantity, (
            f"{where}: {order.key} has {order.remaining} of {order.quantity} lots"
        )
        previous, count, ticket = order, count + 1, order.ticket
        volume += order.remaining
    assert level.tail is previous, f"{where}: the tail is not the last order"
    assert level.count == count > 0, f"{where}: {level.count} counted, {count} there"
    assert level.volume == volume, f"{where}: volume {level.volume}, orders sum to {volume}"


@dataclass(frozen=True, slots=True, repr=False)
class BookOrder:
    """One resting order; `quantity` is what remains of it.

    `expires` is when it ends, None if it does not by itself. It may be over: an order leaves the
    book with the next command of the market.
    """

    order_id: OrderId
    side: Side
    price: Decimal
    quantity: Decimal
    expires: datetime | None = None

    def __repr__(self) -> str:
        return record_repr(self)


SHOWN_LEVELS = 10
"""Price levels of each side that a notebook shows."""


@final
class Book:
    """One market's book as it was when this was taken; it never changes.

    - `bids`, `asks`: tuples of `PriceLevel`, best first.
    - `orders`: every resting order in queue order: bids, best price first, then asks; within a
      price, first come first.
    - `root`: the 32-byte Merkle root that other peers' books are compared with.

    Books are equal if all of this is. A book can be pickled and copied.
    """

    def __init__(self, market: Market, dump: Dump, root: Callable[[], bytes]) -> None:
        self._market = market
        self._dump = dump
        self._root = root

    @property
    def market(self) -> str:
        """The market's symbol."""
        return self._market.symbol

    @cached_property
    def bids(self) -> tuple[PriceLevel, ...]:
        return self._levels(BUY)

    @cached_property
    def asks(self) -> tuple[PriceLevel, ...]:
        return self._levels(SELL)

    @property
    def best_bid(self) -> PriceLevel | None:
        return self.bids[0] if self.bids else None

    @property
    def best_ask(self) -> PriceLevel | None:
        return self.asks[0] if self.asks else None

    def depth(self, n: int) -> tuple[tuple[PriceLevel, ...], tuple[PriceLevel, ...]]:
        """The best `n` bids and the best `n` asks."""
        return self.bids[:n], self.asks[:n]

    @cached_property
    def orders(self) -> tuple[BookOrder, ...]:
        market = self._market
        return tuple(
            [
                BookOrder(
                    CommandId(market.symbol, *key),
                    SIDES[side],
                    market.ticks_to_price(price),
                    market.lots_to_quantity(remaining),
                    expiry(expires_ms),
                )
                for side in (BUY, SELL)
                for key, price, _, remaining, _, _, expires_ms in self._dump[side]
            ]
        )

    @cached_property
    def root(self) -> bytes:
        return self._root()

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Book):
            return NotImplemented
        mine, theirs = (self._market, self._dump), (other._market, other._dump)
        return self is other or (mine == theirs and self.root == other.root)

    def __hash__(self) -> int:
        return hash(self.root)

    def __getstate__(self) -> dict[str, object]:
        """For pickle and copy: the root, and not the function that works it out."""
        return {"_market": self._market, "_dump": self._dump, "root": self.root}

    def __repr__(self) -> str:
        return (
            f"<Book {self.market}: {len(self._dump[BUY])} bids, {len(self._dump[SELL])} asks, "
            f"best {self.best_bid} / {self.best_ask}>"
        )

    def _repr_html_(self) -> str:
        """The ladder that a notebook shows: asks above, bids below, a bar for each quantity."""
        bids, asks = self.depth(SHOWN_LEVELS)
        largest = max([float(level.quantity) for level in bids + asks], default=1)
        rows = []
        for colour, side in (("220, 60, 60", asks[::-1]), ("40, 160, 90", bids)):
            for level in side:
                width = f"{100 * float(level.quantity) / largest:.0f}%"
                bar = f"linear-gradient(90deg, rgba({colour}, 0.3) {width}, transparent {width})"
                rows.append(
                    f'<tr><td>{level.price:f}</td><td style="background: {bar}; min-width: 12em">'
                    f"{level.quantity:f}</td><td>{level.orders}</td></tr>"
                )
        heads = "<tr><th>price</th><th>quantity</th><th>orders</th></tr>"
        return f"<table><caption>{escape(self.market)}</caption>{heads}{''.join(rows)}</table>"

    def _levels(self, side: int) -> tuple[PriceLevel, ...]:
        market = self._market
        totals: dict[int, list[int]] = {}  # in the dump's order: best price first
        for _, price, _, remaining, *_ in self._dump[side]:
            total = totals.setdefault(price, [0, 0])
            total[0] += remaining
            total[1] += 1
        return tuple(
            [_price_level(market, price, lots, count) for price, (lots, count) in totals.items()]
        )
