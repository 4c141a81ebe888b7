"""Sorted integers in little memory.

A *table* is compressed in chunks, so that a lookup unpacks only a few rows. An *index* has only
keys, and is not compressed, so that a lookup unpacks nothing. It stores the upper half of its keys
once for each run that shares it::

    number of runs | each run's upper half | each run's start, and the end | each key's lower half
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import accumulate
from operator import itemgetter, sub
from typing import Any, TypeAlias

from gossipbook.replica.packed.compression import pack_columns, unpack_columns

Chunk: TypeAlias = tuple[int, bytes]
"""The key of its last row, and its packed columns."""

Table: TypeAlias = tuple[Chunk, ...]
"""Rows in the order of their first field, the key. Reads raise CorruptHistory."""

_LOWER_HALF = (1 << 32) - 1

UNPACKED_CHUNKS = 128
"""The number of chunks that stay unpacked in a process. Neighbouring keys are often read next."""


def pack_chunk(columns: Sequence[Sequence[int]], *, gradual: int = 1) -> Chunk:
    """Pack at least one row. The first ``gradual`` columns change little from row to row."""
    firsts = [column[0] for column in columns[:gradual]]
    gaps = [[*map(sub, column[1:], column)] for column in columns[:gradual]]
    return columns[0][-1], pack_columns([firsts, *gaps, *columns[gradual:]])


def pack_table(rows: dict[int, int], chunk_size: int) -> Table:
    """Pack a table with one value for each key."""
    keys = sorted(rows)
    parts = (keys[at : at + chunk_size] for at in range(0, len(keys), chunk_size))
    return tuple([pack_chunk([part, [*map(rows.__getitem__, part)]]) for part in parts])


def row_from(table: Table, key: int) -> Any:
    """Return the first row with this key or a higher one; None if there is none."""
    number = bisect_left(table, key, key=itemgetter(0))
    if number == len(table):
        return None
    columns = _columns(table[number][1])
    return [*map(itemgetter(bisect_left(columns[0], key)), columns)]


def rows_within(table: Table, keys: range) -> Iterator[Any]:
    """Yield the rows with these keys, from the highest down."""
    first, last = (bisect_left(table, key, key=itemgetter(0)) for key in (keys[0], keys[-1]))
    for _, data in reversed(table[first : last + 1]):
        columns = _columns(data)
        start, end = (bisect_left(columns[0], key) for key in (keys.start, keys.stop))
        yield from zip(*[reversed(column[start:end]) for column in columns], strict=True)


def pack_index(keys: Sequence[int]) -> bytes:
    """Pack sorted keys of 64 bits."""
    uppers, starts = [], [0]
    while starts[-1] < len(keys):
        uppers.append(keys[starts[-1]] >> 32)
        starts.append(bisect_left(keys, uppers[-1] + 1 << 32))
    return bytes(array("I", [len(uppers), *uppers, *starts, *map(_LOWER_HALF.__and__, keys)]))


def place_in_index(index: bytes, key: int) -> int | None:
    """Return the place of a key among those of an index, or None."""
    items = memoryview(index).cast("I")
    count = items[0]
    run = bisect_left(items, key >> 32, 1, 1 + count)
    if run > count or items[run] != key >> 32:
        return None
    lowers, start, end = items[2 + 2 * count :], items[count + run], items[count + run + 1]
    place = bisect_left(lowers, key & _LOWER_HALF, start, end)
    return place if place < end and lowers[place] == key & _LOWER_HALF else None


@lru_cache(UNPACKED_CHUNKS)
def _columns(data: bytes) -> list[Sequence[int]]:
    firsts, *columns = unpack_columns(data)
    for number, first in enumerate(firsts):
        columns[number] = [*accumulate(columns[number], initial=first)]
    return columns
