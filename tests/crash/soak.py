"""Kills and failing disks by the thousand: ``python -m tests.crash.soak``, or ``make soak-crash``.

    --kills 1000      lives of stores whose process is killed again and again, until so many kills
    --scripts         besides, every script of ``scripted``: every call killed and failed (an hour)
    --only ledger     of the scripts, those whose names begin so

What was done is kept in a state file, so a soak that was interrupted goes on where it stopped. The
first violation ends it with exit code 1: the folder of that life is kept, with the store as it was
before and after the last process, what the world knew, and the task to run again.
"""

from __future__ import annotations

import argparse
import pickle
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from secrets import randbits

sys.path.insert(0, str(Path(__file__).parent.parent))

from crash.child import CHECKPOINT_EVERY
from crash.faulty_io import build, why_impossible
from crash.fork_server import ForkServer
from crash.lives import Counts, Violation, live
from crash.scratch import keeping_evidence, scratch
from crash.scripted import PREPARE, Stage

KILLS_PER_LIFE = 20
CASES_PER_SAVE = 50


@dataclass
class Progress:
    """What was done so far."""

    path: Path
    """The state file."""
    next_seed: int = field(default_factory=lambda: 1_000 + randbits(40))
    """CI uses the seeds from 0 up: a soak starts somewhere else each time."""
    scripts: Counter[str] = field(default_factory=Counter)
    """For each part of a script: how many of its cases were played."""
    counts: Counts = field(default_factory=Counts)

    def save(self) -> None:
        temporary = self.path.with_suffix(".new")
        temporary.write_bytes(pickle.dumps(self))
        temporary.replace(self.path)

    def tell(self, what: str) -> None:
        print(f"{what}; {self.counts.kill_count} kills", flush=True)


def live_until(server: ForkServer, folder: Path, progress: Progress, kills: int) -> None:
    """Lives with random deaths, until so many were counted."""
    while progress.counts.kill_count < kills:
        seed = progress.next_seed
        name = f"life-{seed}"
        progress.counts += _live(server, folder / name, seed)
        progress.next_seed += 1
        progress.save()
        progress.tell(name)


def _live(server: ForkServer, folder: Path, seed: int) -> Counts:
    """Every second life is that of a witness."""
    checkpoint_every = CHECKPOINT_EVERY if seed % 2 else 0
    return live(server, folder, seed, kills=KILLS_PER_LIFE, checkpoint_every=checkpoint_every)


def play_scripts(server: ForkServer, folder: Path, progress: Progress, only: str) -> None:
    """Every case of every script whose name begins with ``only``, from where we stopped."""
    for name in [name for name in PREPARE if name.startswith(only)]:
        stage = Stage(server, folder)
        script = stage.script(name)
        for part, cases in (("kills", list(script.kills())), ("failures", list(script.failures()))):
            key = f"{name}, {part}"
            while (done := progress.scripts[key]) < len(cases):
                for case in cases[done : done + CASES_PER_SAVE]:
                    progress.counts += stage.play(case)
                    done += 1
                progress.scripts[key] = done
                progress.save()
                progress.tell(f"{key}: {done} of {len(cases)} cases")


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Kill peers, and fail their disks.")
    parser.add_argument("--kills", type=int, default=1_000, help="random kills (default 1000)")
    parser.add_argument("--scripts", action="store_true", help="every call of every script, too")
    parser.add_argument("--only", default="", help="the scripts whose names begin so")
    parser.add_argument("--state", type=Path, default=Path("soak-crash.state"))
    parser.add_argument("--seed", type=int, help="live one life with this seed, and stop")
    parser.add_argument("--folder", type=Path, help="where the stores lie (default: in memory)")
    parser.add_argument("--package", type=Path, help="import gossipbook from this folder instead")
    options = parser.parse_args(arguments)

    impossible = why_impossible()
    if impossible is not None:
        print(f"no soak: {impossible}")
        return 2
    with scratch(options.folder) as folder:
        library = build(folder)
        with ForkServer(library, package=options.package) as server:
            return _soak(options, server, folder)


def _soak(options: argparse.Namespace, server: ForkServer, folder: Path) -> int:
    if options.seed is not None:
        return _watch(lambda: print(*_live(server, folder / "life", options.seed).lines()))
    progress = Progress(options.state)
    if options.state.exists():
        progress = pickle.loads(options.state.read_bytes())
        print(f"going on with {options.state}")

    def everything() -> None:
        live_until(server, folder, progress, options.kills)
        if options.scripts:
            play_scripts(server, folder, progress, options.only)

    code = _watch(everything)
    print(*progress.counts.lines(), sep="\n")
    if code == 0:
        print("no violation")
    return code


def _watch(work: Callable[[], None]) -> int:
    """Do it, and keep what shows a violation; the exit code."""
    try:
        with keeping_evidence(Path.cwd()):
            work()
    except Violation as violation:
        print(f"VIOLATION: {violation}", *violation.__notes__, sep="\n")
        return 1
    except KeyboardInterrupt:
        print("interrupted; what was finished is in the state file")
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
