"""Idempotency: clients that retry every unanswered request place each order exactly once."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import timedelta

import pytest
from oracles.judge import judge
from support.geneses import with_witness_terms
from support.repetition import repeated

import gossipbook as gb
from gossipbook.book.annotated import decode_entry
from gossipbook.book.payload import dated, to_instructions
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId
from gossipbook.randomness import SeededRandom
from gossipbook.sim import Cluster
from gossipbook.sim.driver import PendingSubmit

TEA = gb.Market("TEA")
PROGRAMS = 3


@dataclass(eq=False)
class Call:
    """A ``submit`` request in a client's journal, which is retried until it is answered."""

    client_id: int
    commands: list[gb.Command]
    pending: PendingSubmit | None = None
    receipts: list[gb.Receipt] | None = None
    too_old: bool = False
    """Whether the outcome is unknown because the client id was pruned. A real client would then
    check its orders.
    """

    @property
    def is_open(self) -> bool:
        return self.receipts is None and not self.too_old


@dataclass(eq=False)
class Program:
    index: int
    calls: list[Call] = field(default_factory=list)


class Scenario:
    """A cluster with one client program per peer. The programs survive their peers' crashes."""

    def __init__(self, seed: int, *, sealed: bool) -> None:
        self.random = SeededRandom(seed)
        witnesses = PROGRAMS if sealed else 0
        every = self.random.choice((8, 16_384))
        genesis = with_witness_terms(gb.Genesis("repeated calls", [TEA]), checkpoint_every=every)
        self.cluster = Cluster(genesis, peers=PROGRAMS, seed=seed, witnesses=witnesses)
        self.programs = [Program(index) for index in range(PROGRAMS)]
        self.tally: Counter[str] = Counter()
        self.written: dict[EntryId, Entry] = {}
        self.cluster.on_step(self._note_written)
        self.cluster.run_until_converged()

    def run(self, steps: int) -> None:
        for _ in range(steps):
            getattr(self, self.random.choice(STEPS))(self.random.choice(self.programs))
            self.cluster.run_for(self.random.choice((0.0, 0.001, 0.02, 0.3)))
        self._end_faults()
        for program in self.programs:
            for _ in range(100):
                open_calls = [call for call in program.calls if call.is_open]
                for call in open_calls:
                    self._send(program, call)
                if not open_calls:
                    break
                self.cluster.run_for(0.5)
        self.cluster.run_until_converged(600)
        judge(self.cluster)

    # ---------------------------------------------------------------- steps

    def place(self, program: Program) -> None:
        """Submit a request with a new client id."""
        self._send(program, self._new_call(program))

    def _new_call(self, program: Program) -> Call:
        """Create a request that places orders, or cancels the latest acknowledged order."""
        random = self.random
        client_id = 1 + 3 * len(program.calls)
        known = [receipt for call in program.calls for receipt in call.receipts or ()]
        orders: list[gb.Command] = [
            gb.LimitOrder(
                "TEA",
                random.choice(("buy", "sell")),
                price=random.between(95, 105),
                quantity=random.between(1, 9),
                expires=random.choice((None, timedelta(seconds=2))),
            )
            for _ in range(random.choice((1, 1, 3, 12)))
        ]
        if known and random.chance(10_000):
            orders = [gb.CancelOrder(known[-1].order_id)]
        program.calls.append(Call(client_id, orders))
        return program.calls[-1]

    def repeat(self, program: Program) -> None:
        """Retry a recent request, whose first attempt may be in flight or already answered."""
        if program.calls:
            self._send(program, self.random.choice(program.calls[-8:]))

    def duplicate(self, program: Program) -> None:
        """Submit the same request twice while an earlier request is being written to disk."""
        self.place(program)
        if self.cluster.peers[program.index].alive:
            calls = program.calls[-1:] + [self._new_call(program)] * 2
            for call in calls:
                call.pending = self.cluster.submit_nowait(
                    program.index, call.commands, call.client_id
                )

    def crash(self, program: Program) -> None:
        if self.cluster.peers[program.index].alive:
            self.cluster.crash(program.index)

    def restart(self, program: Program) -> None:
        if not self.cluster.peers[program.index].alive:
            self.cluster.restart(program.index)

    def cut_off(self, program: Program) -> None:
        self.cluster.partition({program.index})

    def heal(self, program: Program) -> None:
        self.cluster.heal()

    def fill_disk(self, program: Program) -> None:
        self.cluster.set_store_failing(program.index, self.random.chance(32_768))

    def lose_store(self, program: Program) -> None:
        """Lose or roll back the peer's store. Entries that were never sent are lost, even if
        acknowledged, so the program retries every call.
        """
        self._end_faults()
        self.cluster.crash(program.index)
        self.cluster.run_for(5)
        self.cluster.restart(program.index, self.random.choice(("lost", "stale")))
        self.tally["stores lost"] += 1
        for call in program.calls:
            call.receipts = None

    # ---------------------------------------------------------------- client behaviour

    def _send(self, program: Program, call: Call) -> None:
        """Collect the result of the latest attempt, and retry the call."""
        before = call.pending
        if before is not None and before.receipts is not None:
            self._record_receipts(call, before.receipts)
        if not self.cluster.peers[program.index].alive:
            return
        call.pending = self.cluster.submit_nowait(program.index, call.commands, call.client_id)
        self.cluster.run_for(0.01)
        after = call.pending
        if after.receipts is not None:
            self._record_receipts(call, after.receipts)
        elif isinstance(after.error, gb.ClientIdTooOld):
            call.too_old = call.receipts is None
            self.tally["too old"] += 1

    def _record_receipts(self, call: Call, receipts: list[gb.Receipt]) -> None:
        if call.receipts is not None:
            self.tally["answered again"] += 1
            ids = [receipt.command_id for receipt in receipts]
            assert ids == [receipt.command_id for receipt in call.receipts]
        call.receipts = receipts

    def _end_faults(self) -> None:
        cluster = self.cluster
        cluster.heal()
        for program in self.programs:
            cluster.set_store_failing(program.index, failing=False)
            self.restart(program)
        cluster.run_until_converged(600)
        judge(self.cluster)

    # ---------------------------------------------------------------- invariants

    def check(self) -> None:
        for program in self.programs:
            placed = Counter[int]()
            intended = {call.client_id: call.commands for call in program.calls}
            author = self.cluster.peers[program.index].peer_id
            for entry in self._log_of(author):
                commands, client_ids, _ = decode_entry(entry.kind, entry.payload, 1)
                for client_id in dict.fromkeys(client_ids):
                    placed[client_id] += 1
                    logged = tuple(
                        command
                        for command, command_client_id in zip(commands, client_ids, strict=True)
                        if command_client_id == client_id
                    )
                    wanted = to_instructions(intended[client_id], self.cluster.genesis, author)
                    assert logged == dated(wanted, entry.hlc >> 16)
            for call in program.calls:
                assert call.too_old or placed[call.client_id] == 1, f"{call}: {placed}"
                assert placed[call.client_id] <= 1, f"{call} was placed twice"

    def _note_written(self, cluster: Cluster) -> None:
        """Record each peer's latest own entry, since peers prune old ones."""
        for peer in cluster.peers:
            log = peer.replica.logs.get(peer.replica.writing.log) if peer.alive else None
            if log is not None and log.entries:
                self.written[log.entries[-1].id] = log.entries[-1]

    def _log_of(self, author: gb.PeerId) -> Iterator[Entry]:
        """Yield an author's complete logs, each with its newest entry first."""
        for log in self.cluster.peers[0].replica.key_logs.of(author):
            head = log.head_id
            while head != NO_ENTRY:
                yield self.written[head]
                head = self.written[head].prev


STEPS = (
    ("place",) * 8
    + ("repeat",) * 5
    + ("duplicate",) * 2
    + ("crash", "restart", "restart", "cut_off", "heal")
)
STEPS += ("heal", "fill_disk", "lose_store")


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(30), in_ci=1))
@pytest.mark.parametrize("sealed", [True, False], ids=["sealed", "open"])
def test_each_order_is_placed_exactly_once(seed: int, sealed: bool) -> None:
    scenario = Scenario(seed, sealed=sealed)
    scenario.run(steps=100)
    scenario.check()


@pytest.mark.long
@pytest.mark.release
def test_scenarios_exercise_many_retries_and_lost_stores() -> None:
    tally = Counter[str]()
    for seed in range(6):
        scenario = Scenario(seed, sealed=True)
        scenario.run(steps=100)
        tally += scenario.tally
    assert tally["answered again"] > 50 and tally["stores lost"] > 5
