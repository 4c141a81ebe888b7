"""The wrong results of the previous release, which are the only ones that may differ from today's.

A row recognizes its fault as narrowly as it can, and counts only if it quotes the changelog.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from campaigns.differential.player import Place
from campaigns.differential.programs import Program, Step
from campaigns.e2e.machines import TODAY
from compatibility.previous import PREVIOUS_VERSION


class Difference(NamedTuple):
    program: Program
    place: Place
    old: Any
    new: Any

    @property
    def step(self) -> Step | None:
        turn, index, _ = self.place
        return None if index is None else self.program.turns[turn][index]


class Correction(NamedTuple):
    announcement: str
    explains: Callable[[Difference], bool]
    changes_state: bool = False
    """Whether the program's later results may differ too, and so cannot be compared."""

    @property
    def is_announced(self) -> bool:
        changelog = " ".join((TODAY / "CHANGELOG.md").read_text().split())
        since_then, _ = changelog.split(f"## {PREVIOUS_VERSION} ")
        return self.announcement in since_then


CORRECTIONS: tuple[Correction, ...] = ()
