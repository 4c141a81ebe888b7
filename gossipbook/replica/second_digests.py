"""A market's digests at whole seconds, which peers compare in a network without witnesses.

A digest is recorded whenever matching passes into another second. ``divergence/cuts.py`` combines
those of all markets.
"""

from gossipbook.book.digest import MarketDigest
from gossipbook.book.matching import MatchingEngine
from gossipbook.log.merge import MergeOrder, second_of


class SecondDigests:
    """The latest ``kept`` digests of the market whose entries are in ``order``."""

    def __init__(self, order: MergeOrder, kept: int) -> None:
        self._order = order
        self._kept = kept
        self._digests: dict[int, MarketDigest] = {}  # taken before each second's first entry
        self._last_unrecorded = -1  # the last second without a recorded digest

    def at(self, second: int, engine: MatchingEngine) -> MarketDigest | None:
        """Return the digest after the entries dated before ``second``; None if it is unknown."""
        mark = self._order.mark
        if second <= self._last_unrecorded or (mark is not None and second_of(mark) < second):
            return None
        later = [recorded for recorded in self._digests if recorded >= second]
        return self._digests[min(later)] if later else engine.digest()

    def record(self, second: int, engine: MatchingEngine, record_from: int) -> None:
        """Record the digest before the first entry dated in ``second``, unless that is earlier than
        ``record_from``.
        """
        if second >= record_from:
            self._digests[second] = engine.digest()
        else:
            self._digests.clear()  # or evicting one of them would lower ``_last_unrecorded``
            self._last_unrecorded = second
        while len(self._digests) > self._kept:
            self._last_unrecorded = next(iter(self._digests))
            del self._digests[self._last_unrecorded]

    def drop_stale(self) -> None:
        """Drop the digests that pending changes invalidate."""
        if self._order.mark is not None:
            changed = second_of(self._order.mark)
            self._digests = {at: digest for at, digest in self._digests.items() if at <= changed}

    def clear(self) -> None:
        """Drop all digests, after the engine was replaced."""
        self._digests.clear()
        last = self._order.last_key
        self._last_unrecorded = -1 if last is None else second_of(last)
