"""The queue of orders that rest at one price.

Orders leave the queue from anywhere in constant time. A removed order keeps its neighbours and its
remaining quantity, so undoing the removal is relinking, provided that everything after it has been
undone before.

    head -> [a] <-> [b] <-> [c] <- tail        remove b:   [a] <-> [c],  b still points at a and c
                                               restore b:  a.next = c.previous = b

The matching loop takes filled orders off the head itself, a whole level at a time; what it leaves
behind is what `remove` would have left.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TypeAlias, final

from gossipbook.identity import PeerId

Key: TypeAlias = tuple[PeerId, int, int]
"""Which order: (author, seq, index) of the command that placed it."""


@final
@dataclass(slots=True, eq=False, repr=False)
class RestingOrder:
    """One order's stay in one queue; a new price or place is a new stay, under the same key.

    `quantity` is the total asked for, so `quantity - remaining` lots are filled. `ticket` is the
    number that the market drew when the order joined the queue. `expires_ms` is when it ends, in
    milliseconds since 1970; 0 means never. `signed_ms` is when its author placed it.
    """

    key: Key
    quantity: int
    remaining: int
    ticket: int
    order_type: int
    expires_ms: int
    level: Level
    signed_ms: int = 0
    previous: RestingOrder | None = None
    next: RestingOrder | None = None

    @property
    def price(self) -> int:
        return self.level.price


@final
@dataclass(slots=True, eq=False, repr=False)
class Level:
    """First in, first out. `count` orders with `volume` lots remaining between them.

    `rank` is the price, negated for asks: on both sides the greater rank is the better price.
    """

    side: int
    price: int
    rank: int
    count: int = 0
    volume: int = 0
    head: RestingOrder | None = None
    tail: RestingOrder | None = None

    def __iter__(self) -> Iterator[RestingOrder]:
        order = self.head
        while order is not None:
            yield order
            order = order.next

    def append(self, order: RestingOrder) -> None:
        """Queue an order behind all others."""
        tail = order.previous = self.tail
        if tail is None:
            self.head = order
        else:
            tail.next = order
        self.tail = order
        self.count += 1
        self.volume += order.remaining

    def remove(self, order: RestingOrder) -> None:
        """Take an order out, wherever it stands; it remembers its neighbours."""
        previous, following = order.previous, order.next
        if previous is None:
            self.head = following
        else:
            previous.next = following
        if following is None:
            self.tail = previous
        else:
            following.previous = previous
        self.count -= 1
        self.volume -= order.remaining

    def restore(self, order: RestingOrder) -> None:
        """Put an order back between the neighbours that it remembers."""
        previous, following = order.previous, order.next
        if previous is None:
            self.head = order
        else:
            previous.next = order
        if following is None:
            self.tail = order
        else:
            following.previous = order
        self.count += 1
        self.volume += order.remaining

    def resize(self, order: RestingOrder, change: int) -> None:
        """Let an order have more or less remaining; it keeps its place."""
        order.remaining += change
        self.volume += change
