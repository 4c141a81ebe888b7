"""The steps in the life of a market's folders, and the stories that are made of them.

Ann founds the market. Bob, Cat and Dan are her guests, as far as the story has them.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

NAMES = ("ann", "bob", "cat", "dan")

OF_ANY_MEMBER = ("stop", "crash", "start", "copy", "start_copy", "lose_store", "old_store", "clock")
HAND_OVERS = ("demote", "replace")
"""The sole witness admits her successor and demotes herself, or replaces her key by his."""

MAX_RANDOM_STEPS = 8


class Step(NamedTuple):
    action: str
    member: str = ""

    def __str__(self) -> str:
        return f"{self.action} {self.member}".strip()


@dataclass(frozen=True)
class Story:
    """``seed`` decides the rest: pauses, who listens, whether the witness trades, and so on."""

    steps: tuple[Step, ...]
    guests: int
    seed: int

    def __str__(self) -> str:
        return f"{self.guests} guests, seed {self.seed}: {', '.join(map(str, self.steps))}"

    @classmethod
    def parse(cls, text: str) -> "Story":
        """Return the story with this ``str``."""
        head, _, steps = text.partition(":")
        guests, _, _, seed = head.split()
        parsed = [Step(*step.split()) for step in steps.split(",") if step.strip()]
        return cls(tuple(parsed), int(guests), int(seed))

    @property
    def names(self) -> tuple[str, ...]:
        return NAMES[: 1 + self.guests]


@dataclass(frozen=True)
class _Situation:
    """What decides whether a step is possible."""

    running: tuple[tuple[str, str], ...]
    """The (member, "original" or "copy") that run, in the order of their starts."""
    copied: frozenset[str] = frozenset()
    away: frozenset[str] = frozenset()
    witness: str = "ann"
    retired: frozenset[str] = frozenset()

    def runs(self, member):
        return any(name == member for name, _ in self.running)


def _first_situation(guests):
    """With several guests, the last has gone home early, and so holds an old history."""
    present = NAMES[: guests if guests > 1 else 2]
    return _Situation(tuple((name, "original") for name in present))


def _after(situation, step, names):
    """Return the situation after a step, or None if the step is impossible."""
    action, member = step
    running = situation.running
    own = [process for process in running if process[0] == member]
    if member in situation.away:
        return None
    if action in ("stop", "crash"):
        others = tuple(process for process in running if process not in own[-1:])
        return replace(situation, running=others) if own else None
    if action in ("start", "start_copy"):
        process = member, "original" if action == "start" else "copy"
        is_missing = action == "start_copy" and member not in situation.copied
        is_possible = process not in running and not is_missing
        return replace(situation, running=(*running, process)) if is_possible else None
    if action == "copy":
        is_free = (member, "copy") not in running
        return replace(situation, copied=situation.copied | {member}) if is_free else None
    if action in ("lose_store", "old_store"):
        others = tuple(process for process in running if process not in own[-1:])
        return replace(situation, running=others)
    if action == "away":
        others = tuple(process for process in running if process not in own)
        is_guest = member != situation.witness
        return (
            replace(situation, running=others, away=situation.away | {member}) if is_guest else None
        )
    if action in HAND_OVERS:
        return _after_hand_over(situation, action, names)
    return situation


def _after_hand_over(situation, action, names):
    giver = situation.witness
    takers = [name for name in names if name != giver and name not in situation.retired]
    taker = next(filter(situation.runs, takers), None)
    if taker is None or not situation.runs(giver):
        return None
    retired = situation.retired | ({giver} if action == "replace" else set())
    return replace(situation, witness=taker, retired=retired)


def _steps_of(members):
    steps = [Step(action, member) for member in members for action in OF_ANY_MEMBER]
    return [*steps, *(Step("away", member) for member in members), *map(Step, HAND_OVERS)]


def _sequences(situation, length, names) -> Iterator[tuple[Step, ...]]:
    yield ()
    if length == 0:
        return
    for step in _steps_of(NAMES[:2]):
        if after := _after(situation, step, names):
            yield from ((step, *rest) for rest in _sequences(after, length - 1, names))


def short_stories(length=3) -> list[Story]:
    """Return every possible sequence of up to so many steps of Ann and Bob, shortest first. They
    take turns at having one, two and three guests.
    """
    sequences = sorted(_sequences(_first_situation(1), length, NAMES[:2]), key=len)
    return [Story(steps, 1 + number % 3, number) for number, steps in enumerate(sequences)]


def draw_story(seed) -> Story:
    """Return a random story about all members. Most of its steps concern the witness."""
    draw = random.Random(seed)
    guests = draw.randint(1, 3)
    names, situation, steps = NAMES[: 1 + guests], _first_situation(guests), []
    for _ in range(draw.randint(4, MAX_RANDOM_STEPS)):
        members = [situation.witness] if draw.random() < 0.5 else names
        possible = [step for step in _steps_of(members) if _after(situation, step, names)]
        weights = [3 if step.action.startswith("start") else 1 for step in possible]
        steps += draw.choices(possible, weights)
        situation = _after(situation, steps[-1], names)
    return Story(tuple(steps), guests, seed)
