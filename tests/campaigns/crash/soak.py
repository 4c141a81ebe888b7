"""Crash soak test: ``python -m tests.campaigns.crash.soak``, or ``make soak-crash``.

    --kills 1000      run random trials until this many processes were killed
    --scripts         also kill and fail every call of every script in ``scripted`` (takes an hour)
    --only ledger     run only the scripts whose names have this prefix

Progress is saved in a state file, so an interrupted soak resumes. The first violation ends the soak
with exit code 1. The trial's folder is then saved, with the store before and after the last process
and the journal, and the failing task is printed.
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

sys.path.insert(0, str(Path(__file__).parents[2]))

from campaigns.crash.child import CHECKPOINT_EVERY
from campaigns.crash.faulty_io import build, unsupported_reason
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.scratch import keeping_evidence, scratch
from campaigns.crash.scripted import PREPARE, ScriptRunner
from campaigns.crash.trials import Counts, Violation, run_random_trial

KILLS_PER_TRIAL = 20
CASES_PER_SAVE = 50


@dataclass
class Progress:
    """The resumable state of a soak."""

    path: Path
    """The path of the file in which the progress is saved."""
    next_seed: int = field(default_factory=lambda: 1_000 + randbits(40))
    """The next trial's seed. CI uses the seeds from 0 up, so a soak starts at a random one."""
    scripts: Counter[str] = field(default_factory=Counter)
    """The number of completed cases, by script and fault type."""
    counts: Counts = field(default_factory=Counts)

    def save(self) -> None:
        temporary = self.path.with_suffix(".new")
        temporary.write_bytes(pickle.dumps(self))
        temporary.replace(self.path)

    def report(self, what: str) -> None:
        print(f"{what}; {self.counts.kill_count} kills", flush=True)


def run_trials(server: ForkServer, folder: Path, progress: Progress, kills: int) -> None:
    """Run random trials until the total number of kills reaches ``kills``."""
    while progress.counts.kill_count < kills:
        seed = progress.next_seed
        name = f"trial-{seed}"
        progress.counts += _run_trial(server, folder / name, seed)
        progress.next_seed += 1
        progress.save()
        progress.report(name)


def _run_trial(server: ForkServer, folder: Path, seed: int) -> Counts:
    """Run one random trial. With an odd seed, the submitter is a witness."""
    checkpoint_every = CHECKPOINT_EVERY if seed % 2 else 0
    return run_random_trial(
        server, folder, seed, kills=KILLS_PER_TRIAL, checkpoint_every=checkpoint_every
    )


def run_scripts(server: ForkServer, folder: Path, progress: Progress, only: str) -> None:
    """Run the remaining cases of every script whose name starts with ``only``."""
    for name in [name for name in PREPARE if name.startswith(only)]:
        runner = ScriptRunner(server, folder)
        script = runner.script(name)
        for part, cases in (("kills", list(script.kills())), ("failures", list(script.failures()))):
            key = f"{name}, {part}"
            while (done := progress.scripts[key]) < len(cases):
                for case in cases[done : done + CASES_PER_SAVE]:
                    progress.counts += runner.play(case)
                    done += 1
                progress.scripts[key] = done
                progress.save()
                progress.report(f"{key}: {done} of {len(cases)} cases")


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Kill peers, and fail their disks.")
    parser.add_argument("--kills", type=int, default=1_000, help="random kills (default 1000)")
    parser.add_argument("--scripts", action="store_true", help="also run all scripted faults")
    parser.add_argument("--only", default="", help="prefix of the scripts to run")
    parser.add_argument("--state", type=Path, default=Path("soak-crash.state"))
    parser.add_argument("--seed", type=int, help="run one trial with this seed, and stop")
    parser.add_argument("--folder", type=Path, help="folder for the stores (default: in memory)")
    parser.add_argument("--package", type=Path, help="import gossipbook from this folder instead")
    options = parser.parse_args(arguments)

    reason = unsupported_reason()
    if reason is not None:
        print(f"cannot run: {reason}")
        return 2
    with scratch(options.folder) as folder:
        library = build(folder)
        with ForkServer(library, package=options.package) as server:
            return _soak(options, server, folder)


def _soak(options: argparse.Namespace, server: ForkServer, folder: Path) -> int:
    if options.seed is not None:
        return _run_and_report(
            lambda: print(*_run_trial(server, folder / "trial", options.seed).lines())
        )
    progress = Progress(options.state)
    if options.state.exists():
        progress = pickle.loads(options.state.read_bytes())
        print(f"resuming {options.state}")

    def everything() -> None:
        run_trials(server, folder, progress, options.kills)
        if options.scripts:
            run_scripts(server, folder, progress, options.only)

    code = _run_and_report(everything)
    print(*progress.counts.lines(), sep="\n")
    if code == 0:
        print("no violation")
    return code


def _run_and_report(work: Callable[[], None]) -> int:
    """Call ``work``, save the evidence of any violation, and return the exit code."""
    try:
        with keeping_evidence(Path.cwd()):
            work()
    except Violation as violation:
        print(f"VIOLATION: {violation}", *violation.__notes__, sep="\n")
        return 1
    except KeyboardInterrupt:
        print("interrupted; progress is saved in the state file")
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
