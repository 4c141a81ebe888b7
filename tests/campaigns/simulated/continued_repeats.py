"""Generated jobs that run several times, in several logs, across a continuation.

The continuation includes a prefix of each run, and one store holds some of the rest. Afterwards
the job cancels and amends orders by their old ids. The book must be the one that the reference
model gives to all those commands in a network that was never continued.

With labels, the orders are in a family of items, and a run may give one another item or reference.
"""

from collections import Counter
from collections.abc import Iterator
from random import Random

from reference.authors import START_MS, TestAuthor, at
from reference.replay import naive_replay

import gossipbook as gb
from gossipbook.book.annotated import EntryCommands, expiry_digest, expiry_of
from gossipbook.book.labels import suffix_in
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import (
    BUY,
    SELL,
    Cancellation,
    Instruction,
    Placement,
    Replacement,
    dated,
    in_units,
)
from gossipbook.finality.continuation.migration import continue_store, follow
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.signing.pruned_orders import PrunedCalls
from gossipbook.log.entry import Entry, sign_entry
from gossipbook.log.ids import count_before, numbered
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import StoredState

GENESIS = gb.Genesis("continued", [gb.Market("A", "1", "1")], start=START_MS)
FAMILY = gb.Genesis("continued", [gb.Market("A/*", family=True)], start=START_MS)
LABELS = b"a", b"b", b"a job-1", b"a job-2", b"b job-1"
HOUR_MS = 3_600_000
NOW_MS = START_MS + 60_000
"""No order expires by then."""


def play_continuation(seed: int, *, size: int = 8) -> Counter[str]:
    """Play a job of up to ``size`` calls. Raises AssertionError if the book differs."""
    return _play(Random(f"continued repeats {seed}"), GENESIS, size)


def play_labelled_continuation(seed: int, *, size: int = 8) -> Counter[str]:
    return _play(Random(f"continued labels {seed}"), FAMILY, size)


def _play(random: Random, genesis: gb.Genesis, size: int) -> Counter[str]:
    founder, first = TestAuthor(1, genesis), TestAuthor(2, genesis)
    job = draw_job(random, random.randint(2, size))
    (market,) = genesis.markets
    if market.family:
        job = [call._replace(label=random.choice(LABELS)) for call in job]
    logs = [first, *[first.further(draw, count=random.randrange(6)) for draw in (1, 2, 3)]]
    runs = [Run(random, log, job) for log in random.sample(logs, random.randint(2, 4))]
    times_ms = iter(range(1, 5_000))
    offer = Placement(0, SELL, 50, 1_000, GTC, label=b"a offer" if market.family else b"")
    included = [founder.write(offer)]
    for run in runs:
        included += run.sign(random.choice((0, len(job), random.randrange(len(job)))), times_ms)
    held_runs = random.sample(runs, random.randrange(len(runs) + 1))
    unsent = [entry for run in held_runs for entry in run.sign(len(job), times_ms)]
    held = [entry for run in held_runs for entry in run.log.entries]

    ticks = 1 if market.family else random.choice((1, 10))
    if ticks > 1:
        market = gb.Market("A", "0.1", "1")
    terms = genesis.changed(markets=[market], witnesses=[founder.author])
    made = continue_store(genesis, stored(included), founder.author, terms)
    if random.random() < 0.2:  # the store misses a whole network
        again = StoredState(checkpoint=made.write.checkpoint, clock_high_water=at(5_000))
        made = continue_store(made.genesis, again, founder.author, accept_loss=True)
    store = Store(random, first, genesis, made.genesis, made.write.checkpoint, held)
    store.sign_unsent()

    # If the first log skips nothing, another entry may take the seq of one of its unsent orders.
    is_safe = made.write.checkpoint.inheritance.get(first.author).skipped
    moved = set() if is_safe else {entry.seq for entry in unsent if entry.author == first.author}
    orders = [order for run in runs for order in run.orders if order[0] not in moved]
    suffixes = {order: suffix for run in runs for order, suffix in run.orders.items()}
    changes = [
        draw_change(random, order)._replace(label=suffixes[order])
        for order in random.sample(orders, min(len(orders), 3))
    ]
    for change in changes:
        store.submit(in_units(change, 0, ticks, 1))
    later = first.further(4)
    expected = included + unsent + [later.write(change, hlc=at(6_000)) for change in changes]

    model = naive_replay(genesis, expected, until_ms=NOW_MS)[market.symbol]
    found = [
        (it.order_id.market, it.ref, it.side, it.price, it.quantity) for it in store.book().orders
    ]
    assert found == [(it.market, model.refs[it[1:]], *terms) for it, *terms in model.orders()]
    old = [count_before(numbered(entry.author, entry.seq)[1]) for entry in included[1:]]
    assert all(entry.seq > max(old, default=-1) for entry in store.signed), "a number recurs"
    reasons = Counter(getattr(events[0], "reason", "") for events in model.events)
    return Counter(continuations=1, repeats=reasons["repeated"], unsent=len(unsent))


