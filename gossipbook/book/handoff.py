"""What an engine learns from the keeper of older history, so that it holds only new commands.

At a checkpoint, a market forgets its closed orders and outcomes. Elsewhere it must not: a late
cancel is rejected for another reason, and the root covers every outcome and position. So the next
engine gets a `Past`. The previous one's commands can be kept without it (`export.py`).
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from gossipbook.book.accounts import AuthorTotals
from gossipbook.book.level import Key
from gossipbook.identity import PeerId


class Past(NamedTuple):
    """What an engine knows of the commands before its initial state."""

    outcomes: bytes = b""
    closed_state: Callable[[Key], int | None] = lambda key: None
    """Returns the state of an order that has closed (`carry_over.States`), or None."""
    traded: Mapping[PeerId, AuthorTotals] = {}
    """Each author's trade totals. This is the keeper's own table, so that digests cover it."""
    first_call: Callable[[Key, int], Key | None] = lambda key, call_id: None
    """Returns the first command with a command's author and call id (`repeats.py`), or None. It may
    also return None if that one is in the same log.
    """
    original_of: Callable[[Key], Key | None] = lambda key: None
    """Returns the original of an order that was rejected as a repeat, or None."""
    has_further_logs: bool = False
    """Whether there may be a repeated order, or a first command in a further log."""
