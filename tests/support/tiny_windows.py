"""Tiny windows: makes markets without witnesses pack their history after a few commands."""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from unittest.mock import patch

from gossipbook.log import pages
from gossipbook.replica.packed import windows
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.packer import Packer
from gossipbook.replica.packed.replay import Replay

TINY = windows.Windows(
    young=8,
    in_place=8,
    kept=3,
    least_kept=1,
    segment=4,
    per_resting=0,
    per_kept=1,
    step=4,
    chunk=3,
    tidy=4,
    recent_ms=1_000,
    recent_bytes=400,
    in_flight_ms=100,
    decoded=32,
    sparse=2,
    store_bytes=0,
)

_COUNTED = {
    "packings": (PackedHistory, "pack"),
    "swaps": (Replay, "swap"),
    "packed pages": (pages.Page, "with_entries"),
    "logs resumed from pages": (Packer, "resume"),
}


@contextmanager
def tiny_windows(page_entries: int = 3, **sizes: int) -> Iterator[Counter[str]]:
    """Give the replicas that the block creates tiny windows, changed by ``sizes``. Yields the
    counts of what they pack.
    """
    counts: Counter[str] = Counter()

    def counting(label, method):
        def counted(*arguments, **options):
            counts[label] += 1
            return method(*arguments, **options)

        return counted

    with ExitStack() as stack:
        stack.enter_context(patch.object(windows, "CURRENT", replace(TINY, **sizes)))
        stack.enter_context(patch.object(pages, "PAGE_ENTRIES", page_entries))
        for label, (owner, name) in _COUNTED.items():
            stack.enter_context(patch.object(owner, name, counting(label, getattr(owner, name))))
        yield counts
