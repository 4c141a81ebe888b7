"""A liar in a network with families, without witnesses, with one, or with four.

It signs labels that no honest peer would, while the honest peers trade items and slots, one of them
restarts, and a newcomer joins. No lie may close a slot to them, join two symbols, or change a
reference, and every peer must end with what the reference model computes.
"""

from collections import Counter
from dataclasses import dataclass
from datetime import timedelta
from random import Random

from campaigns.byzantine.oracles import RECOVERY_S, Violation, require
from oracles.against_reference import record_clocks
from oracles.judge import judge, watch
from support.geneses import with_witness_terms
from support.tiny_windows import SIZES_BY_SEED, tiny_windows

import gossipbook as gb
from gossipbook.book.annotated import EntryCommands
from gossipbook.book.labels import label_for
from gossipbook.book.order_types import GTC, IOC, POST_ONLY
from gossipbook.book.payload import Cancellation, Placement, Replacement, encode_payload
from gossipbook.genesis import time_at
from gossipbook.gossip.fetching import News
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import KIND_ANNOTATED, encode_run, sign_entry
from gossipbook.log.ids import numbered
from gossipbook.sim.adversaries import Adversary
from gossipbook.sim.families import REFERENCES
from gossipbook.util.encoding import encode

SLOTS, ITEMS, FIXED = range(3)
"""The numbers of the markets."""
PEER_COUNT, LIAR, VICTIM, NEWCOMER = 6, 3, 4, 5
HONEST = (0, 1, 2, 4)
LIES = ("suffixes", "malformed", "outlasting", "targets", "forks", "symbols", "clocks")
"""The names of the methods of ``Liar``."""
FUNDS = gb.Funds(quantity=8, cash=80)
POLL_S = 0.1
FOREIGN_SUFFIXES = (
    b"",
    b"a",
    b"x" * 28,  # one too long for ITEM/*
    b"x" * 32,
    b"2026-01-01T00:00:03",  # between two closes
    b"2026-01-01T00:00",
    b"2026-02-30T00:00:00",
    b"1970-01-01T00:00:00",
    b"9999-12-31T23:59:58",
)
MALFORMED_LABELS = (
    *(b"a/b", b"*", b"x" * 33, b"a\0", "ä".encode(), b"a\nb", 7, [b"a"]),
    *(b"a ", b"a \xff", b"a \xed\xa0\x80", b"a \x1b[2J", b"a \xc2\x85", b"a " + b"x" * 129),
)


def play_seed(seed: int, *, only: str = "") -> Counter[str]:
    """Play the seed's lies, or the lie ``only``. Raises Violation."""
    draw = Random(f"labels {seed}")
    witnesses = draw.choice([0, 0, 1, 4, 4])
    lies = [only] if only else draw.sample(LIES, draw.randint(1, 3))
    with tiny_windows(**SIZES_BY_SEED[seed % len(SIZES_BY_SEED)]) as counts:
        run = _Run(draw, seed, witnesses)
        run.play(lies)
    counts.update(f"lies of {lie}" for lie in lies)
    return counts + run.counts + Counter([f"runs with {witnesses} witnesses"])


