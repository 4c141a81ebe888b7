"""The wrong results of earlier releases, which are the only ones that may differ from today's.

A row recognizes its fault as narrowly as it can, and quotes the changelog's announcement.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from campaigns.differential.player import Place
from campaigns.differential.programs import (
    AwaitClose,
    Ban,
    BillRound,
    Cut,
    Heal,
    Listing,
    Order,
    Program,
    Step,
)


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

    def listings_heard_in(self, turn: int) -> list[Listing]:
        """Return those that reach the step's peer in a turn: after an outage, all made in it."""
        first = turn
        if self.step.who == "guest" and self._has(Heal, in_turn=turn - 1):
            first = max(each for each in range(turn) if self._has(Cut, in_turn=each))
        return [listing for each in range(first, turn + 1) for listing in self.listings_in(each)]

    def _has(self, kind: type, *, in_turn: int) -> bool:
        return any(isinstance(step, kind) for step in self.program.turns[in_turn])


class Correction(NamedTuple):
    releases: tuple[str, ...]
    announcement: str
    explains: Callable[[Difference], bool]
    changes_state: bool = False
    """Whether the program's later results may differ too, and so cannot be compared."""


def closed_order_lost_its_expiry(difference: Difference) -> bool:
    return difference.place.name.endswith("last expiry") and difference.old is None


def order_ended_before_the_extension(difference: Difference) -> bool:
    step, (_, place, old, new) = difference.step, difference
    if not isinstance(step, Order) or place.name not in ("expires", "last expiry") or old is None:
        return False
    is_extended = any(
        "closes" in listing.clear or (isinstance(listing.closes, int) and listing.closes > old)
        for listing in difference.listings_in(place.turn)
    )
    return is_extended and (new is None or new > old)


def overtime_ended_the_wait(difference: Difference) -> bool:
    step, (_, _, old, new) = difference.step, difference
    if not isinstance(step, AwaitClose) or old is None or (new is not None and new < old):
        return False
    listings = difference.listings_heard_in(old)
    is_new_round = any(listing.closes == "halt" or listing.opens for listing in listings)
    return not is_new_round and any(each.closes or "closes" in each.clear for each in listings)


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
    Correction(("0.7",), "A closed order keeps its `expires`", closed_order_lost_its_expiry),
    Correction(
        ("0.7",),
        "An order that follows an extension of the hours rests until the new close",
        order_ended_before_the_extension,
        changes_state=True,
    ),
    Correction(("0.7",), "`wait_until_closed` took overtime for a close", overtime_ended_the_wait),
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
