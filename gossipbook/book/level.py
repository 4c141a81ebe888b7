"""A price level: the FIFO queue of orders that rest at one price, as a doubly linked list.

Removal takes constant time at any position. A removed order keeps its links and its remaining
quantity, so a removal is undone by relinking, provided that all later changes have been undone.

    head -> [a] <-> [b] <-> [c] <- tail        remove b:   [a] <-> [c],  b still points at a and c
                                               restore b:  a.next = c.previous = b

The matching loop unlinks filled orders from the head inline, with the same result as `remove`.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TypeAlias, final

from gossipbook.identity import PeerId

Key: TypeAlias = tuple[PeerId, int, int]
"""An order's key: (author, seq, index) of the command that placed it."""


@final
@dataclass(slots=True, eq=False, repr=False)
class RestingOrder:
    """An order in a queue. Requeueing an order creates a new object with the same key.

    `quantity` is the total ordered, so `quantity - remaining` lots are filled. `ticket` is the
    market-wide sequence number assigned when the order joined the queue. `expires_ms` is its expiry
    in milliseconds since 1970, or 0 for none. `signed_ms` is when its author placed it.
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
    """The FIFO queue at one price: `count` orders with `volume` lots remaining in total.

    A greater `rank` is a better price, on both sides (`ranks.py`).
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
        """Add an order to the back of the queue."""
        tail = order.previous = self.tail
        if tail is None:
            self.head = order
        else:
            tail.next = order
        self.tail = order
        self.count += 1
        self.volume += order.remaining

    def remove(self, order: RestingOrder) -> None:
        """Unlink an order. The order keeps its own links, for `restore`."""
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
        """Relink a removed order between its former neighbours."""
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
        """Change an order's remaining lots without moving it in the queue."""
        order.remaining += change
        self.volume += change


def book_sort_key(order: RestingOrder) -> tuple[int, int, int]:
    """Return a key that sorts orders as a book lists them: bids first, then by price and time."""
    return order.level.side, -order.level.rank, order.ticket
