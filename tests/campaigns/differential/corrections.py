"""The wrong results of earlier releases, which are the only ones that may differ from today's.

A row recognizes its fault as narrowly as it can, and quotes the changelog's announcement.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from campaigns.differential.player import Place
from campaigns.differential.programs import AwaitClose, Listing, Order, Program, Step


class Difference(NamedTuple):
    program: Program
    place: Place
    old: Any
    new: Any

    @property
    def step(self) -> Step | None:
        turn, index, _ = self.place
        return None if index is None else self.program.turns[turn][index]

    def listings_in(self, turn: int | None) -> list[Listing]:
        """Return a turn's listings of the step's market."""
        steps = [] if turn is None else self.program.turns[turn]
        return [s for s in steps if isinstance(s, Listing) and s.symbol == self.step.symbol]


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
    listings = difference.listings_in(old)
    is_new_round = any(listing.closes == "halt" or listing.opens for listing in listings)
    return not is_new_round and any(each.closes or "closes" in each.clear for each in listings)


def wait_missed_the_end_of_a_round(difference: Difference) -> bool:
    step, (_, _, old, new) = difference.step, difference
    if not isinstance(step, AwaitClose) or new is None or (old is not None and old < new):
        return False
    return any(each.closes == "halt" or each.opens for each in difference.listings_in(new))


CORRECTIONS = (
    Correction(("0.6", "0.7"), "A closed order keeps its `expires`", closed_order_lost_its_expiry),
    Correction(
        ("0.7",),
        "An order that follows an extension of the hours rests until the new close",
        order_ended_before_the_extension,
        changes_state=True,
    ),
    Correction(("0.7",), "`wait_until_closed` took overtime for a close", overtime_ended_the_wait),
    Correction(("0.6",), "`wait_until_closed` could miss a close", wait_missed_the_end_of_a_round),
)
