"""What the earlier runs of an unfinished recovery spare this one.

The redial wait is long, so it resumes where it stopped. The few seconds in which a store settles
are the time that peers need to find a restarted one, so they begin anew. They are skipped once
earlier runs have settled for ``SETTLED_US``, or a program with shorter runs could never sign.
"""

from typing import NamedTuple

from gossipbook.replica.recovery_mark import CONFIRMED, JUST_LOST, RecoveryMark, Stage
from gossipbook.replica.stored import StoredState

SETTLED_US = 6_000_000
"""Twice the time that one run needs to settle, so that two stops in a row take nothing from it."""


class EarlierRuns(NamedTuple):
    """The progress with which a lost store's recovery begins."""

    mark: RecoveryMark = JUST_LOST
    may_have_linked: bool = False
    """Any run may have: it can link, and stop, before it has stored anything about that."""

    @classmethod
    def of(cls, stored: StoredState) -> "EarlierRuns":
        mark = RecoveryMark.decode(stored.votes_from)
        return cls() if mark is None or mark == CONFIRMED else cls(mark, may_have_linked=True)

    @property
    def have_ended_search(self) -> bool:
        return self.mark.stage is Stage.SETTLING

    @property
    def have_settled(self) -> bool:
        return self.have_ended_search and self.mark.waited_us >= SETTLED_US
