"""Exhaustive disk fault injection: every kind of fault at every disk call of a fixed script.

A script is a deterministic process (``child``), so the calls that modify its files can be numbered.
``Script`` generates a case for each call and fault, and ``ScriptRunner`` runs the cases. The
process is killed at the call, or the call fails and the process continues, is killed later, or
loses power. A process on a healthy disk then checks all invariants. The scripts::

    starting       a new store, thirty submissions, and a clean shutdown
    recovering     a store is reopened after a kill
    checkpointing  enough submissions that SQLite moves its write-ahead log into the main file
    repairing      a corrupt store is opened, moved aside and rewritten
    pruning        a witness signs checkpoints, and prunes the history before them
    returning      a witness that was offline installs a checkpoint from the others
    joining        a new peer installs a checkpoint from the others

More scripts are in ``continuation`` (continuations and listings) and in ``ledger``.
"""

import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from campaigns.crash import continuation, ledger
from campaigns.crash.child import CHECKPOINT_EVERY, WITNESS
from campaigns.crash.faulty_io import BROKEN, NO_SPACE, SYNC, WRITE, Fault
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.power_loss import Record
from campaigns.crash.trials import Counts, Trial
from support.store_ledgers import flip_bit

SEED = 1
PAGE_BYTES = 4096

KILLS = ("kill-before", "kill-inside", "kill-after")

FAILURES = (
    Fault("fail", error=BROKEN),
    Fault("fail", error=BROKEN, lasting=True),
    Fault("fail-short", error=NO_SPACE, kinds=WRITE),
    Fault("fail", error=NO_SPACE, kinds=WRITE, lasting=True),
)
"""The injected I/O errors. A full disk fails only writes."""


@dataclass(frozen=True)
class Case:
    """One test case: a disk fault in a script, and the kills or power loss that follow it."""

    script: str
    fault: Fault
    die_after: str = ""
    shown: bool = False
    """Whether the next process replicates its log to other peers, and is then killed."""
    power_loss: bool = False

    def __str__(self) -> str:
        parts = [f"{self.script}: {self.fault}"]
        parts += [f"death after the {self.die_after}"] if self.die_after else []
        parts += ["restart, shown to others"] if self.shown else []
        parts += ["power loss"] if self.power_loss else []
        return ", ".join(parts)


@dataclass
class Script:
    """A deterministic workload, and the disk calls that it makes when no fault is injected."""

    name: str
    waves: int
    template: Path | None = None
    corrupted: bool = False
    checkpoint_every: int = 0
    scenario: str = "script"
    """The name of a scenario in the module ``child``, ``continuation`` or ``ledger``."""
    calls: Sequence[Record] = ()
    places: Sequence[int] = ()
    """The numbers of the disk calls at which to inject faults, counted from 1."""

    def cases(self) -> Iterator[Case]:
        yield from self.kills()
        yield from self.failures()

    def call_of(self, case: Case) -> Record:
        """Return the disk call at which the case's fault is injected."""
        kinds = case.fault.kinds
        return [call for call in self.calls if call.kind & kinds][case.fault.at - 1]

    def kills(self) -> Iterator[Case]:
        """Yield the cases that kill the process before, during and after every disk call, with and
        without a power loss.
        """
        for at in self.places:
            for action in KILLS:
                if action != "kill-inside" or self.calls[at - 1].kind == WRITE:
                    for power_loss in (False, True):
                        yield Case(self.name, Fault(action, at), power_loss=power_loss)
            # Data that is written but not synced is still readable after a restart.
            if self.calls[at - 1].kind == SYNC and self.scenario == "script":
                yield Case(self.name, Fault("kill-before", at), shown=True, power_loss=True)

    def failures(self) -> Iterator[Case]:
        """Yield the cases in which each disk call fails, once or persistently. The ``continuation``
        scenarios are tested with kills only.
        """
        for at in () if self.scenario in continuation.SCENARIOS else self.places:
            for failure in FAILURES:
                if self.calls[at - 1].kind & failure.kinds:
                    earlier = [call for call in self.calls[:at] if call.kind & failure.kinds]
                    fault = replace(failure, at=len(earlier))
                    yield Case(self.name, fault)
                    yield Case(self.name, fault, die_after="failure")
                    yield Case(self.name, fault, die_after="failure", power_loss=True)
                    if fault.lasting:
                        yield Case(self.name, fault, die_after="recovery", power_loss=True)


