"""The process that is killed: a peer that submits for all it is worth, and one that watches it.

Both peers live in this one process, on a memory network. The *submitter* keeps its log on the disk
that fails. The *witness* is another author; its store lies elsewhere, and it notes every entry of
the submitter at the moment in which it comes off the wire. Each start begins with the question that
all this is about: does the submitter's log hold what the world knows of it? Only then the witness
is opened, so that nobody can have given anything back.

Where there are checkpoints, both are witnesses of what is final, and so is a third peer: two can go
on without the submitter. Then its votes are noted, too.

    trade     several tasks submit at full speed, in real time, until something kills them
    script    the same few submits in every run, in virtual time, so that calls can be numbered
              (both first repeat what the process before them got no answer to)
    show      the witness is shown what there is, and then the process dies
    look      only the question
"""

from __future__ import annotations

import json
import os
import resource
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import asdict
from pathlib import Path
from random import Random
from typing import Any

import trio
from crash.checks import balance, check_finality, check_own_log
from crash.faulty_io import NO_SPACE, FaultyDisk
from crash.notes import Notebook, Notes
from crash.overhearing import RecordingVerifier, overhear_votes
from crash.tasks import FINISHED, VIOLATED, Result, Task
from crash.trader import Trader
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.log.entry import Entry, decode_run
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

MARKETS = gb.Market("AAA"), gb.Market("BBB")
SUBMITTER = gb.Keypair.from_seed(b"\1" * 32)
WITNESS = gb.Keypair.from_seed(b"\2" * 32)
THIRD = gb.Keypair.from_seed(b"\3" * 32)

CHECKPOINT_EVERY = 10
"""Commands, where there are checkpoints."""

TRADERS = 4

PROCESS_S = 1_000.0
"""Virtual time between the starts of two processes."""

RECOVER_S = 3.0
"""What the store and the peer may take to recover once the disk works."""

AGREE_S = 30.0

SLOW_LINK = gb.Link(latency=(0.01, 0.03))
"""So that a witness dies while others know its vote, and nothing has come of it yet."""


def genesis(checkpoint_every: int) -> gb.Genesis:
    """With witnesses, of whom two are enough, where there shall be checkpoints."""
    if not checkpoint_every:
        return gb.Genesis("crash", MARKETS)
    return gb.Genesis(
        "crash",
        MARKETS,
        witnesses=[keypair.peer_id for keypair in (SUBMITTER, WITNESS, THIRD)],
        quorum="majority",
        checkpoint_every=checkpoint_every,
    )


def run(fields: dict[str, Any]) -> int:
    """Do one task; the exit code."""
    return run_process(Process(Task.from_json(fields)))


def run_process(process: Process) -> int:
    """Run a process to its end; the exit code."""
    task, clock = process.task, None
    if task.scenario != "trade":
        clock = MockClock(autojump_threshold=0)
        trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[attr-defined]
        trio._core._run._r.seed(task.seed)  # type: ignore[attr-defined]
    trio.run(process.run, clock=clock)
    return VIOLATED if process.notebook.read().violations else FINISHED


