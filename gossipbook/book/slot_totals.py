"""What each author has traded in each slot of a family with funds, as a checkpoint stores it.

The oldest slot comes first, and its rows are sorted by author::

    [[suffix, rows of 128 bytes], ...]
"""

from collections.abc import Mapping
from itertools import pairwise
from struct import Struct
from types import MappingProxyType
from typing import Final, TypeAlias

from gossipbook.errors import EncodingError
from gossipbook.identity import PeerId
from gossipbook.util.encoding import Encodable

Traded: TypeAlias = Mapping[PeerId, tuple[int, int, int, int]]
"""Each author's lots bought, lots sold, cash spent and cash received, in one slot."""

SlotTotals: TypeAlias = Mapping[bytes, Traded]
"""The totals of each slot with a trade, by suffix, oldest first."""

NO_SLOTS: Final[SlotTotals] = MappingProxyType({})

_AMOUNT_BYTES: Final = (16, 16, 32, 32)
_AMOUNT_LIMIT: Final = 1 << 255  # a root hashes each amount as 32 signed bytes
_ROW: Final = Struct(">32s16s16s32s32s")


def encode_slots(slots: SlotTotals) -> list[Encodable]:
    return [[suffix, _pack_rows(traded)] for suffix, traded in slots.items()]


def decode_slots(items: object) -> SlotTotals:
    """Decode the output of ``encode_slots``. Raises EncodingError."""
    if not isinstance(items, list):
        raise EncodingError("the totals of slots must be an array")
    slots = [*map(_decode_slot, items)]
    if any(earlier >= later for (earlier, _), (later, _) in pairwise(slots)):
        raise EncodingError("slots must be sorted, without duplicates")
    return dict(slots)


def with_key_replaced(slots: SlotTotals, *, old: PeerId, new: PeerId) -> SlotTotals:
    """Return the totals after the key ``new`` has taken over the trades of the key ``old``."""
    result = {}
    for suffix, traded in slots.items():
        table = result[suffix] = dict(traded)
        if old in table:
            pairs = zip(table.pop(old), table.get(new, (0, 0, 0, 0)), strict=True)
            bought, sold, spent, received = map(sum, pairs)
            table[new] = bought, sold, spent, received
    return result


def _pack_rows(traded: Traded) -> bytes:
    fields: list[bytes] = []
    for author, totals in sorted(traded.items()):
        fields += author, *map(int.to_bytes, totals, _AMOUNT_BYTES)
    return b"".join(fields)


def _decode_slot(item: object) -> tuple[bytes, Traded]:
    match item:
        case [bytes(suffix), bytes(rows)] if rows and len(rows) % _ROW.size == 0:
            traded = {}
            for author, *amounts in _ROW.iter_unpack(rows):
                bought, sold, spent, received = map(int.from_bytes, amounts)
                if not 0 < max(bought, sold, spent, received) < _AMOUNT_LIMIT:
                    raise EncodingError("an author's totals in a slot are empty or out of range")
                traded[PeerId(author)] = bought, sold, spent, received
            if len(traded) * _ROW.size == len(rows) and [*traded] == sorted(traded):
                return suffix, traded
    raise EncodingError(f"a slot must be [suffix, sorted rows of {_ROW.size} bytes]")
