"""The steps in the life of a market's folders, and the stories that are made of them.

Ann founds the market. Bob, Cat and Dan are her guests, as far as the story has them. Eve is
the guest who may join later.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

NAMES = ("ann", "bob", "cat", "dan")
LATE_GUEST = "eve"

LOSSES = ("lose_store", "old_store", "lose_folder", "restore_backup")
"""An old store is a plain copy, and a backup comes from `gossipbook backup`. Either is from any
earlier moment, and joins what is left of the folder.
"""
OF_ANY_MEMBER = ("stop", "crash", "start", "copy", "start_copy", *LOSSES, "clock")
HAND_OVERS = ("demote", "replace")
"""The sole witness admits her successor and demotes herself, or replaces her key by his."""

MAX_RANDOM_STEPS = 8

RECOVERY_SHARE = 0.35
"""The random stories that follow ``_recovery_plot``, which independent steps would hardly form."""
DETOUR_SHARE = 0.15
"""The steps of a plot that a random step precedes."""
CHOWN_SHARE = 0.15
"""The steps of a random story that a change of owner and mode follows."""
RECOVERIES = (
    ("lose_store", "start"),
    ("old_store", "start"),
    ("restore_backup", "start"),
    ("lose_folder", "start"),
    ("lose_folder", "old_store", "start"),
    ("lose_folder", "restore_backup", "start"),
)


class Step(NamedTuple):
    action: str
    member: str = ""

    def __str__(self) -> str:
        return f"{self.action} {self.member}".strip()


WAIT = Step("wait")
"""Lets a recovery run its course, before the users begin to mend things. Only plots have it."""

BY_PATH = Step("by_path")
"""From then on, each start gives ``open_peer`` a ``Keypair`` and the path of the store."""

WARY = Step("wary")
"""From then on, a sole witness is told to rejoin only once the others have been started."""


@dataclass(frozen=True)
class Story:
    """``seed`` decides the rest: pauses, who listens, whether the witness trades, and so on."""

    steps: tuple[Step, ...]
    guests: int
    seed: int

    def __str__(self) -> str:
        return f"{self.guests} guests, seed {self.seed}: {', '.join(map(str, self.steps))}"

    @classmethod
    def parse(cls, text: str) -> Story:
        """Return the story with this ``str``."""
        head, _, steps = text.partition(":")
        guests, _, _, seed = head.split()
        parsed = [Step(*step.split()) for step in steps.split(",") if step.strip()]
        return cls(tuple(parsed), int(guests), int(seed))

    @property
    def first_names(self) -> tuple[str, ...]:
        """The members who are there before the first step."""
        return NAMES[: 1 + self.guests]


@dataclass(frozen=True)
class _Situation:
    """What decides whether a step is possible."""

    names: tuple[str, ...]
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
    return _Situation(NAMES[: 1 + guests], tuple((name, "original") for name in present))


def _after(situation, step):
    """Return the situation after a step, or None if the step is impossible."""
    action, member = step
    running = situation.running
    own = [process for process in running if process[0] == member]
    if action == "join":
        is_possible = member not in situation.names and situation.runs(situation.witness)
        names, running = (*situation.names, member), (*running, (member, "original"))
        return replace(situation, names=names, running=running) if is_possible else None
    if member in situation.away or member not in ("", *situation.names):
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
    if action in LOSSES:
        others = tuple(process for process in running if process not in own[-1:])
        return replace(situation, running=others)
    if action == "away":
        others = tuple(process for process in running if process not in own)
        is_guest = member != situation.witness
        return (
            replace(situation, running=others, away=situation.away | {member}) if is_guest else None
        )
    if action in HAND_OVERS:
        return _after_hand_over(situation, action)
    return situation


def _after_hand_over(situation, action):
    giver = situation.witness
    takers = [name for name in situation.names if name != giver and name not in situation.retired]
    taker = next(filter(situation.runs, takers), None)
    if taker is None or not situation.runs(giver):
        return None
    retired = situation.retired | ({giver} if action == "replace" else set())
    return replace(situation, witness=taker, retired=retired)


def _steps_of(members):
    steps = [Step(action, member) for member in members for action in OF_ANY_MEMBER]
    steps += [Step("away", member) for member in members]
    return [*steps, *map(Step, HAND_OVERS), Step("join", LATE_GUEST)]


def _sequences(situation, length) -> Iterator[tuple[Step, ...]]:
    yield ()
    if length == 0:
        return
    for step in _steps_of(NAMES[:2]):
        if after := _after(situation, step):
            yield from ((step, *rest) for rest in _sequences(after, length - 1))


def short_stories(length=3) -> list[Story]:
    """Return every possible sequence of up to so many steps of Ann and Bob, shortest first. They
    take turns at having one, two and three guests.
    """
    sequences = sorted(_sequences(_first_situation(1), length), key=len)
    return [Story(steps, 1 + number % 3, number) for number, steps in enumerate(sequences)]


def draw_story(seed) -> Story:
    """Return a random story about all members. Most of its steps concern the witness."""
    draw = random.Random(seed)
    chowns = random.Random(f"chown {seed}")  # leaves the seed's other steps as they are
    guests = draw.randint(1, 3)
    situation, steps = _first_situation(guests), []
    if draw.random() < RECOVERY_SHARE:
        plot = _recovery_plot(draw, situation)
    else:
        plot = [None] * draw.randint(4, MAX_RANDOM_STEPS)
    for planned in plot:  # an impossible step is left out
        step = planned or _draw_step(draw, situation)
        if after := _after(situation, step):
            steps.append(step)
            situation = after
            if chowns.random() < CHOWN_SHARE:
                steps.append(Step("chown", chowns.choice([situation.witness, "ann"])))
    return Story(tuple(steps), guests, seed)


def _draw_step(draw, situation):
    members = [situation.witness] if draw.random() < 0.5 else situation.names
    possible = [step for step in _steps_of(members) if _after(situation, step)]
    weights = [3 if step.action.startswith("start") else 1 for step in possible]
    return draw.choices(possible, weights)[0]


def _recovery_plot(draw, situation):
    """Return steps in which Ann recovers among guests who are out of date. The one who is not has
    mostly joined after they left. It runs all the time, or starts after her. None stands for a
    random step.
    """
    guests = situation.names[1:]
    current = draw.choice([LATE_GUEST, LATE_GUEST, "bob"]) if len(guests) > 1 else LATE_GUEST
    stale = [guest for guest in guests if guest != current]
    steps = [*(Step("stop", guest) for guest in stale), Step("join", current)]
    if draw.random() < 0.7:
        steps.append(Step("stop", current))
    *losses, start = (Step(action, "ann") for action in draw.choice(RECOVERIES))
    returning = draw.sample(stale, draw.choice([1, len(stale), len(stale)]))
    steps += [*losses, *(Step("start", guest) for guest in returning), start]
    ending = [Step("start", current), WAIT]
    if draw.random() < 0.3:
        ending.reverse()
    plot = []
    for step in [*steps, *ending]:
        plot += [None, step] if draw.random() < DETOUR_SHARE else [step]
    return plot
