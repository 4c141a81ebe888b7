"""Generated histories in which the logs of a key repeat each other's calls.

A history has batches, cancels and replacements that name repeats or later orders, calls that differ
only in their expiries or digests, backdated entries and forks, in markets with funds, caps and
hours. Each replica receives its own copies of the entries in its own order, packs, and restarts
from a cache. Whenever it has applied what it holds, it must agree with the reference model.
Replicas must also agree at each cut, since peers report a ``Divergence`` otherwise, and none may
rebuild an engine.

With labels, the first market is a family, and some repeats have another suffix or reference.
"""

from collections import Counter, deque
from datetime import timedelta
from random import Random

from reference.authors import START_MS, TestAuthor, at, fresh, naive_log
from reference.replay import naive_replay
from support.old_replicas import net_events
from support.tiny_windows import SIZES_BY_SEED, tiny_windows

import gossipbook as gb
from gossipbook.book.annotated import MAX_DIGEST, EntryCommands
from gossipbook.book.labels import label_for, ref_in, suffix_in
from gossipbook.book.order_types import FOK, GTC, IOC, POST_ONLY
from gossipbook.book.payload import (
    Cancellation,
    Instruction,
    Placement,
    Replacement,
)
from gossipbook.book.streaming import StreamingMarket
from gossipbook.finality.continuation.packed_end import EndingReplica
from gossipbook.genesis import SELF_TRADE_POLICIES, time_at
from gossipbook.log.entry import Entry, Run
from gossipbook.replica.packed.summary import read_summary
from gossipbook.replica.packed_replica import PackedReplica
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import PagedState, StoredState, Write
from gossipbook.storage.restoring import restored

SPAN_MS = 20_000
"""The period in which the entries are dated."""
NOW_MS = START_MS + SPAN_MS + 6_000
KEYS = [TestAuthor(number).author for number in (1, 2, 3)]


def play_history(seed: int, *, size: int = 36) -> Counter[str]:
    """Play one history of ``size`` entries. Raises AssertionError if a replica differs."""
    random = Random(f"repeats {seed}")
    markets = [draw_market(random, "A"), gb.Market("B")]
    genesis = gb.Genesis("repeats", markets, start=START_MS)
    return _play(seed, random, genesis, History(random, genesis).draw(size))


def play_labelled_history(seed: int, *, size: int = 36) -> Counter[str]:
    """Play a history in a family of items or slots, and with references in both markets."""
    random = Random(f"labelled repeats {seed}")
    slots = {"every": timedelta(seconds=5), "ahead": 2}
    terms = random.choice(({"family": True, "funds": None}, slots, slots))
    markets = [draw_market(random, "A/*", **terms), gb.Market("B")]
    genesis = gb.Genesis("repeats", markets, start=START_MS)
    return _play(seed, random, genesis, LabelledHistory(random, genesis).draw(size))


def _play(seed: int, random: Random, genesis: gb.Genesis, entries: list[Entry]) -> Counter[str]:
    with tiny_windows(**SIZES_BY_SEED[seed % len(SIZES_BY_SEED)]) as counts:
        peers = [
            Peer(random, genesis, packs=False, is_watched=True),
            Peer(random, genesis, packs=True, is_watched=seed % 2 == 0),
            Peer(random, genesis, packs=True, is_watched=False),
        ]
        for peer in peers:
            peer.receive_all(entries)
        model = model_of(genesis, entries)
        for peer in peers:
            peer.check(model)
            peer.check_reads(model)
        check_cuts(peers, genesis)
    check_streaming(random, peers[0].replica, model)
    outcomes = [events[0] for market in model.values() for events in market.events]
    counts["repeats"] = sum(getattr(outcome, "reason", "") == "repeated" for outcome in outcomes)
    counts["forks"] = len(peers[0].replica.proofs())
    return counts + Counter(histories=1)


def draw_market(random: Random, symbol: str, **fixed) -> gb.Market:
    terms = {
        "self_trade": random.choice(SELF_TRADE_POLICIES),
        "funds": dict.fromkeys(KEYS, gb.Funds(quantity=12, cash=60)),
        "max_open_orders": 3,
        "opens": time_at(START_MS + 1_000),
        "closes": time_at(START_MS + SPAN_MS - 2_000),
    }
    chosen = {name: value for name, value in terms.items() if random.random() < 0.3}
    return gb.Market(symbol, "1", "1", **chosen | fixed)


