"""The transfer of a book from one matching engine to the next, at a checkpoint.

The next engine reuses the live book, because building and hashing 100,000 orders again would block
the peer for seconds. One pass over the book encodes its orders for the checkpoint. The same pass
verifies every field that is not encoded (links, counts, volumes, ranks). A verified book therefore
equals the book that other peers decode from the checkpoint. If an encoded field is corrupt, the
checkpoint's hash changes, and the witnesses' votes expose the difference.

Most of that pass runs incrementally, shortly before the checkpoint (`EncodedLevels`). Encodings are
not cached across checkpoints, so each checkpoint reads every order again.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias, final

from gossipbook.book.holdings import Holdings
from gossipbook.book.labels import NO_LABELS, Labels
from gossipbook.book.level import Key, Level, RestingOrder
from gossipbook.book.order_book import Half, OrderBook
from gossipbook.book.order_types import RESTING_TYPES
from gossipbook.book.outcomes import NO_TOTALS, Totals
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.book.ranks import SPAN
from gossipbook.book.slot_totals import NO_SLOTS, SlotTotals
from gossipbook.book.snapshot import (
    EMPTY_SNAPSHOT,
    LOW_BITS,
    ORDER_RECORD,
    decode_market,
    encode_labels,
    encode_sides,
    unpack_order,
)

States: TypeAlias = dict[Key, RestingOrder | int]
"""The state of each order, by key: a `RestingOrder`, or an integer for a closed order. The integer
is 2 x its filled lots, plus 1 if it was cancelled.
"""

SHORTEST_ENCODED_AHEAD: Final = 16
"""The fewest orders that a price level must have to be encoded ahead of a checkpoint. Caching
smaller levels is not worth the overhead.
"""

_TYPE_NUMBERS: Final = {order_type: number for number, order_type in enumerate(RESTING_TYPES)}


class InitialOrder(NamedTuple):
    """A resting order as recorded in a checkpoint."""

    placement: Placement
    remaining: int
    signed_ms: int


@final
class InitialOrders:
    """The sequence of orders that were resting at a checkpoint: bids, then asks, in queue order. An
    order is decoded only when it is read.
    """

    def __init__(self, keys: list[Key], bids: bytes, asks: bytes, *, has_expiries: bool) -> None:
        self.keys: Final = keys
        self.sides: Final = bids, asks
        self.has_expiries: Final = has_expiries

    def __getitem__(self, position: int) -> InitialOrder:
        side, offset = BUY, position * ORDER_RECORD.size
        if offset >= len(self.sides[BUY]):
            side, offset = SELL, offset - len(self.sides[BUY])
        order, signed_ms = unpack_order(ORDER_RECORD.unpack_from(self.sides[side], offset))
        _, price, quantity, remaining, _, order_type, expires_ms = order
        placement = Placement(0, side, price, quantity, order_type, expires_ms)
        return InitialOrder(placement, remaining, signed_ms)

    @cached_property
    def positions(self) -> dict[Key, int]:
        """The index of each order in this sequence, by order key."""
        return dict(zip(self.keys, range(len(self.keys)), strict=True))

    def expires_ms(self, key: Key) -> int:
        """Return the expiry that an order had at the checkpoint. Returns 0 if the order had no
        expiry or was not in the book.
        """
        position = self.positions.get(key) if self.has_expiries else None
        return 0 if position is None else self[position].placement.expires_ms


NO_ORDERS: Final = InitialOrders([], b"", b"", has_expiries=False)


class CarryOver(NamedTuple):
    """The initial state of a matching engine. ``states`` maps keys to the orders of ``book``, and
    ``expiries`` lists (expiry, key) for the orders that expire.
    """

    totals: Totals
    next_ticket: int
    book: OrderBook
    states: States
    expiries: list[tuple[int, Key]]
    orders: InitialOrders
    holdings: Holdings = EMPTY_SNAPSHOT.holdings
    labels: Labels = NO_LABELS
    slots: SlotTotals = NO_SLOTS

    @staticmethod
    def of(
        book: OrderBook, totals: Totals, next_ticket: int, ahead: EncodedLevels | None = None
    ) -> CarryOver:
        """Build the next engine's initial state from a live book, without modifying the book.
        Raises an exception if the book is corrupt.
        """
        states: States = {}
        keys: list[Key] = []
        expiries: list[tuple[int, Key]] = []
        sides = []
        for half in book.halves:
            assert len(half.ranks) == len(half.levels), "corrupt book: rank count != level count"
            encoded = _Encoded(bytearray(), states, keys, expiries)
            _encode_levels(half, half.ranks, ahead.levels if ahead else {}, encoded)
            sides.append(bytes(encoded.records))
        orders = InitialOrders(keys, *sides, has_expiries=bool(expiries))
        return CarryOver(totals, next_ticket, book, states, expiries, orders)

    @staticmethod
    def decode(data: bytes, *, is_family: bool = False) -> CarryOver:
        """Build the initial state from a market's section of a checkpoint. Raises EncodingError."""
        book = OrderBook(is_family=is_family)
        if not data:
            return CarryOver.of(book, NO_TOTALS, 0)
        market = decode_market(data)
        book.load(market.dump, market.times, market.labels)
        carry_over = CarryOver.of(book, market.totals, market.next_ticket)
        return carry_over._replace(
            holdings=market.holdings, labels=market.labels, slots=market.slots
        )

    def encode(self) -> bytes:
        """Return the market's section of a checkpoint."""
        labels = encode_labels(self.orders.keys, self.labels)
        return encode_sides(
            self.totals, self.next_ticket, *self.orders.sides, self.holdings, labels, self.slots
        )


