"""The ranges in which a log is fetched from its end."""

import pytest

from gossipbook.gossip.fetching import ranges_backwards
from gossipbook.identity import PeerId

AUTHOR = PeerId(b"a" * 32)


@pytest.mark.parametrize(
    ("first", "end", "expected"),
    [
        (5, 5, []),
        (5, 15, [(14, 1), (12, 2), (8, 4), (5, 3)]),
        (0, 5_000, [(5_001 - 2 * 2**power, 2**power) for power in range(11)]),
    ],
)
def test_backward_ranges_double_without_gaps_up_to_1024_entries(first, end, expected):
    assert [*ranges_backwards(AUTHOR, first, end)] == [(AUTHOR, *span) for span in expected]
