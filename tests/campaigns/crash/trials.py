"""Crash trials: a series of processes open the same store, and most of them are killed.

``Trial`` runs the processes in one folder, tracks the disk state across them, simulates power
losses on request, and raises ``Violation`` as soon as an invariant fails. ``run_random_trial``
kills processes at a random time, some time after a disk error, or before, during or after a random
write to the store. ``Counts`` accumulates statistics over many trials.
"""

import json
import shutil
from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any

from campaigns.crash.checks import Tally
from campaigns.crash.faulty_io import BROKEN, DEATH, KIND_NAMES, NO_SPACE, Fault
from campaigns.crash.fork_server import ExitStatus, ForkServer
from campaigns.crash.journal import Journal, Observations
from campaigns.crash.power_loss import Disk, Record, read_trace
from campaigns.crash.tasks import FINISHED, VIOLATED, Result, Task

from gossipbook.peer.final import watermark
from gossipbook.peer.watched_files import WatchedFiles

KILLED = -9

LONGEST_TRADE_S = 0.35
"""The maximum time that a process runs before a random kill. Opening the store takes the first few
tens of milliseconds.
"""


class Violation(AssertionError):
    """A violated invariant. ``folder`` contains the evidence."""

    def __init__(self, folder: Path, what: str, *, task: Task) -> None:
        super().__init__(f"{what}\n  task: {json.dumps(task.to_json())}\n  see {folder}")
        self.folder = folder
        self.what = what


@dataclass
class Counts:
    """Statistics over any number of trials."""

    kills: Counter[str] = field(default_factory=Counter)
    """The number of kills by where they occurred: at a random time, or at a kind of disk call."""
    events: Counter[str] = field(default_factory=Counter)
    orders: Counter[str] = field(default_factory=Counter)
    """The number of orders by outcome, keyed by the fields of ``checks.Tally``."""

    @property
    def kill_count(self) -> int:
        return self.kills.total()

    def add_tally(self, tally: Tally) -> None:
        self.orders.update(asdict(tally))

    def __add__(self, other: Counts) -> Counts:
        return Counts(
            self.kills + other.kills, self.events + other.events, self.orders + other.orders
        )

    def lines(self) -> list[str]:
        """Return a human-readable summary."""
        lines = [f"{self.kill_count} kills:"]
        lines += [f"  {count:6} {point}" for point, count in sorted(self.kills.items())]
        for title, counter in (("events", self.events), ("orders", self.orders)):
            lines.append(f"{title}: " + ", ".join(f"{n} {what}" for what, n in counter.items()))
        return lines


class Trial:
    """A series of processes that run in one folder, on the same store."""

    def __init__(
        self,
        server: ForkServer,
        folder: Path,
        seed: int,
        *,
        template: Path | None = None,
        checkpoint_every: int = 0,
    ) -> None:
        """Start in an empty folder, or from a copy of ``template``, the folder of another trial.

        For ``checkpoint_every``, see ``Task``.
        """
        self.folder = folder
        self.counts = Counts()
        self.random = Random(f"life {seed}")
        self.calls: list[Record] = []
        """The disk calls of the last process."""
        self._server = server
        self._seed = seed
        self.checkpoint_every = checkpoint_every
        self._process_count = 0
        if template is not None:
            _copy_as_original(template, folder)
            self._process_count = int((folder / "process-count").read_text())
        self._disk_folder = folder / "disk"
        self._disk_folder.mkdir(parents=True, exist_ok=True)
        self._disk = Disk(self._disk_folder, self.random)

    def start(
        self,
        scenario: str,
        fault: Fault | None = None,
        *,
        kill_after_s: float | None = None,
        **fields: Any,
    ) -> ExitStatus:
        """Run a process until it exits or is killed. Raises Violation."""
        task = Task(
            folder=str(self.folder),
            scenario=scenario,
            seed=self._seed,
            number=self._process_count,
            fault=fault or Fault(),
            checkpoint_every=self.checkpoint_every,
            **{"trace": True, **fields},
        )
        self._process_count += 1
        self._back_up_disk()
        (self.folder / "result.json").unlink(missing_ok=True)
        status = self._server.run(task.to_json(), kill_after_s=kill_after_s)
        fatal_call = self._apply_trace()
        self.counts.events["processes"] += 1
        self._check_exit(status, task)
        if status.code == KILLED:
            self.counts.kills[_kill_location(task, fatal_call, kill_after_s)] += 1
        return status

    def lose_power(self, *, kept: float | None = None) -> None:
        """Simulate a power loss after a kill: some or all of the unsynced data is lost."""
        lost_count = self._disk.lose_power(kept=kept)
        self.counts.events["power losses"] += 1
        self.counts.events["sectors lost"] += lost_count

    @property
    def result(self) -> Result | None:
        """The result of the last process, or None if it was killed."""
        path = self.folder / "result.json"
        if not path.exists():
            return None
        return Result.from_json(json.loads(path.read_text()))

    @property
    def observations(self) -> Observations:
        """The contents of the journal."""
        return Journal(self.folder / "journal").read()

    def keep_as_template(self) -> Path:
        """Return the folder, prepared as a template for other trials."""
        (self.folder / "process-count").write_text(str(self._process_count))
        (self.folder / "trace").unlink(missing_ok=True)
        return self.folder

    def remove(self) -> None:
        shutil.rmtree(self.folder)

    def _back_up_disk(self) -> None:
        """Copy the disk, so that a process that finds a violation can be rerun."""
        before = self.folder / "disk-before"
        shutil.rmtree(before, ignore_errors=True)
        shutil.copytree(self._disk_folder, before)

    def _apply_trace(self) -> str:
        """Apply the trace to the disk model. Return the call at which the process was killed, if
        any.
        """
        path = self.folder / "trace"
        trace = path.read_bytes() if path.exists() else b""
        self._disk.apply_trace(trace)
        path.unlink(missing_ok=True)
        self.calls = list(read_trace(trace))
        deaths = [record for record in self.calls if record.kind & DEATH]
        if not deaths:
            return ""
        name = deaths[-1].name or "the folder"
        return f"{KIND_NAMES[deaths[-1].kind & ~DEATH]} of {name}"

    def _check_exit(self, status: ExitStatus, task: Task) -> None:
        if status.code in (FINISHED, KILLED) and not status.hung:
            return
        if status.code == VIOLATED:
            what = "; ".join(self.observations.violations)
        elif status.hung:
            what = "the process hung"
        else:
            what = f"the process ended with {status.code}"
        log = self.folder / "child.log"
        tail = log.read_text()[-2_000:] if log.exists() else ""
        raise Violation(self.folder, f"{what}\n{tail}", task=task)


