"""Unproven claims: limits how long another peer's claim without signed data can delay us.

A peer often waits for what others claim to hold, and a claim may be false. Each module has the
exact rule of its wait. A Byzantine peer can add roughly this much::

    what waits                     added time                            module
    the first entry after a start  20 s; half of the links can block it  first_link.py
    the same, with witnesses       35 s; half of the links can block it  head_check.py
    a lost store, if open to all   none, but it can cut the wait to 3 s  redial_wait.py
    a stop                         8 s                                   departure.py
    catching up                    5 s per link, more while it delivers  catch_up.py
    fetching a log                 2 to 8 s per claim                    fetching.py
    state sync                     10 to 16 s per request                state_sync.py
    a recovering witness's votes   any, by withholding a needed report;  vote_recovery.py
                                   20 s if the quorum is unanimous       seal_claims.py
    a sole witness's seals         30 s after an absence, otherwise 3 s  absence.py
    its unchanged folder           3 s per key, 12 s in all for votes    sole_witness.py
    a roll call                    20 s, or any time by staying away     roll_call.py

In an open network, each fresh key gains the time of a link again. Without witnesses, a wait that is
fooled voids nothing. With them, no wait protects a key if no honest peer that answers has its
newest entries.
"""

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
