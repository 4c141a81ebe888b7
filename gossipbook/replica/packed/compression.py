"""Compresses values and columns of integers or labels. The result includes a checksum."""

import zlib
from array import array
from collections.abc import Iterable, Sequence
from typing import Any

import cbor2

from gossipbook.replica.market import CorruptHistory


def pack(value: object) -> bytes:
    """Return lists of integers and bytes in compressed form."""
    return zlib.compress(cbor2.dumps(value), 1)


def unpack(data: bytes) -> Any:
    """Return the value that was given to ``pack``. Raises CorruptHistory."""
    try:
        return cbor2.loads(zlib.decompress(data))
    except zlib.error as error:
        raise CorruptHistory(f"packed history fails its checksum ({error})") from None


def pack_columns(columns: Iterable[Sequence[Any]]) -> bytes:
    """Pack columns of integers or labels. This is quicker and smaller than ``pack``."""
    return pack([*map(_encode_column, columns)])


def unpack_columns(data: bytes) -> list[Sequence[Any]]:
    """Return the columns that were given to ``pack_columns``. Raises CorruptHistory."""
    return [*map(_decode_column, unpack(data))]


def _encode_column(column: Sequence[Any]) -> object:
    """Use the narrowest type that fits. The first bytes of all values come first, then the second
    ones, and so on, since those are alike.
    """
    try:
        return bytes(iter(column))
    except TypeError:  # labels
        return None, column
    except ValueError:
        pass
    for typecode in "hiq":
        try:
            items = array(typecode, column)
        except OverflowError:
            continue
        data, width = items.tobytes(), items.itemsize
        return typecode, b"".join([data[at::width] for at in range(width)])
    return None, column


def _decode_column(encoded: Any) -> Any:
    if isinstance(encoded, bytes):
        return encoded
    typecode, planes = encoded
    if typecode is None:
        return planes
    items, data = array(typecode), bytearray(len(planes))
    length = len(planes) // items.itemsize
    for at in range(items.itemsize):
        data[at :: items.itemsize] = planes[at * length : (at + 1) * length]
    items.frombytes(data)
    return items
