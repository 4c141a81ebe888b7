"""The wrong results of the previous release, which are the only ones that may differ from today's.

A row recognizes its fault as narrowly as it can, and counts only if it quotes the changelog.
"""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from campaigns.differential.player import Place
from campaigns.differential.programs import (
    Amend,
    AwaitClose,
    BillRound,
    Cut,
    Listing,
    Order,
    Program,
    Retry,
    Step,
    Stop,
)
from campaigns.e2e.machines import TODAY

PREVIOUS_VERSION = "0.15.0"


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


class _LoneHalt(NamedTuple):
    """A halt by a host who has restarted, and has not been linked to the guest since."""

    symbol: str
    turn: int
    stopped_turn: int
    sealed_turn: int
    """The turn of the last order before that stop, or 0. The held time is no earlier."""


def _lone_halts(program: Program) -> Iterator[_LoneHalt]:
    stopped_turn, sealed_turn, has_guest_ordered = None, 0, False
    for turn, steps in enumerate(program.turns):
        for step in steps:
            match step:
                case Stop("host") if stopped_turn is None:
                    stopped_turn = turn
                case Order("guest"):
                    stopped_turn, sealed_turn, has_guest_ordered = None, turn, True
                case Order("host") if stopped_turn is None:
                    sealed_turn = turn
                case AwaitClose("guest") | BillRound() | Cut():
                    stopped_turn = None
                case Retry("guest") | Amend("guest") if has_guest_ordered:
                    stopped_turn = None
                case Listing(symbol, "halt") if stopped_turn is not None:
                    yield _LoneHalt(symbol, turn, stopped_turn, sealed_turn)


def lone_halt_has_the_held_time(difference: Difference) -> bool:
    """A halt ends orders at its seal's time, which stands still until a member has linked."""
    program, place, old, new = difference
    if not place.name.endswith("last expiry") or old is None or new is None:
        return False
    return any(
        halt.sealed_turn <= new < old
        and halt.stopped_turn <= old <= halt.turn <= place.turn
        and (difference.step is not None or f": {halt.symbol} order " in place.name)
        for halt in _lone_halts(program)
    )


CORRECTIONS: tuple[Correction, ...] = (
    Correction(
        "A sole witness's [absence](docs/final_trades.md#when-the-host-is-away) does not count as "
        "time.",
        lone_halt_has_the_held_time,
    ),
)