def draw_job(random: Random, size: int) -> list[Instruction]:
    """Return one command for each call. A target is the place of an earlier call."""
    job: list[Instruction] = []
    for _ in range(size):
        bids = [place for place, call in enumerate(job) if isinstance(call, Placement)]
        if bids and random.random() < 0.5:
            job.append(draw_change(random, (random.choice(bids), 0)))
        elif random.random() < 0.2:
            job.append(Placement(0, BUY, 0, random.randint(1, 3), IOC))
        else:
            job.append(Placement(0, BUY, random.randint(5, 8), 9, GTC, draw_expiry(random)))
    return job


def draw_change(random: Random, target: tuple[int, int]) -> Instruction:
    if random.random() < 0.25:
        return Cancellation(0, *target)
    sizes = random.choice(((random.randint(9, 12), 0, 0), (0, 7, 0), (0, 0, 2), (0, 0, 1)))
    return Replacement(0, *target, *sizes)


def draw_expiry(random: Random) -> int:
    return random.choice((0, 0, -HOUR_MS, -2 * HOUR_MS, START_MS + HOUR_MS))


class Run:
    """One run of the job, in a log of its own. It may give a call another expiry."""

    def __init__(self, random: Random, log: TestAuthor, job: list[Instruction]) -> None:
        self._random, self.log, self._job = random, log, job
        self.orders: dict[tuple[int, int], bytes] = {}
        """The suffix of each order."""

    def sign(self, end: int, times_ms: Iterator[int]) -> list[Entry]:
        """Sign the next calls, up to the place ``end``."""
        return [self._sign(place, next(times_ms)) for place in range(len(self.log.entries), end)]

    def _sign(self, place: int, time_ms: int) -> Entry:
        command = self._job[place]
        if isinstance(command, Placement):
            if command.label and self._random.random() < 0.2:
                command = command._replace(label=self._random.choice(LABELS))
            self.orders[self.log.number(place), 0] = suffix_in(command.label)
        else:
            seq = self.log.number(command.target_seq)
            command = command._replace(target_seq=seq, label=self.orders[seq, 0])
        if getattr(command, "price", 0) and self._random.random() < 0.15:
            command = command._replace(expires_ms=draw_expiry(self._random))
        digests = [expiry_digest([command])] if expiry_of(command) else []
        signed = EntryCommands(dated([command], START_MS + time_ms), [place + 1], digests)
        kind, payload = signed.encode()
        return self.log.write(hlc=at(time_ms), kind=kind, payload=payload)


class Store:
    """The job's store in the continuation. It may restart after each entry."""

    def __init__(
        self,
        random: Random,
        author: TestAuthor,
        previous: gb.Genesis,
        genesis: gb.Genesis,
        state: Checkpoint,
        held: list[Entry],
    ) -> None:
        self._random, self._keypair, self._genesis = random, author.keypair, genesis
        self._key = author.author
        self.signed: list[Entry] = []
        followed = follow(previous, stored(held), self._key, genesis, has_certificate=True)
        self._start(followed.write.checkpoint)
        if not self._replica.has_begun:
            self._replica.install_checkpoint(state.with_metadata(b""), local_ms=NOW_MS)
        self._store_checkpoint()

    def _start(self, checkpoint: Checkpoint) -> None:
        self._replica = SealedReplica(self._genesis, checkpoint=checkpoint, owner=self._key)
        self._replica.add(self.signed, local_ms=NOW_MS)

    def _store_checkpoint(self) -> None:
        self._stored = self._replica.checkpointer.to_store(self._replica.checkpoints[0])

    def sign_unsent(self) -> None:
        while due := self._replica.pruned_history.to_reissue.next(self._head.length):
            self._sign(due.kind, due.payload)

    def submit(self, command: Instruction) -> None:
        commands = PrunedCalls(self._replica, self._key).retargeted((command,))
        self._sign(*EntryCommands(commands).encode())

    @property
    def _head(self):
        return self._replica.head(self._key)

    def _sign(self, kind: int, payload: bytes) -> None:
        entry = sign_entry(
            self._keypair,
            network_id=self._genesis.network_id,
            seq=self._head.length,
            prev=self._head.head_id,
            hlc=at(10_000 + len(self.signed)),
            kind=kind,
            payload=payload,
        )
        self.signed.append(entry)
        self._replica.add([entry], local_ms=NOW_MS)
        if self._random.random() < 0.2:
            self._store_checkpoint()
        if self._random.random() < 0.3:
            self._start(self._stored)

    def book(self) -> gb.Book:
        self._replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)
        return self._replica.market(self._genesis.markets[0].symbol).engine.book()


def stored(entries: list[Entry]) -> StoredState:
    return StoredState(entries=[*entries], clock_high_water=at(5_000))
