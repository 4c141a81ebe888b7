"""Tables and indexes answer as a sorted list does."""

import pytest

from gossipbook.replica.packed.tables import (
    pack_index,
    pack_table,
    place_in_index,
    row_from,
    rows_within,
)

KEYS = [0, 5, 6, (1 << 32) - 1, 1 << 32, (3 << 40) + 5, (3 << 40) + 7]
PROBES = sorted({key + step for key in [*KEYS, (1 << 32) + 5] for step in (-1, 0, 1)})


@pytest.mark.parametrize("count", [0, 1, len(KEYS)])
@pytest.mark.parametrize("chunk_size", [1, 2, 99])
def test_table_finds_the_next_row_and_the_rows_of_a_range(count, chunk_size):
    rows = [(key, -place) for place, key in enumerate(KEYS[:count])]
    table = pack_table(dict(reversed(rows)), chunk_size)
    for low in PROBES:
        assert row_from(table, low) == next(([*row] for row in rows if row[0] >= low), None)
        for high in PROBES[PROBES.index(low) + 1 :]:
            expected = [row for row in reversed(rows) if low <= row[0] < high]
            assert [*rows_within(table, range(low, high))] == expected


@pytest.mark.parametrize("count", [0, 1, len(KEYS)])
def test_index_has_the_place_of_each_key_and_of_no_other(count):
    index, places = pack_index(KEYS[:count]), {key: at for at, key in enumerate(KEYS[:count])}
    assert [place_in_index(index, key) for key in PROBES] == [*map(places.get, PROBES)]
