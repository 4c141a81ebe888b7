"""Columns keep their values, whatever their range."""

import pytest

from gossipbook.replica.packed.compression import pack_columns, unpack_columns


@pytest.mark.parametrize("bits", [0, 8, 15, 31, 63, 64, 128])
def test_columns_keep_values_at_the_limits_of_each_type(bits):
    limit = 1 << bits
    columns = [[], [limit - 1, 0], [3, limit], [-limit, 1], [7, -limit - 1]]
    assert [[*column] for column in unpack_columns(pack_columns(columns))] == columns
