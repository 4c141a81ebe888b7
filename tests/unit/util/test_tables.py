"""Columns line up in a terminal, in any script."""

import pytest

from gossipbook.util.tables import aligned


@pytest.mark.parametrize(
    ("name", "columns"),
    [("Ann", 3), ("Jose\u0301", 4), ("山田", 4), ("\u1112\u1161\u11ab", 2), ("👨\u200d💻", 2)],
)
def test_cell_is_padded_by_the_columns_that_it_takes(name, columns):
    assert aligned(["trader", "n"], [[name, 1]])[1] == f"{name}{' ' * (8 - columns)}1"
