"""The differential campaign: a program has the same results today as in the previous release,
except for those in ``corrections.py``. It needs git and the project's history.
"""

import atexit
import shutil
from collections import Counter
from functools import cache
from pathlib import Path
from tempfile import mkdtemp
from types import ModuleType

from campaigns.differential.corrections import CORRECTIONS, Difference
from campaigns.differential.player import Results, play
from campaigns.differential.programs import Program, draw_program
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.upgrade.mixed_network import import_release

import gossipbook

ABSENT = "no such result"


class ChangedResult(AssertionError):
    """A result differs from that of the previous release, and no correction explains it."""


def play_seed(seed: int) -> Counter[str]:
    return check_program(draw_program(seed), _previous_release())


def check_program(program: Program, previous: ModuleType) -> Counter[str]:
    """Compare today's results with those of the previous release's package."""
    today = play(program, gossipbook)
    counts = Counter(trades=sum(map(len, _last_ledgers(today))))
    return counts + compare(program, old=play(program, previous), new=today)


def compare(program: Program, *, old: Results, new: Results) -> Counter[str]:
    """Count the equal and the corrected results. Raises ChangedResult for any other."""
    counts = Counter[str]()
    corrections = [each for each in CORRECTIONS if each.is_announced]
    for place in new | old:
        difference = Difference(program, place, old.get(place, ABSENT), new.get(place, ABSENT))
        if difference.old == difference.new:
            counts["equal results"] += 1
            continue
        is_in_both = place in old and place in new
        found = [each for each in corrections if is_in_both and each.explains(difference)]
        if not found:
            change = f"{place} is {difference.new!r}, and was {difference.old!r}"
            raise ChangedResult(f"{change}:\n{program}")
        counts[found[0].explains.__name__] += 1
        if found[0].changes_state:
            break
    return counts


def _last_ledgers(results: Results) -> list[list]:
    by_name = {place.name: value for place, value in results.items()}
    return [by_name[name] for name in by_name if name.startswith("host") and "ledger" in name]


@cache
def _previous_release() -> ModuleType:
    folder = Path(mkdtemp())
    atexit.register(shutil.rmtree, folder)
    return import_release(PREVIOUS_RELEASE, folder / PREVIOUS_RELEASE)