class _Run:
    def __init__(self, draw, seed, witnesses):
        every = timedelta(seconds=2)
        funds = draw.choice([FUNDS, FUNDS, None])
        self._slots = gb.Market("CPU/*", every=every, ahead=3, funds=funds)
        items = gb.Market("ITEM/*", family=True, max_open_orders=draw.choice([None, 12]))
        members = [gb.sim.peer_key(index) for index in range(PEER_COUNT)]
        genesis = gb.Genesis("labels", [self._slots, items, gb.Market("TEA")], members)
        genesis = with_witness_terms(genesis, checkpoint_every=draw.choice([16, 16, 1_000]))
        self._cluster = gb.sim.Cluster(
            genesis, peers=PEER_COUNT, witnesses=witnesses, seed=seed, watched=True
        )
        self._draw = draw
        self._restarted = draw.choice(HONEST)
        self._in_open_slots = []
        self.counts = Counter()

    def play(self, lies):
        cluster, draw = self._cluster, self._draw
        watch(cluster)
        cluster.on_step(record_clocks)
        cluster.run_for(1)
        cluster.crash(NEWCOMER)
        liar = Liar(cluster, LIAR, interval_s=0.3, lies=lies, draw=draw)
        liar.begin()
        self._trade(*HONEST * 2)
        cluster.crash(self._restarted)
        cluster.restart(self._restarted)
        cluster.restart(NEWCOMER)
        self._trade(self._restarted, NEWCOMER, *HONEST)
        liar.stop()
        if liar.ahead_s:
            cluster.run_for(liar.ahead_s)
        cluster.run_for(3)
        cluster.run_until_converged(RECOVERY_S)
        self._judge()

    def _trade(self, *indices):
        cluster, draw = self._cluster, self._draw
        for index in indices:
            peer, until_s = cluster.peers[index], cluster.now + RECOVERY_S
            while not peer.can_submit:
                require(cluster.now < until_s, "sign", f"not by {until_s:.1f} s")
                cluster.run_for(POLL_S)
            slot = self._slots.slot(peer._local_time(), 1)  # open for two more seconds at least
            orders = [
                gb.LimitOrder(symbol, side, price=10, quantity=2, ref=draw.choice(REFERENCES))
                for symbol in (slot, draw.choice(["ITEM/a", "ITEM/b"]), "TEA")
                for side in [draw.choice(["buy", "sell"])]
            ]
            self._in_open_slots.append((peer, cluster.submit(index, orders)[0].order_id))
            cluster.run_for(0.3)

    def _judge(self):
        cluster = self._cluster
        for peer in cluster.correct_peers:
            for event in peer.events:
                require(not isinstance(event, gb.Divergence), "history", event)
                is_ban = isinstance(event, gb.PeerDown) and "broke a rule" in event.reason
                require(not is_ban or event.peer_id == cluster.peers[LIAR].peer_id, "ban", event)
        for peer, order_id in self._in_open_slots:
            order = peer.order(order_id)
            require(order.reason != "market-closed", "open slot", repr(order))
        try:
            replay = judge(cluster).of(cluster.peers[0])
        except AssertionError as error:
            raise Violation("history", error) from error
        outcomes = [outcome for market in replay.values() for outcome, *_ in market.events]
        trades = [trade for market in replay.values() for trade in market.all_trades()]
        for peer in cluster.correct_peers:
            if peer.index not in (self._restarted, NEWCOMER):
                _check_subscriber(peer, _orders_and_trades([*outcomes, *trades]))
        rejections = [outcome for outcome in outcomes if isinstance(outcome, gb.Rejected)]
        self.counts.update(rejection.reason for rejection in rejections)
        self.counts["trades"] = len(trades)
        self.counts["forks"] = len(cluster.peers[0].proofs())


def _check_subscriber(peer, expected):
    """Check what remains of a peer's updates after its rollbacks, unless it has skipped history."""
    if not any(update.forgotten for update in peer.updates):
        known = set()
        for update in peer.updates:
            known -= _orders_and_trades(update.undone)
            known |= _orders_and_trades([*update.final, *update.events])
        require(known == expected, "subscriber", f"{peer} differs in {known ^ expected}")


def _orders_and_trades(events):
    return {event for event in events if isinstance(event, gb.Accepted | gb.Trade)}


