"""The wrong results of earlier releases, which are the only ones that may differ from today's.

A row recognizes its fault as narrowly as it can, and quotes the changelog's announcement.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from campaigns.differential.player import Place
from campaigns.differential.programs import Ban, BillRound, Listing, Program, Step


class Difference(NamedTuple):
    program: Program
    place: Place
    old: Any
    new: Any

    @property
    def step(self) -> Step | None:
        turn, index, _ = self.place
        return None if index is None else self.program.turns[turn][index]

    def listings_in(self, turn: int) -> list[Listing]:
        """Return a turn's listings of the step's market."""
        steps = self.program.turns[turn]
        return [s for s in steps if isinstance(s, Listing) and s.symbol == self.step.symbol]


class Correction(NamedTuple):
    releases: tuple[str, ...]
    announcement: str
    explains: Callable[[Difference], bool]
    changes_state: bool = False
    """Whether the program's later results may differ too, and so cannot be compared."""


def bill_included_the_next_round(difference: Difference) -> bool:
    """The bill of a halted round had trades of the next one, which the next bill then lacked."""
    step, (program, place, old, new) = difference.step, difference
    if place.name != "bill" or old is None or new is None:
        return False
    billed_turns = [
        turn
        for turn, steps in enumerate(program.turns[: place.turn + 1])
        if any(isinstance(each, BillRound) and each.symbol == step.symbol for each in steps)
    ]
    return any(_reopens_after_halt(difference.listings_in(turn)) for turn in billed_turns[-2:])


def ban_of_a_stranger_raised(difference: Difference) -> bool:
    step, (_, _, old, new) = difference.step, difference
    return isinstance(step, Ban) and (old, new) == ("UsageError", None)


def _reopens_after_halt(listings: list[Listing]) -> bool:
    return any(listing.closes == "halt" for listing in listings[:-1])


CORRECTIONS = (
    Correction(
        ("0.8",),
        "After a halt and a quick reopening, a bill could include the next round",
        bill_included_the_next_round,
    ),
    Correction(
        ("0.8",),
        "returns for `Remove` or `Demote` of a key that never joined",
        ban_of_a_stranger_raised,
    ),
)
