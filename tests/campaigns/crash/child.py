"""The child process of the crash tests: a peer that submits orders, and a peer that observes it.

Both peers run in this process, on a memory network. The *submitter* stores its log on the faulty
disk. The *witness* is another author, with its store elsewhere; it records each of the submitter's
entries on receipt. Every process first checks the submitter's log against the journal. The witness
is opened only afterwards, so that it cannot have restored lost entries.

With checkpoints, both peers and a third one are consensus witnesses, two of which form a quorum
without the submitter. The submitter's votes are then recorded too.

The scenarios::

    trade     several tasks submit at full speed, in real time, until the process is killed
    script    fixed ``submit`` calls, in virtual time, so that disk calls can be numbered
              (both first retry the calls that the previous process left unanswered)
    show      the witness replicates the submitter's log, and then the process is killed
    check     only the initial check
"""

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
from campaigns.crash.checks import check_finality, check_own_log, tally
from campaigns.crash.faulty_io import NO_SPACE, FaultyDisk
from campaigns.crash.journal import Journal, Observations
from campaigns.crash.recording import RecordingVerifier, record_votes
from campaigns.crash.tasks import FINISHED, VIOLATED, Result, Task
from campaigns.crash.trader import Trader
from support.trio_peers import as_unused
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.finality.consensus.eligibility import Fact
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import Entry, decode_run
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

MARKETS = gb.Market("AAA"), gb.Market("BBB")
SUBMITTER = gb.Keypair.from_seed(b"\1" * 32)
WITNESS = gb.Keypair.from_seed(b"\2" * 32)
THIRD = gb.Keypair.from_seed(b"\3" * 32)

CHECKPOINT_EVERY = 10
"""The number of commands between checkpoints, in the runs that have them."""

TRADERS = 4

PROCESS_S = 1_000.0
"""Virtual time between the starts of two processes."""

RECOVER_S = 3.0
"""The time within which the store and the peer must recover once the disk is healed."""

CONVERGE_S = 30.0

SLOW_LINK = gb.Link(latency=(0.01, 0.03))
"""A link slow enough that a witness can be killed between sending a vote and the decision."""


def genesis(checkpoint_every: int) -> gb.Genesis:
    """Return the genesis. With checkpoints it has three witnesses, two of which form a quorum."""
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
    """Run one task, and return the exit code."""
    return run_process(Process(Task.from_json(fields)))


def run_process(process: Process) -> int:
    """Run a process to completion, and return the exit code."""
    task, clock = process.task, None
    if task.scenario != "trade":
        clock = MockClock(autojump_threshold=0)
        trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[attr-defined]
        trio._core._run._r.seed(task.seed)  # type: ignore[attr-defined]
    trio.run(process.run, clock=clock)
    return VIOLATED if process.journal.read().violations else FINISHED


