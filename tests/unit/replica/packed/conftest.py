"""All tests of packed history run with tiny windows."""

from collections import Counter
from collections.abc import Iterator

import pytest
from support.old_replicas import OldReplica
from support.tiny_windows import tiny_windows


@pytest.fixture(autouse=True)
def counts() -> Iterator[Counter[str]]:
    with tiny_windows() as counts:
        yield counts


@pytest.fixture
def old(counts: Counter[str]) -> OldReplica:
    """A replica in which the bot has made twenty trades at a price of 100."""
    old = OldReplica()
    old.trade(20)
    assert len(old.history.segments.all) > 5
    return old