class Process:
    """One life of the submitter, from opening its store to closing it or dying."""

    def __init__(self, task: Task) -> None:
        self.task = task
        self.folder = Path(task.folder)
        self.store_path = self.folder / "disk" / "peer.db"
        self.notebook = Notebook(self.folder / "notes")
        self.genesis = genesis(task.checkpoint_every)
        self.random = Random(f"{task.seed} {task.number}")
        self.disk = FaultyDisk()
        self.network = gb.MemoryNetwork(
            seed=task.seed, link=SLOW_LINK if task.checkpoint_every else None
        )
        self.refused_opens = 0
        self.disk_works = False
        """For certain, and for good."""

    async def run(self) -> None:
        self._arm()
        async with AsyncExitStack() as stack:
            if self.task.absent:
                await self._go_on_without_submitter(await self._open_others(stack))
                return
            submitter = await self._open_submitter(stack)
            self._check(submitter)
            if self.task.scenario != "look":
                witness, *_ = await self._open_others(stack)
                await self._work(submitter, witness)
            log, damage = own_log(submitter, self.notebook.read()), submitter.damage
            history_begins = submitter.replica.checkpoints[0].number
            chunks = submitter.running.statistics.received_count.get("Chunk", 0)
            self._check(submitter)
        self._leave(log, damage, history_begins=history_begins, chunks=chunks)

    def _arm(self) -> None:
        """Set up the faults of this task, and a limit on virtual time."""
        trace = self.folder / "trace" if self.task.trace else None
        self.disk.arm(self.store_path.parent, self.task.fault, trace=trace)
        if self.task.file_limit_bytes:
            _limit_files(self.task.file_limit_bytes)
        if self.task.scenario != "trade":
            trio.lowlevel.spawn_system_task(_let_time_pass)

    def _leave(
        self, log: Sequence[Entry], damage: Sequence[str], *, history_begins: int, chunks: int
    ) -> None:
        """The peers have ended well: leave the result."""
        result = Result(
            self.disk.call_count,
            self.disk.failure_count,
            self.refused_opens,
            damage,
            history_begins,
            chunks,
            balance(log, self.notebook.read()),
        )
        (self.folder / "result.json").write_text(json.dumps(asdict(result)))

    # ---------------------------------------------------------------- opening and checking

    async def _open_submitter(self, stack: AsyncExitStack) -> gb.Peer:
        return await self._open_failing(stack, SUBMITTER)

    async def _open_failing(
        self, stack: AsyncExitStack, keypair: gb.Keypair, **options: Any
    ) -> gb.Peer:
        """Open the peer on the failing disk; while that fails, again and again."""
        while True:
            opened = self._open(keypair, "submitter", store=self.store_path, **options)
            try:
                return await stack.enter_async_context(opened)
            except gb.StoreError as error:
                if self.disk_works or not self.has_failed or str(self.store_path) not in str(error):
                    raise
            self.refused_opens += 1
            if not self.task.fault.lasting or self.refused_opens >= self.task.heal_after:
                self.heal()

    async def _open_others(self, stack: AsyncExitStack) -> list[gb.Peer]:
        """The witness; and the third peer, where there are checkpoints."""
        others = [await stack.enter_async_context(self._open_other(WITNESS, "witness"))]
        if self.task.checkpoint_every:
            others.append(await stack.enter_async_context(self._open_other(THIRD, "third")))
            for peer in others:
                overhear_votes(peer, SUBMITTER.peer_id, self.notebook)
        return others

    def _open_other(self, keypair: gb.Keypair, name: str) -> AbstractAsyncContextManager[gb.Peer]:
        return self._open(
            keypair,
            name,
            store=gb.MemoryStore() if self.task.file_limit_bytes else self.folder / f"{name}.db",
            verifier=RecordingVerifier(SUBMITTER.peer_id, self.notebook),
            bootstrap=["submitter"] if name == "witness" else ["submitter", "witness"],
        )

    def _open(
        self, keypair: gb.Keypair, address: str, **options: Any
    ) -> AbstractAsyncContextManager[gb.Peer]:
        if self.task.scenario != "trade":
            start_s = VIRTUAL_EPOCH_S + self.task.number * PROCESS_S
            options["clock"] = lambda: start_s + trio.current_time()
        transport = self.network.transport(address)
        return gb.open_peer(
            self.genesis, keypair, transport=transport, seed=self.task.seed, **options
        )

    def _check(self, submitter: gb.Peer) -> None:
        notes = self.notebook.read()
        broken = check_own_log(own_log(submitter, notes), notes)
        broken += check_finality(submitter.replica, notes)
        broken += [f"there is a fork proof: {proof}" for proof in submitter.proofs()]
        if not self.task.damaged:
            broken += [f"the store reports damage: {what}" for what in submitter.damage]
        for what in broken:
            self.notebook.violation(what)
        assert not broken, broken[0]

    # ---------------------------------------------------------------- the disk

    @property
    def has_failed(self) -> bool:
        return self.disk.failure_count > 0 or self.task.file_limit_bytes > 0

    def heal(self) -> None:
        """From now on the disk works."""
        self.disk_works = True
        self.disk.heal()
        _limit_files(resource.RLIM_INFINITY)

    def _objections(self, error: gb.StoreError) -> Iterator[str]:
        """What is wrong with an error that a submit raised."""
        text = str(error)
        if not self.has_failed:
            yield "the disk never failed"
        if self.disk_works:
            yield "the disk has been working again for long"
        if str(self.store_path) not in text:
            yield "the error does not name the file"
        if isinstance(error, gb.WriteUndecided):
            if not self.task.fault.lasting or self.task.fault.error == NO_SPACE:
                yield "the disk can be read, so what became of the write can be known"
            if "not known" not in text:
                yield "the error does not say what happened"
        elif not isinstance(error, gb.WriteRolledBack):
            yield "an error of another kind"
        elif "nothing was sent" not in text or "submit again" not in text:
            yield "the error does not say what to do"

    # ---------------------------------------------------------------- working

    async def _work(self, submitter: gb.Peer, witness: gb.Peer) -> None:
        trader = Trader(submitter, self.notebook, self.random, self._objections)
        if self.task.scenario != "show":
            await trader.repeat()
        if self.task.scenario == "trade":
            await self._trade(trader, witness)
        elif self.task.scenario == "script":
            await self._play(trader, witness)
        with trio.move_on_after(AGREE_S) as scope:
            await gb.wait_until_equal([submitter, witness])
        if scope.cancelled_caught:
            self.notebook.violation(f"submitter and witness do not agree after {AGREE_S} s")
        if witness.proofs():
            self.notebook.violation(f"the witness holds a fork proof: {witness.proofs()}")
        if self.task.scenario == "show":
            die()

    async def _go_on_without_submitter(self, others: Sequence[gb.Peer]) -> None:
        """Until the others have dropped what the submitter needs next.

        Not where one of them was killed before it knew that it had never voted: then it needs the
        submitter, too.
        """
        if not all(peer.running.witnessing.sealing.may_vote for peer in others):
            return
        witness = others[0]
        last_seal = witness.replica.sealed.number
        trade = [  # leaves nothing behind: the more rests, the later is the next checkpoint
            gb.LimitOrder("AAA", "buy", price=110, quantity=3),
            gb.LimitOrder("AAA", "sell", price=90, quantity=3),
        ]
        while witness.replica.checkpoints[0].number <= last_seal:
            await witness.submit(trade)
            await trio.sleep(0.02)

    async def _trade(self, trader: Trader, witness: gb.Peer) -> None:
        with trio.move_on_after(self.task.trade_s):
            async with trio.open_nursery() as nursery:
                for _ in range(TRADERS):
                    nursery.start_soon(trader.trade)
                nursery.start_soon(self._trade_at_witness, witness)

    async def _trade_at_witness(self, witness: gb.Peer) -> None:
        while True:
            await witness.submit(self._others_order())
            await trio.sleep(self.random.uniform(0, 0.02))

    async def _play(self, trader: Trader, witness: gb.Peer) -> None:
        """The script: waves of three submits at once. A fault that lasts is over when some waves
        were refused."""
        refused_waves = 0
        for _ in range(self.task.waves):
            refused_before = trader.refused_count
            async with trio.open_nursery() as nursery:
                for kind in ("single", "list", "change"):
                    nursery.start_soon(trader.submit, trader.commands(kind))
            trader.read()
            if self.task.die_after == "failure" and self.disk.failure_count:
                die()
            if trader.refused_count > refused_before:
                refused_waves += 1
                if not self.task.fault.lasting or refused_waves >= self.task.heal_after:
                    await self._recover()
            await witness.submit(self._others_order())
            await trio.sleep(0.1)  # it comes in, and is written with the next wave or before
        if self.has_failed:
            self.heal()  # what strikes in closing is left to strike

    async def _recover(self) -> None:
        self.heal()
        await trio.sleep(RECOVER_S)
        if self.task.die_after == "recovery":
            die()

    def _others_order(self) -> gb.LimitOrder:
        price = self.random.randint(90, 110)
        return gb.LimitOrder("AAA", self.random.choice(["buy", "sell"]), price=price, quantity=3)


def own_log(submitter: gb.Peer, notes: Notes) -> list[Entry]:
    """All of it: what was dropped behind a checkpoint comes from what others saw."""
    log = submitter.replica.logs.get(SUBMITTER.peer_id)
    if log is None:
        return []
    dropped: list[Entry] = []
    entry_id = log.begin_at(log.first).head_id
    while (written := notes.written.get(entry_id.hex())) is not None:
        dropped += decode_run(bytes.fromhex(written), submitter.genesis.network_id)
        entry_id = dropped[-1].prev
    assert len(dropped) == log.first, f"{log.first} entries were dropped, {len(dropped)} were seen"
    return [*reversed(dropped), *log.entries]


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def _limit_files(size_bytes: int) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, hard))


async def _let_time_pass() -> None:
    """So that there is always a next deadline to jump to; and an end of time."""
    await trio.sleep(PROCESS_S - 10)
    print("the end of virtual time", file=sys.stderr)
    os._exit(4)
