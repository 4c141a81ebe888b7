"""Logging of lasting problems: one line when a problem begins, and one when it has ended::

    absent --- occurs: its reporter logs it ---> active <--. occurs again, or persists:
       ^                                          |  '-----' nothing is logged
       '---- quiet for ``QUIET_S``: logged here --'

There is no task and no timer. The owner calls ``review`` regularly while a problem is active.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from logging import Logger
from typing import NamedTuple

QUIET_S = 60.0
"""How long a problem must be absent to have ended. One that flaps faster counts as one problem."""


class Problem(NamedTuple):
    """A kind of problem, identified by the line that is logged at its end."""

    log: Logger
    end_text: str


@dataclass(slots=True, eq=False, repr=False)
class _Episode:
    seen_s: float
    persists: Callable[[], bool]
    occurrence_count: int = 0
    causes: set[Hashable] = field(default_factory=set)


class LastingProblems:
    """The active problems of one peer or endpoint. ``fields`` go into the line of each end."""

    def __init__(self, **fields: object) -> None:
        self.active: dict[Problem, _Episode] = {}
        self._fields = fields

    def record(
        self,
        problem: Problem,
        now_s: float,
        *,
        cause: Hashable = None,
        persists: Callable[[], bool] = lambda: False,
    ) -> bool:
        """Record an occurrence. Return whether the caller should log it: if the problem begins, or
        has a new ``cause``, which may need another remedy. A problem must have only a few causes.

        ``persists`` returns whether the problem still exists, even if nothing runs into it.
        """
        if problem in self.active:
            self._review(problem, now_s)
        episode = self.active.setdefault(problem, _Episode(now_s, persists))
        episode.seen_s, episode.persists = now_s, persists
        episode.occurrence_count += 1
        is_new = cause not in episode.causes
        episode.causes.add(cause)
        return is_new

    def review(self, now_s: float) -> None:
        """Log and forget the problems that have ended."""
        for problem in list(self.active):
            self._review(problem, now_s)

    def _review(self, problem: Problem, now_s: float) -> None:
        episode = self.active[problem]
        if episode.persists():
            episode.seen_s = now_s
        elif now_s >= episode.seen_s + QUIET_S:
            del self.active[problem]
            problem.log.info(
                problem.end_text, extra={**self._fields, "occurrences": episode.occurrence_count}
            )
