"""The snapshot of one market in a checkpoint: its totals and its resting orders.

An engine restored from a snapshot behaves like the original, except that closed orders are not
included and are therefore unknown to it.

    [totals, next ticket, bids, asks]     best price first, in queue order, 99 bytes per order

A ticket is the sequence number that gives an order its time priority.

In a market with funds, a fifth field has the ``holdings`` once there are any. If an order has a
label, or a slot has accounts, a last field is ``[the orders' labels, slot totals]``.
"""

from collections.abc import Iterable
from struct import Struct
from typing import NamedTuple

from gossipbook.book.digest import TOTALS_BYTES, decode_totals, encode_totals
from gossipbook.book.holdings import Holdings, pack_holdings, unpack_holdings
from gossipbook.book.labels import NO_LABELS, Labels, pack_labels, unpack_labels
from gossipbook.book.level import Key
from gossipbook.book.order_book import Dump, DumpedOrder, keys_in
from gossipbook.book.order_types import RESTING_TYPES
from gossipbook.book.outcomes import NO_TOTALS, Totals
from gossipbook.book.slot_totals import NO_SLOTS, SlotTotals, decode_slots, encode_slots
from gossipbook.errors import EncodingError
from gossipbook.identity import PeerId
from gossipbook.util.encoding import Encodable, decode, encode

ORDER_RECORD = Struct(">32sQHQQQQQBQQ")
LOW_BITS = (1 << 64) - 1


class MarketSnapshot(NamedTuple):
    """A decoded market snapshot: cumulative totals and resting orders. ``times`` has the signing
    time of each order in ``dump``, in milliseconds since 1970.
    """

    totals: Totals
    next_ticket: int
    dump: Dump
    times: tuple[tuple[int, ...], tuple[int, ...]]
    holdings: Holdings
    labels: Labels = NO_LABELS
    slots: SlotTotals = NO_SLOTS

    def encode(self) -> bytes:
        """Return the canonical encoding: equal markets give equal bytes."""
        bids, asks = [
            b"".join(map(_pack, *side)) for side in zip(self.dump, self.times, strict=True)
        ]
        labels = encode_labels(keys_in(self.dump), self.labels)
        return encode_sides(
            self.totals, self.next_ticket, bids, asks, self.holdings, labels, self.slots
        )


EMPTY_SNAPSHOT = MarketSnapshot(NO_TOTALS, 0, ((), ()), ((), ()), {})


def encode_sides(
    totals: Totals,
    next_ticket: int,
    bids: bytes,
    asks: bytes,
    holdings: Holdings,
    labels: bytes,
    slots: SlotTotals,
) -> bytes:
    """Encode a market snapshot from the packed order records of its two sides."""
    fields: list[Encodable] = [encode_totals(totals), next_ticket, bids, asks]
    if holdings:
        fields.append(pack_holdings(holdings))
    if labels or slots:
        fields.append([labels, encode_slots(slots)])
    return encode(fields)


def encode_labels(keys: Iterable[Key], labels: Labels) -> bytes:
    """Pack the label of each of these orders; nothing if none has one."""
    found = [labels.get(key, b"") for key in keys] if labels else []
    return pack_labels(found) if any(found) else b""


def decode_market(data: bytes) -> MarketSnapshot:
    """Decode a market snapshot. Raises EncodingError."""
    fields, holdings = decode(data, max_size=len(data)), EMPTY_SNAPSHOT.holdings
    packed_labels, slots = b"", NO_SLOTS
    match fields:
        case [*first, [bytes(labels), encoded_slots]] if labels or encoded_slots:
            fields, packed_labels, slots = first, labels, decode_slots(encoded_slots)
    match fields:
        case [*first, bytes(packed)] if len(first) == 4:
            fields, holdings = first, unpack_holdings(packed)
    match fields:
        case [bytes(totals), int(next_ticket), bytes(bids), bytes(asks)] if len(
            totals
        ) == TOTALS_BYTES and not (len(bids) % ORDER_RECORD.size or len(asks) % ORDER_RECORD.size):
            pass
        case _:
            raise EncodingError(
                "a market snapshot must be [totals, next ticket, bids, asks(, holdings)(, labels)]"
            )
    halves = [
        [unpack_order(fields) for fields in ORDER_RECORD.iter_unpack(side)] for side in (bids, asks)
    ]
    (bid_orders, bid_times), (ask_orders, ask_times) = [
        (tuple(order for order, _ in half), tuple(time_ms for _, time_ms in half))
        for half in halves
    ]
    dump, times = (bid_orders, ask_orders), (bid_times, ask_times)
    by_key = _decode_labels([*keys_in(dump)], packed_labels) if packed_labels else NO_LABELS
    return MarketSnapshot(decode_totals(totals), next_ticket, dump, times, holdings, by_key, slots)


def _decode_labels(keys: list[Key], packed: bytes) -> Labels:
    labels = unpack_labels(packed)
    if len(labels) != len(keys) or not any(labels):
        raise EncodingError("a market snapshot must have a label for each order, or none")
    return {key: label for key, label in zip(keys, labels, strict=True) if label}


def _pack(order: DumpedOrder, time_ms: int) -> bytes:
    (author, seq, index), price, quantity, remaining, ticket, order_type, expires_ms = order
    filled = quantity - remaining  # can exceed 64 bits after many replacements
    sizes = filled >> 64, filled & LOW_BITS, remaining
    number = RESTING_TYPES.index(order_type)
    return ORDER_RECORD.pack(author, seq, index, price, *sizes, ticket, number, expires_ms, time_ms)


def unpack_order(fields: tuple[int, ...]) -> tuple[DumpedOrder, int]:
    """Return (order, signing time) from the unpacked fields of one order in a snapshot."""
    author, seq, index, price, high, low, remaining, ticket, number, expires_ms, time_ms = fields
    key = PeerId(author), seq, index  # type: ignore[arg-type]  # the struct's first field is bytes
    if number >= len(RESTING_TYPES):
        raise EncodingError(f"unknown resting order type {number}")
    quantity = (high << 64 | low) + remaining
    return (key, price, quantity, remaining, ticket, RESTING_TYPES[number], expires_ms), time_ms
