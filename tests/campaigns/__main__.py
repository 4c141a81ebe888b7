"""Runs campaigns: ``python -m tests.campaigns ledger byzantine --minutes 10``.

Progress is saved after each seed, so the next run resumes. The first failure ends the run with exit
code 1, and prints the command that replays it. A campaign that gets no turn fails the run too.
The first seed is random, and no seed that has passed is played again.
"""

import argparse
import json
import shlex
import sys
import time
import traceback
from collections import Counter
from inspect import signature
from pathlib import Path
from secrets import randbits

sys.path.insert(0, str(Path(__file__).parents[1]))

import conftest  # noqa: F401  (makes Hypothesis's draws depend on the seed alone)
from campaigns.table import CAMPAIGNS, GROUPS, RELEASE_OPTIONS, USUAL_RELEASE_OPTIONS

PROGRAM = "python -m tests.campaigns"
OWN_OPTIONS = {
    "size": (int, "schedules, black-box: schedules per seed; autopilot, open: first peers"),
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
        if options.seed is None and options.replay is None:
            take_turns(runs, options.count, options.minutes)
        else:
            for run in runs:
                run.counts = run.play(options.seed or 0, options.count, options.minutes)
    except KeyboardInterrupt:
        print("interrupted; the same command resumes")
        return 130
    except Exception:
        traceback.print_exc(file=sys.stdout)
        return 1
    for run in runs:
        counts = ", ".join(f"{name} {count:,}" for name, count in sorted(run.counts.items()))
        verdict = f"no failure in {counts}" if run.is_reached else "not reached; allow more time"
        print(f"{run.name}: {verdict}")
    return 0 if all(run.is_reached for run in runs) else 1


def take_turns(runs: list["Run"], count: int | None, minutes: float | None) -> None:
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
        self.seed = saved.get("seed", 1_000 + randbits(40))  # CI uses the seeds from 0 up
        self.counts = Counter(saved.get("counts"))
        self.done = saved.get("done", 0)  # towards the count of an unfinished command
        if options.release:  # earlier seeds may have been played on other code
            self.counts, self.done = Counter(), 0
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
        self.path.parent.mkdir(parents=True, exist_ok=True)
        new = self.path.with_suffix(".new")
        new.write_text(json.dumps({"seed": self.seed, "done": self.done, "counts": self.counts}))
        new.replace(self.path)


def parse(arguments: list[str] | None) -> argparse.Namespace:
    rows = [f"  {name:16} {campaign.summary}" for name, campaign in CAMPAIGNS.items()]
    rows += [f"  {name:16} all of the above up to {[*group][-1]}" for name, group in GROUPS.items()]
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
    parser.add_argument("--release", action="store_true", help="play as much as a release needs")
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
