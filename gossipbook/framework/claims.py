"""Unbacked claims: limits how long another peer's mere word can make this peer wait."""

CLAIM_TIMEOUT_US = 20_000_000
"""How long a claim to hold something that we signed may stay unbacked. A correct peer backs it in
one round trip, and ignoring a true claim could make us equivocate, so this allows many retries.
"""


class ClaimTimer:
    """Measures how long claims have kept us waiting without any progress.

    One timer covers the claims of all peers. So a liar gains no time by linking again, or by using
    further keys. ``progress`` is a number that only real data can change, such as a log's length.
    """

    def __init__(self) -> None:
        self._progress: int | None = None
        self._since_us = 0

    def wait(self, now_us: int, *, progress: int) -> int:
        """Record that a claim keeps us waiting, and return the time waited so far."""
        if progress != self._progress:
            self._progress = progress
            self._since_us = now_us
        return now_us - self._since_us

    def reset(self) -> None:
        """Discard the time waited, because the claims cannot be backed yet."""
        self._progress = None