class History:
    """Draws the entries of two keys with several logs, and of one with a single log."""

    def __init__(self, random: Random, genesis: gb.Genesis) -> None:
        self._random = random
        firsts = [TestAuthor(number, genesis) for number in (1, 2, 3)]
        draws = iter(random.sample(range(1 << 20), 4))
        further = [firsts[at].further(next(draws)) for at in (0, 0, 0, 1)]
        self._logs = [*firsts, *further]
        # A further log often begins late, when its key's first log has been packed.
        self._begins = {log.author: random.choice((0, 0.3, 0.6)) for log in further}
        self._calls = {first.author: [] for first in firsts}
        self._orders = {first.author: [] for first in firsts}
        self._has_rising_ids = random.random() < 0.5
        self._plain_share = random.choice((0, 0.5, 0.5, 1))  # of entries without digests

    def draw(self, size: int) -> list[Entry]:
        random, entries = self._random, []
        for count in range(size):
            begun = [log for log in self._logs if self._begins.get(log.author, 0) <= count / size]
            log, time_ms = random.choice(begun), SPAN_MS * count // size // 500 * 500
            if random.random() < 0.2:
                time_ms = random.randrange(time_ms + 1)
            if log.entries and random.random() < 0.03:
                log = log.branch(random.randrange(len(log.entries) // 2, len(log.entries)))
            entries.append(self._write(log, time_ms, count))
        return entries

    def _write(self, log: TestAuthor, time_ms: int, count: int) -> Entry:
        key, commands, client_ids, digests = log.keypair.peer_id, [], [], []
        for _ in range(self._random.choice((1, 1, 1, 2, 3))):
            client_id, call = self._call(log, time_ms, count)
            commands += call
            client_ids += [client_id] * len(call)
            digests += [self._random.choice((0, 0, 1, 1, MAX_DIGEST))] * len(call)
        for index, command in enumerate(commands):
            if isinstance(command, Placement):
                self._orders[key].append((command, log.number(len(log.entries)), index))
        if self._random.random() < self._plain_share:
            digests = []
        kind, payload = EntryCommands(commands, client_ids, digests).encode()
        return log.write(hlc=at(time_ms), kind=kind, payload=payload)

    def _call(self, log: TestAuthor, time_ms: int, count: int) -> tuple[int, list[Instruction]]:
        random, calls = self._random, self._calls[log.keypair.peer_id]
        if calls and random.random() < 0.4:
            client_id, call = random.choice(calls)
            call = [self._varied(log, command, time_ms) for command in call]
            return client_id, call[: -1 if len(call) > 1 and random.random() < 0.1 else None]
        call = [self._command(log, time_ms) for _ in range(random.choice((1, 1, 1, 2, 3)))]
        if random.random() < 0.2:
            return 0, call
        client_id = count + 1 if self._has_rising_ids else random.choice((1, 2, 3, 9, 2**63 - 1))
        calls.append((client_id, call))
        return client_id, call

    def _varied(self, log: TestAuthor, command: Instruction, time_ms: int) -> Instruction:
        """Return a command as a retry may have it: with another expiry, or a twin of its target."""
        if not isinstance(command, Placement):
            orders = self._orders[log.keypair.peer_id]
            named = [order for order, *place in orders if tuple(place) == command[1:3]]
            twins = [place for order, *place in orders if named and order[:5] == named[0][:5]]
            seq, index = self._random.choice(twins or [command[1:3]])
            command = command._replace(target_seq=seq, target_index=index)
        if isinstance(command, Cancellation) or command.price == 0:
            return command
        has_expiry = self._random.random() < (0.8 if command.expires_ms else 0.2)
        return command._replace(expires_ms=self._expiry(time_ms) if has_expiry else 0)

    def _command(self, log: TestAuthor, time_ms: int) -> Instruction:
        random, orders = self._random, self._orders[log.keypair.peer_id]
        price, lots = random.randint(3, 7), random.randint(1, 5)
        expires_ms = self._expiry(time_ms) if random.random() < 0.2 else 0
        if not orders or random.random() < 0.55:
            market, side = random.choice((0, 0, 0, 1)), random.randrange(2)
            if random.random() < 0.05:
                return Placement(market, side, 0, lots, IOC)
            order_type = random.choice((*[GTC] * 7, IOC, FOK, POST_ONLY))
            return Placement(market, side, price + side, lots, order_type, expires_ms)
        order, *target = random.choice(orders[-8:] if random.random() < 0.6 else orders)
        if random.random() < 0.15:  # an order that some log has yet to sign
            other = random.choice(self._logs)
            target = [other.number(len(other.entries) + random.randrange(2)), 0]
        if random.random() < 0.4:
            return Cancellation(order.market, *target)
        sizes = random.choice(((price, 0, 0), (0, lots, 0), (0, 0, 1), (price, lots, 0)))
        return Replacement(order.market, *target, *sizes, expires_ms)

    def _expiry(self, time_ms: int) -> int:
        return START_MS + time_ms + self._random.randrange(-500, 8_000)


class LabelledHistory(History):
    """Gives the commands labels. A repeat mostly keeps its label, and a change its target's."""

    def __init__(self, random: Random, genesis: gb.Genesis) -> None:
        super().__init__(random, genesis)
        self._family = genesis.markets[0]

    def _command(self, log: TestAuthor, time_ms: int) -> Instruction:
        command = super()._command(log, time_ms)
        orders = self._orders[log.keypair.peer_id]
        if not isinstance(command, Placement) and self._random.random() < 0.9:
            for order, *place in orders:
                if tuple(place) == command[1:3]:
                    return command._replace(label=suffix_in(order.label))
        return self._labelled(command, self._suffix(command, time_ms), self._ref())

    def _varied(self, log: TestAuthor, command: Instruction, time_ms: int) -> Instruction:
        command, kind = super()._varied(log, command, time_ms), self._random.randrange(10)
        suffix = self._suffix(command, time_ms) if kind == 0 else suffix_in(command.label)
        return self._labelled(command, suffix, self._ref() if kind == 1 else ref_in(command.label))

    def _labelled(self, command: Instruction, suffix: bytes, ref: str | None) -> Instruction:
        """Set the label, and usually cap an order at its slot's close, as a signer does."""
        if not isinstance(command, Placement):
            return command._replace(label=suffix)
        closes_ms = self._family._family.hours_ms(suffix).stop
        if closes_ms and command.price and self._random.random() < 0.95:
            command = command._replace(expires_ms=min(command.expires_ms or closes_ms, closes_ms))
        return command._replace(label=label_for(suffix, ref))

    def _suffix(self, command: Instruction, time_ms: int) -> bytes:
        if self._random.random() < 0.04:
            return self._random.choice((b"", b"a"))
        if command.market:
            return b""
        if not self._family.every:
            return self._random.choice((b"a", b"b"))
        slot = self._family.slot(time_at(START_MS + time_ms), self._random.choice((0, 1, 1)))
        return self._family._suffix_of(slot)

    def _ref(self) -> str | None:
        return self._random.choice((None, "job-1", "job-2"))


def model_of(genesis: gb.Genesis, entries: list[Entry]):
    """Return the reference model's markets after the valid ones among these entries."""
    valid = []
    for log in {entry.author for entry in entries}:
        by_id = {entry.id: entry for entry in entries if entry.author == log}
        valid += [by_id[entry_id] for entry_id in naive_log([*by_id.values()])]
    return naive_replay(genesis, valid, until_ms=NOW_MS)


class Peer:
    """A replica with a store, a cache, and perhaps a subscriber."""

    def __init__(
        self, random: Random, genesis: gb.Genesis, *, packs: bool, is_watched: bool
    ) -> None:
        self._random, self._genesis, self._packs = random, genesis, packs
        self._is_watched = is_watched
        self._owner = TestAuthor(random.choice((1, 2)), genesis).author
        self._store = StoredState()
        self._cache: list[bytes] = []
        self._now_us = 0
        kind = PackedReplica if packs else EndingReplica
        self._start(kind(genesis, owner=self._owner))

    def _start(self, replica: Replica) -> None:
        self.replica, replica.watched = replica, self._is_watched
        self._updates = replica.queries.snapshot() if self._is_watched else []

    def receive_all(self, entries: list[Entry]) -> None:
        """Receive the entries with a delay for each log, and work between them."""
        random = self._random
        logs = sorted({entry.author for entry in entries})
        delays = {log: random.choice((0, 0, 0, 3, 10, len(entries))) for log in logs}
        places = sorted(range(len(entries)), key=lambda at: at + delays[entries[at].author])
        arrivals = [entries[at] for at in places]
        checked_count = random.randrange(len(entries))
        for count, entry in enumerate(arrivals, 1):
            added = self.replica.add([fresh(entry)], local_ms=NOW_MS)
            self._store.add(Write(entries=added.entries, proofs=added.proofs))
            if random.random() < 0.7:
                self._apply()
            if self._packs:
                self._work()
            if count == checked_count:
                self.check(model_of(self._genesis, arrivals[:count]))

    def _apply(self, *, at_once: bool = False) -> None:
        self._now_us += 1_000_000
        now = {"now_us": self._now_us, "local_ms": NOW_MS}
        self._updates += self.replica.apply_pending(**now, at_once=at_once)

    def _work(self) -> None:
        random, packer = self._random, self.replica.packer
        for _ in range(random.randrange(4)):
            self._updates += packer.step(self.replica.moment(self._now_us, NOW_MS))
        if random.random() < 0.08:
            self._settle()
            self._cache = [*packer.summarize()]
        if self._cache and random.random() < 0.05:
            self._restart()

    def _settle(self) -> None:
        self._apply(at_once=True)
        if self._packs:
            deque(self.replica.packer.verify(), maxlen=0)
        assert self.replica.rebuilt_count == 0, "an engine was rebuilt"

    def _restart(self) -> None:
        """Start from the store and the cache, which may lack later entries and forks."""
        assert self.replica.rebuilt_count == 0, "an engine was rebuilt"
        state = PagedState(
            proofs=[*self._store.proofs],
            clock_high_water=NOW_MS << 16,
            summary=read_summary(self._cache),
        )
        for entry in sorted(self._store.entries, key=lambda entry: entry.author):
            state.add_run(Run.of([entry]), self._genesis)
        assert not state.entries
        cached_count = sum(market.segments[-1].end for market in _packed_in(state))
        replica = restored(self._genesis, state, local_ms=NOW_MS, owner=self._owner)
        assert replica.packer.cached_count >= cached_count, "the cache was refused"
        self._start(replica)

    def check(self, model) -> None:
        """Compare the roots, and what a subscriber has received, with the model's."""
        self._settle()
        for symbol, market in model.items():
            assert self.replica.market(symbol).engine.digest().root == market.root()
            if not self._is_watched:
                continue
            history = self.replica.queries.history(symbol).events
            assert _without_expiries(history) == _without_expiries(_events(market))
            updates = [update for update in self._updates if update.market == symbol]
            assert net_events(updates) == set(history)

    def check_reads(self, model) -> None:
        for symbol, market in model.items():
            history = self.replica.history(symbol)
            for key in self._random.sample(sorted(market.statuses), min(6, len(market.statuses))):
                assert history.status_of(key) == market.statuses[key]
            trades = market.all_trades()
            for part in {trade.market for trade in trades}:
                expected = [trade for trade in trades if trade.market == part]
                assert self.replica.queries.trades(part, None, final=False) == expected


def _packed_in(state: PagedState) -> list:
    return [market for market in state.summary.markets.values() if market.segments]


def _events(market) -> list[gb.Event]:
    return [event for events in market.events for event in events]


def _without_expiries(events) -> list[gb.Event]:
    """The model gives an expiry to the command that removes the order, and a replica does not."""
    return [
        event
        for event in events
        if not (isinstance(event, gb.Cancelled) and event.reason == "expired")
    ]


def check_cuts(peers: list[Peer], genesis: gb.Genesis) -> None:
    """Compare what peers exchange to find a divergence: the roots now, and at each second."""
    assert len({peer.replica.frontier.root() for peer in peers}) == 1
    for market in genesis.markets:
        for second in range(START_MS // 1_000, NOW_MS // 1_000):
            digests = [peer.replica.market(market.symbol).digest_at(second) for peer in peers]
            assert len({digest.root for digest in digests if digest is not None}) <= 1


class _Table(dict):
    put = dict.update


def check_streaming(random: Random, replica: Replica, model) -> None:
    """Replay the history in one pass, as from a tape."""
    size = random.choice((1, 3, 20))
    markets = [StreamingMarket(each, _Table(), batch_size=size) for each in replica.genesis.markets]
    for entry in replica.merged_entries():
        for index, commands in replica.commands_in(entry):
            for key, command in commands:
                markets[index].apply(key, command, entry.time_ms)
    assert [market.finish().root for market in markets] == [each.root() for each in model.values()]
