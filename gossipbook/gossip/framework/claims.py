"""Unproven claims: limits how long another peer's claim without signed data can delay us."""

from gossipbook.identity import PeerId

CLAIM_TIMEOUT_US = 20_000_000
"""How long a claim to hold something that we signed may stay unproven. A correct peer proves it in
one round trip, and ignoring a true claim could make us equivocate, so this allows many retries.
"""

CLAIM_PAUSE_US = 3_000_000
"""Ample for an honest link to back its claim, and short enough for a ``submit`` to wait it out."""

MAX_PAUSES = 4
"""The number of claims that may pause one process, because keys may be free."""


class ClaimPauses:
    """Grants each key one pause in which to back a claim, and few pauses in all."""

    def __init__(self) -> None:
        self.until_us = 0
        """When the latest pause ends."""
        self._claimants: set[PeerId] = set()

    def add(self, key: PeerId, now_us: int, *, pause_us: int) -> None:
        """Begin a pause for this key's claim, unless one is running or the key has had its own."""
        is_spent = key in self._claimants or len(self._claimants) == MAX_PAUSES
        if now_us >= self.until_us and not is_spent:
            self._claimants.add(key)
            self.until_us = now_us + pause_us


class ClaimTimer:
    """Measures how long claims have kept us waiting without any progress.

    One timer covers the claims of all peers. So until a ``reset``, a liar gains no time by linking
    again, or by using further keys. ``progress`` is a number that only real data can change, such
    as a log's length.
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
        """Discard the time waited, because no claim stands, or none can be backed yet."""
        self._progress = None
