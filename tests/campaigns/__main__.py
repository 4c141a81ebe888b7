"""Runs campaigns: ``python -m tests.campaigns ledger byzantine --minutes 10``.

Progress is saved after each seed, so the next run resumes. The first failure ends the run with exit
code 1, and prints the command that replays it. A campaign that gets no turn fails the run too.
The first seed is random, and no seed that has passed is played again.

With ``--release``, the seeds follow from the version, so that every checkout meets the same ones.
Such a run goes on after a failure, and passes only if ``known_faults.py`` lists each one.
"""

import argparse
import json
import shlex
import sys
import time
import traceback
from collections import Counter
from hashlib import sha256
from inspect import signature
from pathlib import Path
from secrets import randbits

sys.path.insert(0, str(Path(__file__).parents[1]))

import conftest  # noqa: F401  (makes Hypothesis's draws depend on the seed alone)
from campaigns.known_faults import is_known
from campaigns.table import CAMPAIGNS, GROUPS, RELEASE_OPTIONS, USUAL_RELEASE_OPTIONS

import gossipbook
from gossipbook.util.disk import write_file

PROGRAM = "python -m tests.campaigns"
FIRST_SEED = 1_000
"""CI uses the seeds from 0 up."""
MAX_FAILURES_IN_A_ROW = 5
"""So many probably have one cause, with which a release run would never reach its count."""
OWN_OPTIONS = {
    "size": (int, "schedules, black-box, fuzz-tiny: cases per seed; autopilot, open: first peers"),
    "shrink": (int, "black-box, byzantine: 0 reports a failing case as it was drawn"),
    "only": (
        str,
        "a fuzz target, a prefix of crash scripts or of stops' cases, or incidents with commas",
    ),
    "replay": (
        str,
        "play only this Byzantine case, story of folders or stops, or file of a fuzz target",
    ),
    "folder": (Path, "for the fuzz corpus (.fuzz) or the crash stores (in memory)"),
}


def main(arguments: list[str] | None = None) -> int:
    options = parse(arguments)
    runs = [Run(name, options) for name in options.names]
    try:
        if options.seed is not None or options.replay is not None:
            for run in runs:
                run.counts = run.play(options.seed or 0, options.count, options.minutes)
        elif options.release:
            return 0 if Release(*runs).passes() else 1
        else:
            take_turns(runs, options.count, options.minutes)
    except KeyboardInterrupt:
        print(f"interrupted; the same command {'starts again' if options.release else 'resumes'}")
        return 130
    except Exception:
        traceback.print_exc(file=sys.stdout)
        return 1
    for run in runs:
        counts = describe(run.counts)
        verdict = f"no failure in {counts}" if run.is_reached else "not reached; allow more time"
        print(f"{run.name}: {verdict}")
    return 0 if all(run.is_reached for run in runs) else 1


def take_turns(runs: list[Run], count: int | None, minutes: float | None) -> None:
    """Give the campaigns equal time, until each has reached ``count`` or ``minutes`` are over."""
    while unfinished := [run for run in runs if count is None or run.done < count]:
        spent_minutes = sum(run.spent_s for run in runs) / 60
        if minutes is not None and spent_minutes >= minutes:
            break
        run = min(unfinished, key=lambda run: run.spent_s)
        run.advance(count and count - run.done, minutes and minutes / len(runs) - run.spent_s / 60)
    for run in runs:
        run.done = 0
        run.save()


class Run:
    """A campaign with its options and its saved progress."""

    def __init__(self, name: str, options: argparse.Namespace) -> None:
        self.name, self.campaign, self.options = name, CAMPAIGNS[name], options
        self.path = options.state / f"{name}-{options.only or 'all'}.json"
        saved = json.loads(self.path.read_text()) if self.path.exists() else {}
        self.seed = saved.get("seed", FIRST_SEED + randbits(40))
        self.counts = Counter(saved.get("counts"))
        self.done = saved.get("done", 0)  # towards the count of an unfinished command
        self.is_reached = bool(options.count) and self.done >= options.count
        self.spent_s = 0.0

    def advance(self, count: int | None, minutes: float | None) -> None:
        self.save()
        began_s = time.monotonic()
        counts = self.play(self.seed, count, minutes)
        self.spent_s += time.monotonic() - began_s
        self.counts += counts
        self.done += counts[self.campaign.unit]
        print(f"{self.name}: seed {self.seed}; {self.campaign.unit}: {self.done:,}", flush=True)
        self.seed += 1
        self.save()

    def play(self, seed: int, count: int | None, minutes: float | None) -> Counter[str]:
        self.is_reached = True
        offered = vars(self.options) | {"seed": seed, "count": count, "minutes": minutes}
        names = signature(self.campaign.play).parameters
        given = {name: offered[name] for name in names if offered[name] is not None}
        try:
            return self.campaign.play(**given) + Counter(seeds=1)
        except Exception as error:
            flags = shlex.join(f"--{name}={value}" for name, value in given.items())
            error.add_note(f"FAILED; replay: {PROGRAM} {self.name} {flags}")
            raise

    def save(self) -> None:
        write_json(self.path, {"seed": self.seed, "done": self.done, "counts": self.counts})