@final
class EncodedLevels:
    """A cache of price levels that were encoded and verified incrementally before a checkpoint.

    A level is discarded when the engine's undo journal shows a change, or is rolled back.
    """

    def __init__(self, book: OrderBook, journal: list[RestingOrder]) -> None:
        self._book = book
        self._journal = journal
        self._checked = len(journal)  # `levels` reflects the journal up to here
        self._waiting = [
            level
            for half in book.halves
            for level in half.levels.values()
            if level.count >= SHORTEST_ENCODED_AHEAD
        ]
        self.levels: dict[Level, _Encoded] = {}

    def encode(self, order_count: int) -> int:
        """Encode more price levels, and return the number of orders in them.

        Encoding stops once `order_count` orders are encoded or no level is left. Raises an
        exception if a level is corrupt.
        """
        self.discard_changed()
        count = 0
        while self._waiting and count < order_count:
            level = self._waiting.pop()
            half = self._book.halves[level.side]
            if half.levels.get(level.rank) is level:
                encoded = self.levels[level] = _Encoded(bytearray(), {}, [], [])
                _encode_levels(half, [level.rank], {}, encoded)
                count += level.count
        return count

    def discard_changed(self) -> None:
        """Discard the cached encodings of the price levels that commands have changed."""
        self._discard_from(self._checked)
        self._checked = len(self._journal)

    def roll_back(self, start: int) -> None:
        """Prepare for the removal of the journal from `start` on."""
        if start < self._checked:
            self._discard_from(start)
            self._checked = start

    def _discard_from(self, start: int) -> None:
        for level in self.levels.keys() & map(attrgetter("level"), self._journal[start:]):
            del self.levels[level]


class _Encoded(NamedTuple):
    """The result of encoding price levels: the order records for a checkpoint, and the lookup
    tables for the next engine.
    """

    records: bytearray
    states: States
    keys: list[Key]
    expiries: list[tuple[int, Key]]


def _encode_levels(
    half: Half, ranks: Sequence[int], ahead: Mapping[Level, _Encoded], output: _Encoded
) -> None:
    """Verify and encode the price levels at ``ranks``, and append the result to ``output``.

    ``ranks`` are in ascending order. This loop is most of a checkpoint's
    cost, so it visits each order once and calls only builtins.
    """
    side, sign, levels = half.side, half.sign, half.levels
    records, states, keys, expiries = output
    pack, numbers = ORDER_RECORD.pack, _TYPE_NUMBERS
    better_rank = None
    for rank in reversed(ranks):
        level = levels[rank]
        price, order, previous, count, volume = level.price, level.head, None, 0, 0
        is_at_price = (rank - price * sign) % SPAN == 0
        assert level.side == side and level.rank == rank and is_at_price, "corrupt book: level rank"
        assert better_rank is None or rank < better_rank, "corrupt book: ranks are not sorted"
        better_rank = rank
        if level in ahead:
            encoded = ahead[level]
            records += encoded.records
            states |= encoded.states
            keys += encoded.keys
            expiries += encoded.expiries
            continue
        while order is not None:
            assert order.previous is previous and order.level is level, "corrupt book: queue links"
            author, seq, index = key = order.key
            remaining, expires_ms = order.remaining, order.expires_ms
            filled = order.quantity - remaining
            records += pack(
                author,
                seq,
                index,
                price,
                filled >> 64,
                filled & LOW_BITS,
                remaining,
                order.ticket,
                numbers[order.order_type],
                expires_ms,
                order.signed_ms,
            )
            states[key] = order
            keys.append(key)
            if expires_ms:
                expiries.append((expires_ms, key))
            count += 1
            volume += remaining
            previous, order = order, order.next
        assert level.tail is previous is not None, "corrupt book: empty level or wrong tail pointer"
        assert level.count == count and level.volume == volume, (
            "corrupt book: a level's count or volume does not match its orders"
        )