def _kill_location(task: Task, fatal_call: str, kill_after_s: float | None) -> str:
    """Describe where a process was killed."""
    if fatal_call:
        return f"{task.fault.action.removeprefix('kill-')} a {fatal_call}"
    if kill_after_s is not None:
        return "at a random time" + (", the disk failing" if task.fault.at else "")
    if task.scenario == "show":
        return "when others had seen its log"
    return f"after a {task.die_after}"


def run_random_trial(
    server: ForkServer, folder: Path, seed: int, *, kills: int, checkpoint_every: int = 0
) -> Counts:
    """Run a trial with ``kills`` random kills, and then check that the store is intact."""
    trial = Trial(server, folder, seed, checkpoint_every=checkpoint_every)
    while trial.counts.kill_count < kills:
        if checkpoint_every and trial.random.random() < 0.2:
            trial.start("trade", absent=True)
        _run_and_kill(trial)
        if trial.random.random() < 0.5:
            trial.lose_power()
    finish(trial)
    trial.remove()
    return trial.counts


def finish(trial: Trial) -> Result:
    """Run two processes without faults: the peers trade and converge, and the store reopens."""
    trial.start("trade", trade_s=0.1)
    trial.start("check")
    result = trial.result
    assert result is not None, "a process that exits normally must write a result"
    trial.counts.add_tally(result.tally)
    return result


def _run_and_kill(trial: Trial) -> None:
    random = trial.random
    at = random.randint(1, random.choice([30, 300]))
    how = random.random()
    if how < 0.3:
        trial.start("trade", kill_after_s=random.uniform(0, LONGEST_TRADE_S))
    elif how < 0.5:
        action, error = random.choice([("fail", BROKEN), ("fail-short", NO_SPACE)])
        kill_after_s = random.uniform(0.1, LONGEST_TRADE_S)
        trial.start("trade", Fault(action, at, error), kill_after_s=kill_after_s)
    else:
        action = random.choice(["kill-before", "kill-inside", "kill-after"])
        trial.start("trade", Fault(action, at))


def _copy_as_original(template: Path, folder: Path) -> None:
    """Copy a template, with watermarks that vouch for the new files. A trial stands for the next
    run on the same disks, whereas copied stores would all begin with a recovery.
    """
    shutil.copytree(template, folder)
    for store in template.rglob("*.db"):
        original = WatchedFiles.of_store(store)
        copy = WatchedFiles.of_store(folder / store.relative_to(template))
        if (found := watermark.Watermark.read(original)).matches(original):
            store_times = found.store_times and watermark._times_of(copy.store)
            key_times = watermark._origin_of(copy)
            replace(found, key_times=key_times, store_times=store_times).write(copy)