class Release:
    """Plays the seeds of this version, always from the first, since the code may have changed.

    Only the last seed that has ever failed is saved. Each later run goes at least that far, so that
    a slower machine or a mended earlier seed cannot hide a failure.
    """

    def __init__(self, run: Run) -> None:
        self.run, self.options = run, run.options
        label = f"{run.name}-{gossipbook.__version__}"
        self.seed = FIRST_SEED + int.from_bytes(sha256(label.encode()).digest()[:5])
        self.path = run.path.with_stem(f"{run.path.stem}-{gossipbook.__version__}")
        self.last_failed = json.loads(self.path.read_text()) if self.path.exists() else -1
        self.counts: Counter[str] = Counter()
        self.known: list[str] = []
        self.failed: list[str] = []
        self.failures_in_a_row = 0
        self.began_s = time.monotonic()

    def passes(self) -> bool:
        while self.failures_in_a_row < MAX_FAILURES_IN_A_ROW and (limits := self.next_limits()):
            self.advance(*limits)
        if self.failures_in_a_row == MAX_FAILURES_IN_A_ROW:
            self.failed.append(f"FAILED {MAX_FAILURES_IN_A_ROW} times in a row, and stopped early")
        for line in *self.known, *self.failed, f"passed {describe(self.counts) or 'nothing'}":
            print(f"{self.run.name}: {line}")
        return not self.failed

    def next_limits(self) -> tuple[int | None, float | None] | None:
        """Return the count and the minutes for the next seed, or None if the run is complete."""
        count, minutes = self.options.count, self.options.minutes
        has_verdict = self.counts or self.failed  # known faults alone show nothing
        if self.seed <= self.last_failed or not has_verdict:
            return count, minutes
        if count is not None:
            count -= self.counts[self.run.campaign.unit]
        if minutes is not None:
            minutes -= (time.monotonic() - self.began_s) / 60
        is_complete = any(left is not None and left <= 0 for left in (count, minutes))
        return None if is_complete else (count, minutes)

    def advance(self, count: int | None, minutes: float | None) -> None:
        try:
            self.counts += self.run.play(self.seed, count, minutes)
        except Exception as error:
            traceback.print_exc(file=sys.stdout)
            self.record(error)
        else:
            self.failures_in_a_row = 0
        print(f"{self.run.name}: played seed {self.seed}", flush=True)
        self.seed += 1

    def record(self, error: Exception) -> None:
        self.failures_in_a_row += 1
        self.last_failed = max(self.last_failed, self.seed)
        write_json(self.path, self.last_failed)
        if is_known(self.run.name, self.seed, error):
            self.known.append(f"known fault at seed {self.seed}")
        else:
            self.failed.append(f"FAILED at seed {self.seed}: {error!r:.200}")


def describe(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count:,}" for name, count in sorted(counts.items()))


def write_json(path: Path, value: object) -> None:
    """Replace the file atomically, since a run may be killed at any time."""
    path.parent.mkdir(parents=True, exist_ok=True)
    write_file(path, json.dumps(value), replace=True)


def parse(arguments: list[str] | None) -> argparse.Namespace:
    rows = [f"  {name:18} {campaign.summary}" for name, campaign in CAMPAIGNS.items()]
    rows += [f"  {name:18} all of the above up to {[*group][-1]}" for name, group in GROUPS.items()]
    parser = argparse.ArgumentParser(
        PROGRAM,
        description="\n".join([__doc__, *rows]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="+", choices=[*CAMPAIGNS, *GROUPS], metavar="CAMPAIGN")
    parser.add_argument("--count", type=int, help="seeds, kills or inputs of each campaign")
    parser.add_argument("--minutes", type=float, help="start no further seed after this time")
    parser.add_argument("--seed", type=int, help="play only this seed, and save no progress")
    parser.add_argument("--state", type=Path, default="soak-state", help="folder for the progress")
    parser.add_argument("--release", action="store_true", help="play the seeds of this version")
    for option, (kind, text) in OWN_OPTIONS.items():
        parser.add_argument(f"--{option}", type=kind, help=text)
    options = parser.parse_args(arguments)
    options.names = [*{name: None for word in options.names for name in GROUPS.get(word, [word])}]
    if options.release:
        if len(options.names) > 1:
            parser.error("--release takes one campaign; make release-check plays them all")
        flags = RELEASE_OPTIONS.get(options.names[0], USUAL_RELEASE_OPTIONS)
        parser.parse_args([*options.names, *flags.split()], options)
    is_single = options.seed is not None or options.replay is not None
    limits = [limit for limit in (options.count, options.minutes) if limit is not None]
    if not is_single and min(limits, default=-1) < 0:
        parser.error("give --seed, or a --count or --minutes that is not negative")
    taken = {key for name in options.names for key in signature(CAMPAIGNS[name].play).parameters}
    for option in [*OWN_OPTIONS, "count", "minutes"] if is_single else OWN_OPTIONS:
        if getattr(options, option) is not None and option not in taken:
            parser.error(f"--{option} has no effect on this run; leave it out")
    return options


if __name__ == "__main__":
    sys.exit(main())