class ScriptRunner:
    """Runs the cases of scripts, and caches the initial state of each script in a folder."""

    def __init__(self, server: ForkServer, folder: Path) -> None:
        self._server = server
        self._folder = folder
        self._played = 0
        self._scripts: dict[str, Script] = {}

    def script(self, name: str) -> Script:
        """Return the named script. The first call builds its initial state, and runs it once
        without faults to record its disk calls.
        """
        if name not in self._scripts:
            self._scripts[name] = self._prepare(name)
        return self._scripts[name]

    def _prepare(self, name: str) -> Script:
        script = PREPARE[name](self)
        trial = self._trial(script)
        trial.start(script.scenario, waves=script.waves, corrupted=script.corrupted)
        script.calls = trial.calls
        assert trial.result is not None, "a process that exits normally must write a result"
        assert bool(trial.result.damage) == script.corrupted, "only a corrupt store reports damage"
        script.places = range(1, len(script.calls) + 1)
        if name == "checkpointing":
            script.places = _checkpoint(script.calls)
        elif name.startswith("ledger-"):
            script.places = _ledger_calls(script.calls)
        trial.remove()
        return script

    def play(self, case: Case) -> Counts:
        """Run a case, check the recovered store, and return the statistics. Raises Violation."""
        script = self.script(case.script)
        trial = self._trial(script)
        trial.start(
            script.scenario,
            case.fault,
            waves=script.waves,
            corrupted=script.corrupted,
            die_after=case.die_after,
        )
        trial.counts.events[_outcome(trial)] += 1
        if case.shown:
            trial.start("show", corrupted=script.corrupted)
        if case.power_loss:
            trial.lose_power(kept=0.0 if case.shown else None)
        trial.start(script.scenario, waves=2, corrupted=script.corrupted)
        assert trial.result is not None, "a process that exits normally must write a result"
        trial.counts.add_tally(trial.result.tally)
        trial.remove()
        return trial.counts

    def _trial(self, script: Script) -> Trial:
        self._played += 1
        folder = self._folder / f"{script.name}-{self._played}"
        return Trial(
            self._server,
            folder,
            SEED,
            template=script.template,
            checkpoint_every=script.checkpoint_every,
        )

    def _template(
        self, name: str, make: Callable[[Trial], object], *, checkpoint_every: int = 0
    ) -> Path:
        trial = Trial(self._server, self._folder / name, SEED, checkpoint_every=checkpoint_every)
        make(trial)
        return trial.keep_as_template()

    # ---------------------------------------------------------------- initial states

    def starting(self) -> Script:
        return Script("starting", waves=10)

    def checkpointing(self) -> Script:
        return Script("checkpointing", waves=120)

    def recovering(self) -> Script:
        def killed(trial: Trial) -> None:
            trial.start("script", Fault("kill-before", 200))

        return Script("recovering", waves=2, template=self._template("killed", killed))

    def repairing(self) -> Script:
        """Return the script that repairs a store. In the store's main file, one of the witness's
        entries is corrupt. The write-ahead log holds newer entries.
        """

        def corrupted(trial: Trial) -> None:
            # The witness's entries must fill more pages than SQLite rewrites in a page split.
            trial.start("script", waves=160)
            trial.start("script", Fault("kill-before", 60))
            _corrupt_entry(trial.folder / "disk" / "peer.db")

        template = self._template("damaged", corrupted)
        return Script("repairing", waves=2, template=template, corrupted=True)

    def pruning(self) -> Script:
        return Script("pruning", waves=10, checkpoint_every=CHECKPOINT_EVERY)

    def returning(self) -> Script:
        def offline(trial: Trial) -> None:
            trial.start("script", Fault("kill-before", 260))
            trial.start("script", absent=True)

        return self._state_sync("returning", offline)

    def joining(self) -> Script:
        return self._state_sync("joining", lambda trial: trial.start("script", absent=True))

    def _state_sync(self, name: str, before: Callable[[Trial], object]) -> Script:
        template = self._template(f"{name}-from", before, checkpoint_every=CHECKPOINT_EVERY)
        return Script(name, waves=6, template=template, checkpoint_every=CHECKPOINT_EVERY)

    def network_change(self, name: str) -> Script:
        def prepared(trial: Trial) -> None:
            trial.start("prepare")
            continuation.prepare_others(trial.folder, name)

        template = self._template(f"{name}-from", prepared, checkpoint_every=CHECKPOINT_EVERY)
        every = CHECKPOINT_EVERY
        return Script(name, waves=3, template=template, checkpoint_every=every, scenario=name)

    def ledger(self, name: str) -> Script:
        def prepared(trial: Trial) -> None:
            is_absent = name == "ledger-backfill"
            trial.start("ledger-writing", waves=3 if is_absent else 7, absent=is_absent)
            if name == "ledger-retention":  # the first trades become too old
                trial.start("ledger-writing", waves=1)
            elif name == "ledger-repair":
                flip_bit(trial.folder / "disk" / "peer.db.ledger", 0)

        if name == "ledger-writing":
            return Script(name, waves=5, scenario=name)
        template, is_damaged = self._template(f"{name}-from", prepared), name == "ledger-repair"
        waves = 4 if name == "ledger-backlog" else 2
        return Script(name, waves, template, corrupted=is_damaged, scenario=name)


