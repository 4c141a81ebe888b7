"""Standing: ranks the peers that we have met, by how likely they are to be there.

In an open network, most addresses belong to visitors that never return. A failed dial cannot tell
them from a peer beyond a partition, but their past can: one that has stayed long is likely to stay
on, which is also why Kademlia prefers its oldest contacts. So::

    standing = time linked / (time since it was last linked + a minute)

A peer is *lasting* once it has been linked for ``LASTING_US``. It stays so until it is *long
gone*, and is a *former regular* from then on. Lasting peers rank first, then former regulars, and
then brief visitors. Only our own links count, so gossip gives nobody a standing.

The ranking decides which addresses are kept and shared (``address_book.py``), dialled first
(``dialling.py``) and stored (``stored_addresses.py``).
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from gossipbook.identity import PeerId

MINUTE_US = 60_000_000
HOUR_US = 60 * MINUTE_US

LASTING_US = 10_000_000
"""Longer than it takes a program to join, place its orders and leave."""

LONGEST_STAY_US = 24 * HOUR_US
"""A longer stay adds nothing, so that successors soon overtake the peers that have departed."""

ABSENCE_PER_STAY = 1_000
MIN_ABSENCE_US = HOUR_US
MAX_ABSENCE_US = 7 * 24 * HOUR_US
"""A peer is long gone after ``ABSENCE_PER_STAY`` times its stay, but within these two bounds."""


class Rank(NamedTuple):
    """A peer's place in the ranking. The greater is the better."""

    is_lasting: bool
    standing_ppm: int


UNRANKED = Rank(is_lasting=False, standing_ppm=0)


@dataclass(slots=True)
class _Record:
    stay_us: int = 0
    seen_us: int = 0  # on the scale of ``Standings.age_us``


class Standings:
    """The stays and absences of up to ``limit`` peers, besides the linked ones."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._records: dict[PeerId, _Record] = {}
        self._began_us: int | None = None
        self._ranking: list[PeerId] | None = None
        self.linked: dict[PeerId, None] = {}
        """The peers that are linked now."""
        self.age_us = 0
        """The time from the first update to the latest, as of which all questions are answered."""

    def __len__(self) -> int:
        return len(self._records)

    def update(self, linked: Iterable[PeerId], now_us: int) -> None:
        """Credit the time since the last update to the peers that were linked then, and record
        which are linked from now on.
        """
        if self._began_us is None:
            self._began_us = now_us
        passed_us = now_us - self._began_us - self.age_us
        self.age_us += passed_us
        for peer_id in self.linked:
            record = self._records[peer_id]
            record.stay_us = min(record.stay_us + passed_us, LONGEST_STAY_US)
            record.seen_us = self.age_us
        self.linked = dict.fromkeys(linked)
        for peer_id in self.linked:
            if peer_id not in self._records:
                self._records[peer_id] = _Record()
            self._records[peer_id].seen_us = self.age_us
        self._ranking = None
        if len(self._records) > self._limit + len(self.linked):
            self._forget_worse_half()

    def presume(self, best_first: Iterable[PeerId]) -> None:
        """Rank the best peers of an earlier run, of which only the order is known. They count as
        absent for an hour, so that a few minutes of a real link outweigh the presumption.
        """
        for place, peer_id in enumerate(best_first, start=1):
            self._records[peer_id] = _Record(stay_us=HOUR_US // place, seen_us=-HOUR_US)
        self._ranking = None

    def rank(self, peer_id: PeerId | None) -> Rank:
        if peer_id is None or (record := self._records.get(peer_id)) is None:
            return UNRANKED
        is_lasting = record.stay_us >= LASTING_US and not self.is_long_gone(peer_id)
        absence_us = self.age_us - record.seen_us
        return Rank(is_lasting, 1_000_000 * record.stay_us // (absence_us + MINUTE_US))

    def has_lasted(self, peer_id: PeerId | None) -> bool:
        """Return whether a peer is lasting, or a former regular."""
        if peer_id is None or (record := self._records.get(peer_id)) is None:
            return False
        return record.stay_us >= LASTING_US

    def precedence(self, peer_id: PeerId | None) -> tuple[bool, Rank]:
        """Return the sort key of an absent peer. By ``rank`` alone, the visitors of the last hour
        would displace the former regulars.
        """
        return self.has_lasted(peer_id), self.rank(peer_id)

    def recency(self, peer_id: PeerId | None) -> tuple[bool, int]:
        """Return a sort key by which the greatest is the peer that has lasted and was seen last."""
        if peer_id is None or not self.has_lasted(peer_id):
            return False, 0
        return True, self._records[peer_id].seen_us

    def is_long_gone(self, peer_id: PeerId) -> bool:
        """Return whether a peer of the ranking has been away for too long to be expected back."""
        record = self._records[peer_id]
        patience_us = min(max(ABSENCE_PER_STAY * record.stay_us, MIN_ABSENCE_US), MAX_ABSENCE_US)
        return self.age_us - record.seen_us > patience_us

    def best_linked(self) -> list[PeerId]:
        """Return the linked peers, best first."""
        return sorted(self.linked, key=self.rank, reverse=True)

    def best_absent(self) -> list[PeerId]:
        """Return the other peers that we have met, best first."""
        if self._ranking is None:
            absent = [peer_id for peer_id in self._records if peer_id not in self.linked]
            self._ranking = sorted(absent, key=self.precedence, reverse=True)
        return self._ranking

    def _forget_worse_half(self) -> None:
        for peer_id in self.best_absent()[(self._limit + 1) // 2 :]:
            del self._records[peer_id]
        self._ranking = None