class Process:
    """One run of the submitter, from opening its store until it closes or is killed."""

    def __init__(self, task: Task) -> None:
        self.task = task
        self.folder = Path(task.folder)
        self.store_path = self.folder / "disk" / "peer.db"
        self.journal = Journal(self.folder / "journal")
        self.genesis = genesis(task.checkpoint_every)
        self.random = Random(f"{task.seed} {task.number}")
        self.disk = FaultyDisk()
        self.network = gb.MemoryNetwork(
            seed=task.seed, link=SLOW_LINK if task.checkpoint_every else None
        )
        self.refused_opens = 0
        self.disk_works = False
        """Whether the disk has been healed permanently."""

    async def run(self) -> None:
        self._arm()
        async with AsyncExitStack() as stack:
            if self.task.absent:
                await self._advance_without_submitter(await self._open_others(stack))
                return
            submitter = await self._open_submitter(stack)
            self._check(submitter)
            if self.task.scenario != "check":
                witness, *_ = await self._open_others(stack)
                await self._work(submitter, witness)
            log, damage = own_log(submitter, self.journal.read()), submitter.damage
            history_begins = checkpoints_of(submitter.replica)[0].number
            chunks = submitter.running.statistics.received_count.get("Chunk", 0)
            self._check(submitter)
        self._write_result(log, damage, history_begins=history_begins, chunks=chunks)

    def _arm(self) -> None:
        """Arm the task's disk faults, and set a limit on virtual time."""
        trace = self.folder / "trace" if self.task.trace else None
        self.disk.arm(self.store_path.parent, self.task.fault, trace=trace)
        if self.task.file_limit_bytes:
            _limit_files(self.task.file_limit_bytes)
        if self.task.scenario != "trade":
            trio.lowlevel.spawn_system_task(_limit_virtual_time)

    def _write_result(
        self, log: Sequence[Entry], damage: Sequence[str], *, history_begins: int, chunks: int
    ) -> None:
        """Write ``result.json`` after a clean shutdown."""
        result = Result(
            self.disk.call_count,
            self.disk.failure_count,
            self.refused_opens,
            damage,
            history_begins,
            chunks,
            tally(log, self.journal.read()),
        )
        (self.folder / "result.json").write_text(json.dumps(asdict(result)))

    # ---------------------------------------------------------------- opening and checking

    async def _open_submitter(self, stack: AsyncExitStack) -> gb.Peer:
        return await self._open_failing(stack, SUBMITTER)

    async def _open_failing(
        self, stack: AsyncExitStack, keypair: gb.Keypair, **options: Any
    ) -> gb.Peer:
        """Open the peer on the faulty disk, retrying while injected faults prevent it."""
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
        """Open the witness and, in runs with checkpoints, the third peer."""
        others = [await stack.enter_async_context(self._open_other(WITNESS, "witness"))]
        if self.task.checkpoint_every:
            others.append(await stack.enter_async_context(self._open_other(THIRD, "third")))
            for peer in others:
                record_votes(peer, SUBMITTER.peer_id, self.journal)
        return others

    def _open_other(self, keypair: gb.Keypair, name: str) -> AbstractAsyncContextManager[gb.Peer]:
        return self._open(
            keypair,
            name,
            store=gb.MemoryStore() if self.task.file_limit_bytes else self.folder / f"{name}.db",
            verifier=RecordingVerifier(SUBMITTER.peer_id, self.journal),
            bootstrap=["submitter"] if name == "witness" else ["submitter", "witness"],
        )

    def _open(
        self, keypair: gb.Keypair, address: str, **options: Any
    ) -> AbstractAsyncContextManager[gb.Peer]:
        if self.task.scenario != "trade":
            start_s = VIRTUAL_EPOCH_S + self.task.number * PROCESS_S
            options["clock"] = lambda: start_s + trio.current_time()
        transport = self.network.transport(address)
        keypair = as_unused(keypair)  # so that its first start need not be told from a loss
        return gb.open_peer(
            self.genesis, keypair, transport=transport, seed=self.task.seed, **options
        )

    def _check(self, submitter: gb.Peer) -> None:
        observations = self.journal.read()
        violations = check_own_log(own_log(submitter, observations), observations)
        violations += check_finality(submitter.replica, observations)
        violations += [f"there is a fork proof: {proof}" for proof in submitter.proofs()]
        if not self.task.corrupted:
            violations += [
                f"the store reports damage: {violation}" for violation in submitter.damage
            ]
        for violation in violations:
            self.journal.violation(violation)
        assert not violations, violations[0]

    # ---------------------------------------------------------------- the disk

    @property
    def has_failed(self) -> bool:
        return self.disk.failure_count > 0 or self.task.file_limit_bytes > 0

    def heal(self) -> None:
        """Remove all disk faults and the file size limit."""
        self.disk_works = True
        self.disk.heal()
        _limit_files(resource.RLIM_INFINITY)

    def _error_problems(self, error: gb.StoreError) -> Iterator[str]:
        """Yield the ways in which an error raised by ``submit`` differs from the expected one."""
        text = str(error)
        if not self.has_failed:
            yield "the disk never failed"
        if self.disk_works:
            yield "the disk was healed long ago"
        if str(self.store_path) not in text:
            yield "the error does not name the file"
        if isinstance(error, gb.WriteUndecided):
            if not self.task.fault.lasting or self.task.fault.error == NO_SPACE:
                yield "the disk can be read, so the outcome of the write can be determined"
            if "not known" not in text:
                yield "the error does not state that the outcome is unknown"
        elif not isinstance(error, gb.WriteRolledBack):
            yield "unexpected error type"
        elif "nothing was sent" not in text or "submit again" not in text:
            yield "the error does not state the remedy"

    # ---------------------------------------------------------------- working

    async def _work(self, submitter: gb.Peer, witness: gb.Peer) -> None:
        trader = Trader(submitter, self.journal, self.random, self._error_problems)
        if self.task.scenario != "show":
            await trader.repeat()
        if self.task.scenario == "trade":
            await self._trade(trader, witness)
        elif self.task.scenario == "script":
            await self._run_script(trader, witness)
        with trio.move_on_after(CONVERGE_S) as scope:
            await gb.wait_until_equal([submitter, witness])
        if scope.cancelled_caught:
            self.journal.violation(f"submitter and witness do not agree after {CONVERGE_S} s")
        if witness.proofs():
            self.journal.violation(f"the witness holds a fork proof: {witness.proofs()}")
        if self.task.scenario == "show":
            die()

    async def _advance_without_submitter(self, others: Sequence[gb.Peer]) -> None:
        """Trade at the other peers until they have pruned the history that the submitter needs
        next.

        This does nothing if one of the other peers may not vote yet. That happens if the peer was
        killed before it confirmed that it had never voted. Such a peer needs the submitter in order
        to resume voting.
        """
        obstacles = [
            row
            for peer in others
            if peer.running.finality
            for row in peer.running.finality.consensus.eligibility.obstacles()
        ]
        if any(row.fact in (Fact.NO_WITNESS, Fact.LOST_VOTES) for row in obstacles):
            return
        witness = others[0]
        last_seal = witness.replica.sealed.number
        trade = [  # fills completely: resting orders would delay the next checkpoint
            gb.LimitOrder("AAA", "buy", price=110, quantity=3),
            gb.LimitOrder("AAA", "sell", price=90, quantity=3),
        ]
        while checkpoints_of(witness.replica)[0].number <= last_seal:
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

    async def _run_script(self, trader: Trader, witness: gb.Peer) -> None:
        """Run waves of three concurrent ``submit`` calls. Remove a persistent disk fault
        once ``heal_after`` waves have had a refused call.
        """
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
            # The order arrives, and is persisted by the next wave at the latest.
            await trio.sleep(0.1)
        if self.has_failed:
            self.heal()  # a fault that has not occurred yet stays armed for the shutdown

    async def _recover(self) -> None:
        self.heal()
        await trio.sleep(RECOVER_S)
        if self.task.die_after == "recovery":
            die()

    def _others_order(self) -> gb.LimitOrder:
        price = self.random.randint(90, 110)
        return gb.LimitOrder("AAA", self.random.choice(["buy", "sell"]), price=price, quantity=3)


