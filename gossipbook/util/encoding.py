"""Canonical serialization: a small, strict subset of CBOR (RFC 8949).

An item is an integer from 0 to 2^63-1, a byte string, or an array of items, nested at most four
deep. Each item has exactly one encoding, with shortest heads and definite lengths. Any input that
`decode` accepts re-encodes to the same bytes, and the accepted set does not depend on the machine
or on library versions. The decoder's memory use is bounded by the length of the input.
"""

from collections.abc import Sequence
from struct import Struct
from struct import error as struct_error
from typing import Final, TypeAlias

import cbor2

from gossipbook.errors import EncodingError, UsageError

MAX_DEPTH: Final = 4
MAX_INTEGER: Final = (1 << 63) - 1

Item: TypeAlias = "int | bytes | list[Item]"
"""The result of `decode`."""

Encodable: TypeAlias = "int | bytes | list[Encodable] | tuple[Encodable, ...]"
"""The argument of `encode`; tuples are written as arrays."""


def encode(item: Encodable) -> bytes:
    """Return the canonical encoding of an item.

    Raises UsageError for a value outside the subset: a negative or too large integer, a bool, None,
    text, a float, or arrays nested too deep.
    """
    if isinstance(item, _ARRAYS):
        _check(item, MAX_DEPTH - 1)
    else:
        _check((item,), 0)
    return cbor2.dumps(item)


def array_head(count: int) -> bytes:
    """Return the bytes that precede `count` encoded items to make them an array."""
    first, *rest = encode(count)
    return bytes([first | 0x80, *rest])


def decode(data: bytes, *, max_size: int) -> Item:
    """Decode exactly one item from `data`.

    Raises EncodingError if `data` is longer than `max_size` or is not the canonical encoding of one
    item. Equal results come only from equal bytes.
    """
    if type(data) is not bytes:
        raise UsageError(f"decode takes bytes, not {type(data).__name__}; write bytes(data)")
    end = len(data)
    if end > max_size:
        raise EncodingError(f"input of {end} bytes where at most {max_size} are allowed")
    item: Item
    try:
        count = data[0] - 0x80
        if 0 <= count < 0x18 and count < end:  # a short array, as nearly every message is
            item, position = _decode_items(data, 1, count, MAX_DEPTH - 1, end)
        else:
            (item,), position = _decode_items(data, 0, 1, MAX_DEPTH, end)
    except IndexError, struct_error:
        raise EncodingError(f"the {end} bytes end inside an item") from None
    if position != end:
        what = (
            "end inside an item"
            if position > end
            else f"continue after the item ends at {position}"
        )
        raise EncodingError(f"the {end} bytes {what}")
    return item


def leading_integer(data: bytes) -> int | None:
    """Return the integer with which an encoded array begins, or None if `data` begins otherwise.

    The rest is not read, and may be malformed.
    """
    try:
        if not 0x80 < data[0] <= 0x9B:
            return None
        position = 1 if data[0] < 0x98 else _argument(data, 1, data[0] - 0x98)[1]
        (item,), _ = _decode_items(data, position, 1, 0, len(data))
    except EncodingError, IndexError, struct_error:
        return None
    return item if isinstance(item, int) else None


def _decode_items(
    data: bytes, position: int, count: int, depth_left: int, end: int
) -> tuple[list[Item], int]:
    """Decode `count` items, and return them with the position after them.

    A truncated byte string is detected late: the position then lies beyond the end of the data, so
    either the next head raises IndexError or `decode` rejects the final position.
    """
    items: list[Item] = []
    append = items.append
    for _ in range(count):
        head = data[position]
        position += 1
        if head < 0x18:
            append(head)
        elif 0x40 <= head < 0x58:
            start = position
            position += head - 0x40
            append(data[start:position])
        elif head == 0x58 and data[position] >= 24:  # keys, hashes and signatures
            start = position + 1
            position = start + data[position]
            append(data[start:position])
        elif 0x58 <= head <= 0x5B:
            size, start = _argument(data, position, head - 0x58)
            position = start + size
            append(data[start:position])
        elif head <= 0x1B:
            value, position = _argument(data, position, head - 0x18)
            append(value)
        elif 0x80 <= head <= 0x9B:
            if head < 0x98:
                size = head - 0x80
            else:
                size, position = _argument(data, position, head - 0x98)
            if not depth_left:
                raise EncodingError(f"arrays nested deeper than {MAX_DEPTH} at {position}")
            if size > end - position:
                raise EncodingError(f"array declares {size} items in {end - position} bytes")
            nested, position = _decode_items(data, position, size, depth_left - 1, end)
            append(nested)
        else:
            raise EncodingError(f"CBOR head {head:#04x} at {position - 1} is not allowed")
    return items, position


def _argument(data: bytes, position: int, width: int) -> tuple[int, int]:
    """Read the integer argument of a CBOR head: 1, 2, 4 or 8 bytes for `width` 0 to 3."""
    if width == 0:
        value = data[position]
        following = position + 1
    else:
        read = _READERS[width]
        (value,) = read.unpack_from(data, position)
        following = position + read.size
    if value < _LEAST[width]:
        raise EncodingError(f"integer {value} at offset {position} is not in its shortest form")
    if value > MAX_INTEGER:
        raise EncodingError(f"integer {value} at offset {position} is above 2^63-1")
    return value, following


_READERS: Final = (Struct(">B"), Struct(">H"), Struct(">I"), Struct(">Q"))
_LEAST: Final = (24, 1 << 8, 1 << 16, 1 << 32)


_ARRAYS: Final = (list, tuple)


def _check(items: Sequence[object], depth_left: int) -> None:
    for item in items:
        if type(item) is int:
            if not 0 <= item <= MAX_INTEGER:
                raise UsageError(f"the integer {item} cannot be encoded; only 0 to 2^63-1 can")
        elif type(item) is bytes:
            continue
        elif isinstance(item, _ARRAYS):
            if not depth_left:
                raise UsageError(f"arrays nested deeper than {MAX_DEPTH} cannot be encoded")
            _check(item, depth_left - 1)
        else:
            kind = type(item).__name__
            raise UsageError(f"a {kind} cannot be encoded; use int, bytes, list or tuple")