PREPARE: dict[str, Callable[[ScriptRunner], Script]] = {
    "starting": ScriptRunner.starting,
    "recovering": ScriptRunner.recovering,
    "checkpointing": ScriptRunner.checkpointing,
    "repairing": ScriptRunner.repairing,
    "pruning": ScriptRunner.pruning,
    "returning": ScriptRunner.returning,
    "joining": ScriptRunner.joining,
    "continuing": partial(ScriptRunner.network_change, name="continuing"),
    "following": partial(ScriptRunner.network_change, name="following"),
    "listing": partial(ScriptRunner.network_change, name="listing"),
    "last-word": partial(ScriptRunner.network_change, name="last-word"),
    **{name: partial(ScriptRunner.ledger, name=name) for name in ledger.SCENARIOS},
}


def _checkpoint(calls: Sequence[Record]) -> range:
    """Return the numbers of the disk calls in SQLite's first WAL checkpoint, and of a few calls
    before and after it.
    """
    names = [(call.kind, call.name) for call in calls]
    first = names.index((WRITE, "peer.db"))
    last = names.index((SYNC, "peer.db"), first)
    return range(first - 3, last + 16)


def _ledger_calls(calls: Sequence[Record]) -> list[int]:
    """Return the numbers of the disk calls that change the ledger's files, and of the syncs that
    follow. Those are the syncs of the folder, and the store's next sync, which commits the pruning.
    """
    places, follows_ledger = [], False
    for at, call in enumerate(calls, 1):
        if call.name.startswith("peer.db.ledger"):
            follows_ledger = True
            places.append(at)
        elif follows_ledger and call.kind == SYNC:
            follows_ledger = not call.name
            places.append(at)
    return places


def _corrupt_entry(path: Path) -> None:
    """Flip a bit in the signature of one of the witness's entries. The entry is on a page that has
    no newer version in the write-ahead log.
    """
    main, log = path.read_bytes(), Path(f"{path}-wal").read_bytes()
    renewed = {
        int.from_bytes(log[at : at + 4], "big") for at in range(32, len(log), 24 + PAGE_BYTES)
    }
    with tempfile.TemporaryDirectory() as folder:
        copy = Path(shutil.copy(path, folder))
        shutil.copy(f"{path}-wal", folder)
        with closing(sqlite3.connect(copy)) as connection:
            signatures = connection.execute(
                "SELECT signature FROM entries JOIN authors ON entries.author = number "
                "WHERE substr(authors.author, -32) = ? ORDER BY number, seq",
                (WITNESS.peer_id,),
            ).fetchall()
    # A page split leaves stale copies of the rows that it moves, and nothing reads those.
    places = [main.find(signature) for (signature,) in signatures if main.count(signature) == 1]
    at = next(at for at in places if at // PAGE_BYTES + 1 not in renewed)
    path.write_bytes(main[:at] + bytes([main[at] ^ 1]) + main[at + 1 :])


def _outcome(trial: Trial) -> str:
    """Describe the visible effect of the fault."""
    result = trial.result
    if result is None:
        return "killed"
    if result.refused_opens:
        return "opening was refused"
    tally = result.tally
    if tally.rolled_back or tally.undecided_lost or tally.undecided_stored:
        return "submits were refused"
    return "no visible effect"