def own_log(submitter: gb.Peer, observations: Observations) -> list[Entry]:
    """Return the entries of all the submitter's logs, one log after the other. Without witnesses,
    each process begins a log, since its memory network has no pens.
    """
    logs = submitter.replica.key_logs.of(SUBMITTER.peer_id)
    return [entry for log in logs for entry in _whole_log(submitter, log, observations)]


def _whole_log(submitter: gb.Peer, log: AuthorLog, observations: Observations) -> list[Entry]:
    """Take the pruned entries from the journal."""
    pruned: list[Entry] = []
    entry_id = log.begin_at(log.first).head_id
    while (written := observations.written.get(entry_id.hex())) is not None:
        pruned += decode_run(bytes.fromhex(written), submitter.genesis.network_id)
        entry_id = pruned[-1].prev
    assert len(pruned) == log.first, f"{log.first} entries were pruned, {len(pruned)} were seen"
    return [*reversed(pruned), *log.entries]


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def _limit_files(size_bytes: int) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, hard))


async def _limit_virtual_time() -> None:
    """Exit the process when its virtual time runs out. The sleep also gives the mock clock a
    deadline to jump to.
    """
    await trio.sleep(PROCESS_S - 10)
    print("virtual time limit exceeded", file=sys.stderr)
    os._exit(4)