@dataclass(kw_only=True)
class Liar(Adversary):
    """Tells one of its lies in each step."""

    lies: list[str]
    draw: Random
    ahead_s = 0
    """How far ahead it has dated an entry."""
    _is_forking = False

    def act(self):
        getattr(self, self.draw.choice(self.lies))()

    def suffixes(self):
        """Sign crossing orders whose suffix names no market, or one of another family."""
        market = self.draw.choice([SLOTS, ITEMS, FIXED])
        suffix = self.draw.choice([*FOREIGN_SUFFIXES, self._slot(0)[0]])
        expires_ms = self._slot(0)[1]
        self._publish([self._placement(market, suffix, expires_ms) for _ in range(2)])

    def malformed(self):
        """Sign an entry in which one label is malformed, which voids all its commands."""
        order, cancel = self._placement(ITEMS, b"a"), Cancellation(ITEMS, 0, 0)
        commands, labels = self.draw.choice(
            [
                *[([order, order], [b"a", self.draw.choice(MALFORMED_LABELS)])] * 4,
                ([order, cancel], [b"a", b"a job-1"]),
                ([order, order], [b"a"]),
                ([order], [b"a", b"a"]),
                ([order], [b""]),
            ]
        )
        self._publish(encode([encode_payload(commands), [], labels]))

    def outlasting(self):
        """Sign orders and replacements that would rest beyond their slot's close."""
        suffix, closes_ms = self._slot(self.draw.randint(-1, 3))
        late_ms = self.draw.choice([0, closes_ms + 1, closes_ms + 60_000])
        replacement = Replacement(SLOTS, self._next_number(), 1, 10, 0, 0, late_ms, label=suffix)
        orders = [self._placement(SLOTS, suffix, expiry_ms) for expiry_ms in (late_ms, closes_ms)]
        self._publish([*orders, replacement])

    def targets(self):
        """Cancel and replace a resting order under another suffix than its own."""
        slot, closes_ms = self._slot(1)
        market, own, other = self.draw.choice(
            [(ITEMS, b"a", b"b"), (SLOTS, slot, self._slot(0)[0])]
        )
        order = self._placement(market, own, closes_ms)._replace(side=0, price=1, order_type=GTC)
        target = market, self._next_number(), 0
        changes = [
            self.draw.choice([Cancellation(*target), Replacement(*target, 10, 0, 0)])._replace(
                label=self.draw.choice([other, other, b"", own])
            )
            for _ in range(2)
        ]
        self._publish([order, *changes])

    def forks(self):
        """Show one peer another entry than the others, with another suffix or reference."""
        if self.acts < 4:  # so that the fork has a history to keep
            self.targets()
            return
        order = self._placement(ITEMS, b"a")._replace(order_type=GTC)
        labels = self.draw.choice([(b"a", b"b"), (b"a job-1", b"a job-2"), (b"a", b"a job-1")])
        hlc = self._now_hlc()
        first, second = [self._entry([order._replace(label=label)], hlc) for label in labels]
        if first is None or self.peer.running.own.in_flight:
            return
        self.lies = [lie for lie in self.lies if lie != "forks"] or ["targets"]
        self._is_forking = True
        cluster = self.cluster

        def show(entry, group):
            cluster.partition(group)
            self._send_unfiltered(News((encode_run([entry]),)))

        def end():
            cluster.heal()
            self._is_forking = False

        show(second, [VICTIM, LIAR])
        cluster.call_at(0.2, lambda: show(first, [VICTIM]))
        cluster.call_at(self.draw.choice([0.22, 1]), end)  # before a seal has the first, or after

    def _may_send(self, data):
        return not self._is_forking

    def symbols(self):
        """Open a market with each order."""
        suffixes = [b"%d-%d" % (self.acts, number) for number in range(8)]
        self._publish([self._placement(ITEMS, suffix) for suffix in suffixes])

    def clocks(self):
        """Trade with itself in slots that are over, or have yet to open, at their times."""
        offset_s = self.draw.choice([-4, -2, 4, 8])
        self.ahead_s = max(self.ahead_s, offset_s)
        time_ms = self.peer.running.local_ms + 1_000 * offset_s
        orders = [
            self._placement(SLOTS, *self._slot(later, time_ms))._replace(side=side, order_type=GTC)
            for later in range(3)
            for side in (0, 1)
        ]
        self._publish(orders, hlc_at(time_ms))

    def _slot(self, later, time_ms=None):
        """Return the suffix and the close of a slot."""
        family = self.cluster.genesis.markets[SLOTS]
        symbol = family.slot(time_at(time_ms or self.peer.running.local_ms), later)
        return family._suffix_of(symbol), self.cluster.genesis.market(symbol).closes_ms

    def _placement(self, market, suffix, expires_ms=0):
        draw = self.draw
        label = label_for(suffix, draw.choice(REFERENCES))
        order_type = draw.choice([GTC, GTC, GTC, POST_ONLY, IOC])
        terms = draw.randrange(2), 10, draw.randint(1, 4), order_type, expires_ms
        return Placement(market, *terms, label=label)

    def _head(self):
        return self.peer.replica.head(self._latest_log(self.peer.peer_id))

    def _next_number(self):
        return numbered(self._head().author, self._head().length)[1]

    def _entry(self, body, hlc):
        """Sign the next entry, unless the log is forked. A body is commands, or a payload."""
        head = self._head()
        if head.forked_at is not None or self._is_forking:
            return None
        is_raw = isinstance(body, bytes)
        kind, payload = (KIND_ANNOTATED, body) if is_raw else EntryCommands(body).encode()
        return sign_entry(
            self.peer.keypair,
            log=head.author,
            network_id=self.cluster.genesis.network_id,
            seq=head.length,
            prev=head.head_id,
            hlc=hlc,
            kind=kind,
            payload=payload,
        )

    def _publish(self, body, hlc=None):
        entry = self._entry(body, hlc or self._now_hlc())
        if entry and not self.peer.running.own.in_flight:
            self.peer.store.entries.append(entry)
            self.peer.replica.add((entry,), local_ms=self.peer.running.local_ms)
            self._send_to_all(News((encode_run([entry]),)))
