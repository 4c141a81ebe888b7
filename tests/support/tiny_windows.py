"""Tiny windows: makes markets without witnesses pack their history after a few commands.

``tiny_windows`` affects only this process. ``tiny_windows_with_children`` also reaches the child
processes that call ``inherit_tiny_windows``, and ``with_tiny_windows`` does so for a campaign.
"""

import json
import os
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import wraps
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from gossipbook.log import pages
from gossipbook.peer import cache_keeper
from gossipbook.replica.packed import windows
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.packer import Packer
from gossipbook.replica.packed.replay import Replay
from gossipbook.storage.sqlite.cache_file import CacheFile

TINY = windows.Windows(
    young=8,
    in_place=8,
    market=0,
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
    block=2,
    store_bytes=0,
    uncached=6,
    stale=3,
)

SMALLEST = {"young": 0, "in_place": 1, "kept": 1, "segment": 1, "step": 1, "chunk": 1, "tidy": 1}
SMALLEST |= {"recent_ms": 0, "recent_bytes": 0, "in_flight_ms": 0, "block": 1, "page_entries": 2}
SMALLEST |= {"stale": 1}
"""Changes of ``TINY`` with which even a history of three orders is packed."""
ROOMY = {"young": 24, "in_place": 24, "kept": 8, "least_kept": 2, "segment": 16, "per_resting": 1}
ROOMY |= {"step": 8, "chunk": 8, "tidy": 8, "recent_ms": 5_000, "block": 5, "page_entries": 8}
"""Changes of ``TINY`` with which many late orders are still applied in place."""
SIZES_BY_SEED = ({}, SMALLEST, ROOMY)
"""A campaign's seeds take turns. The length is odd, since some campaigns use a seed's parity."""

CACHE_GAP_S = 0.05
"""The interval between two writes of a cache, so that a short run has some."""

VARIABLE = "TINY_WINDOWS"
"""The environment variable that gives a child process its sizes, and the file for its counts."""

_COUNTED = {
    "packings": (PackedHistory, "pack"),
    "swaps": (Replay, "swap"),
    "packed pages": (pages.Page, "extended"),
    "logs resumed from pages": (Packer, "resume"),
    "cache writes": (CacheFile, "write"),
    "cached starts": (Packer, "restore"),
}


@contextmanager
def tiny_windows(page_entries: int = 3, **sizes: int) -> Iterator[Counter[str]]:
    """Give the replicas that the block creates tiny windows, changed by ``sizes``. Yields the
    counts of what they pack.
    """
    counts: Counter[str] = Counter()
    with _patched(lambda label: counts.update([label]), page_entries, **sizes):
        yield counts


def with_tiny_windows(play: Callable[..., Counter[str]]) -> Callable[..., Counter[str]]:
    """Make a campaign play each seed with tiny windows, and add the counts of what was packed."""

    @wraps(play)
    def play_tiny(seed: int, **options: object) -> Counter[str]:
        with tiny_windows_with_children(**SIZES_BY_SEED[seed % len(SIZES_BY_SEED)]) as packed:
            counts = play(seed, **options)
        return counts + packed

    return play_tiny


@contextmanager
def tiny_windows_with_children(**sizes: int) -> Iterator[Counter[str]]:
    """Like ``tiny_windows``. The counts of child processes are added when the block ends."""
    with TemporaryDirectory() as folder, tiny_windows(**sizes) as counts:
        path = Path(folder, "counts")
        path.touch()
        with patch.dict(os.environ, {VARIABLE: json.dumps([str(path), sizes])}):
            yield counts
        counts.update(path.read_text().splitlines())


def inherit_tiny_windows() -> None:
    """Adopt the parent's tiny windows, if it has any, for the life of this process and its forks.
    Each count is written at once, so that it survives a kill.
    """
    if VARIABLE not in os.environ:
        return
    path, sizes = json.loads(os.environ[VARIABLE])
    file = os.open(path, os.O_WRONLY | os.O_APPEND)
    _inherited.enter_context(_patched(lambda label: os.write(file, f"{label}\n".encode()), **sizes))


_inherited = ExitStack()  # never closed


@contextmanager
def _patched(count: Callable[[str], object], page_entries: int = 3, **sizes: int) -> Iterator[None]:
    def counting(label, method):
        def counted(*arguments, **options):
            count(label)
            return method(*arguments, **options)

        return counted

    with ExitStack() as stack:
        stack.enter_context(patch.object(windows, "CURRENT", TINY._replace(**sizes)))
        stack.enter_context(patch.object(pages, "PAGE_ENTRIES", page_entries))
        stack.enter_context(patch.multiple(cache_keeper, REVIEW_S=0, WRITE_GAP_S=CACHE_GAP_S))
        for label, (owner, name) in _COUNTED.items():
            stack.enter_context(patch.object(owner, name, counting(label, getattr(owner, name))))
        yield
