"""The record of a simulated run: every frame, and each peer's state after each of its steps.

It uses nothing of ``gossipbook.experiments``, and neither the simulator's arrivals nor the peers'
traffic counters. Frames are parsed by cbor2. Recording does not change the run.
"""

from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from math import inf
from typing import NamedTuple
from unittest.mock import patch

import cbor2

import gossipbook as gb
from gossipbook.experiments.worlds._traffic import Traffic
from gossipbook.experiments.worlds._watching import Books, Roots, Trades
from gossipbook.finality.messages import KINDS
from gossipbook.gossip.framework import interface
from gossipbook.log.entry import decode_run
from gossipbook.peer.core.view import PeerView
from gossipbook.replica.packed_replica import packer_of


class Frame(NamedTuple):
    at_us: int
    kind: str
    size_bytes: int


class Run(NamedTuple):
    """Consecutive entries that have arrived in a frame."""

    at_us: int
    size_bytes: int
    new_ids: list
    known_count: int


class Submit(NamedTuple):
    at_us: int
    life: Life
    order_count: int
    pending: object


@dataclass(eq=False)
class Life:
    """What one peer has done from a start to the next stop."""

    index: int
    start_us: int
    replica: object
    stop_us: float = inf
    held: dict = field(default_factory=dict)
    """When each entry joined its log, by id."""
    lengths: dict = field(default_factory=dict)
    senders: dict = field(default_factory=dict)
    """The peer that first sent each entry, by id."""
    pushed: set = field(default_factory=set)
    received: list = field(default_factory=list)
    events: list = field(default_factory=list)
    correct_event_count: int | None = None
    """How many of the events preceded its peer's becoming faulty, if it has."""
    changes: dict = field(default_factory=lambda: defaultdict(list))

    def note(self, at_us, **state):
        for name, value in state.items():
            if not self.changes[name] or self.changes[name][-1][1] != value:
                self.changes[name].append((at_us, value))

    def value(self, name, at_us):
        return next((value for t, value in reversed(self.changes[name]) if t <= at_us), None)

    def is_up(self, at_us):
        return self.start_us <= at_us < self.stop_us


@contextmanager
def recording():
    """Yield a list that gets the record of each cluster which the block creates."""
    records, create = [], gb.sim.Cluster

    def recorded(*arguments, **options):
        records.append(Record(create(*arguments, **options)))
        return records[-1].cluster

    def read_root(peer):
        """Computing a root can reveal a corruption, so only the run's own reads are recorded."""
        root = PeerView.root.fget(peer)
        records[-1].life_of(peer).note(records[-1].cluster.now_us, root=root)
        return root

    def sample_roots(watcher, second, sample=Roots.sample):
        records[-1].roots_sampled_us = watcher.cluster.now_us
        sample(watcher, second)

    def count_trades(watcher, measures=Trades.measures):
        records[-1].trades_counted_us = watcher.cluster.now_us
        return measures(watcher)

    def count_rollbacks(watcher, measures=Books.measures):
        records[-1].rollbacks_counted_us = watcher.cluster.now_us
        return measures(watcher)

    def sample_traffic(watcher, sample=Traffic._sample):
        record = records[-1]
        record.frames_sampled[record.cluster.now_us] = len(record.frames)
        sample(watcher)

    with (
        patch.object(gb.sim, "Cluster", recorded),
        patch.object(Books, "measures", count_rollbacks),
        patch.object(Roots, "sample", sample_roots),
        patch.object(Traffic, "_sample", sample_traffic),
        patch.object(Trades, "measures", count_trades),
        patch.object(gb.sim.SimulatedPeer, "root", property(read_root)),
    ):
        yield records
    for record in records:
        record.ended_us = record.cluster.now_us


class Record:
    def __init__(self, cluster):
        self.cluster = cluster
        self.lives, self.frames, self.runs, self.submits = [], [], [], []
        self.entries = {}
        self.arrived = defaultdict(list)
        """The receiver of each copy, by the entry's id."""
        self.dead_links, self.forks, self.corruptions = [], [], []
        self.ended_us = None
        """When the run ended. The record goes on for as long as the cluster runs."""
        self.trades_counted_us = inf
        """Churn can outlast that moment, and each peer that it restarts emits its trades anew."""
        self.rollbacks_counted_us = inf
        """Churn can outlast that moment too, so that some peers are down."""
        self.roots_sampled_us = inf
        """Churn can outlast the last sample too, and restart peers that no sample has seen."""
        self.frames_sampled = {}
        """How many frames preceded each sample. More may follow within the same microsecond."""
        self._current = {}
        driver = cluster._driver
        _spy(driver, "execute", after=self._after_step)
        _spy(driver, "give", before=self._before_input)
        _spy(driver, "_receive_control", before=self._before_control)
        _spy(driver.network, "_arrival_times_us", before=self._before_frame)
        _spy(driver, "crash", after=self._after_stop)
        _spy(driver, "leave", after=self._after_stop)
        _spy(cluster, "submit_nowait", after=self._after_submit)
        _spy(cluster, "equivocate", after=self._noting(self.forks))
        _spy(cluster, "corrupt", after=self._noting(self.corruptions))

    def up_at(self, at_us):
        return [life for life in self.lives if life.is_up(at_us)]

    def correct_at(self, at_us):
        liars = [index for fork_us, index in self.forks if fork_us <= at_us]
        return [life for life in self.up_at(at_us) if life.index not in liars]

    def orders_in(self, ids):
        """An entry without a receipt, such as that of a fork, counts as one order."""
        return sum(self._order_counts.get(id, 1) for id in ids)

    @cached_property
    def _order_counts(self):
        return Counter(
            own.entry_id for submit in self.submits for own in submit.pending.receipts or ()
        )

    def has_changed_since(self, at_us):
        changes = [changes for life in self.lives for changes in life.changes.values() if changes]
        return any(history[-1][0] > at_us for history in changes)

    def life_of(self, peer):
        if peer.index not in self._current:
            self._current[peer.index] = Life(peer.index, self.cluster.now_us, peer.replica)
            self.lives.append(self._current[peer.index])
        return self._current[peer.index]

    def _after_step(self, _, peer, outputs):
        if not peer.alive:
            return
        life, replica, now_us = self.life_of(peer), peer.replica, self.cluster.now_us
        if not peer.correct and life.correct_event_count is None:
            life.correct_event_count = len(life.events)
        life.events += [(now_us, out.event) for out in outputs if isinstance(out, interface.Emit)]
        lengths = {author: log.length for author, log in replica.logs.items()}
        for author, length in lengths.items() - life.lengths.items():
            for entry in replica.logs[author].between(0, length):
                self.entries[entry.id] = entry
                life.held.setdefault(entry.id, now_us)
        life.lengths, life.replica = lengths, replica
        own_logs = replica.key_logs.of(peer.peer_id)
        life.note(
            now_us,
            lengths=lengths,
            frontier=replica.frontier.root(),
            seal=replica.sealed.number,
            sealed_lengths={log.author: log.sealed_length for log in own_logs},
            links=set(peer.connections),
            is_writing=bool(peer.running.own.in_flight or peer.running.own.queued_count),
            is_replaying=packer_of(replica) is not None and replica.packer.is_replaying,
            caught_up=peer.caught_up,
            is_proven=bool(self.forks) and any(log.proof for log in replica.logs.values()),
        )

    def _before_frame(self, _connection, _peer, send):
        self.frames.append(Frame(self.cluster.now_us, _kind_of(send.data), len(send.data)))

    def _before_control(self, peer, _sender, link, frame):
        if link in peer.connections:
            self.life_of(peer).received.append((self.cluster.now_us, len(frame)))

    def _before_input(self, peer, event):
        if not isinstance(event, interface.Received) or event.link not in peer.connections:
            return
        life, now_us = self.life_of(peer), self.cluster.now_us
        life.received.append((now_us, len(event.data)))
        if _kind_of(event.data) != "News":
            return
        _, flags, _, *runs = cbor2.loads(event.data)
        for run in runs:
            ids = _ids_in(run, peer.genesis.network_id)
            new = [id for id in ids if id not in life.held and id not in life.senders]
            if self.forks:
                new = _new_despite_forks(run, new, peer)
            self.runs.append(Run(now_us, len(run), new, len(ids) - len(new)))
            life.senders |= dict.fromkeys(new, peer.connections[event.link].linked_to(peer.index))
            for id in ids:
                self.arrived[id].append(peer.index)
            if not flags & 1:  # no response to a fetch
                life.pushed.update(ids)

    def _after_stop(self, _, stopped):
        self._current.pop(stopped.index).stop_us = now_us = self.cluster.now_us
        for index, life in self._current.items():
            links = [link for link, other in self.cluster.links_of(index) if other == stopped.index]
            self.dead_links += [(now_us, life, link) for link in links]

    def _after_submit(self, pending, index, orders):
        count = len(orders) if isinstance(orders, list) else 1
        self.submits.append(Submit(self.cluster.now_us, self._current[index], count, pending))

    def _noting(self, faults):
        return lambda _, index, *options: faults.append((self.cluster.now_us, index))


def _spy(owner, name, *, before=None, after=None):
    method = getattr(owner, name)

    def call(*arguments):
        if before:
            before(*arguments)
        result = method(*arguments)
        if after:
            after(result, *arguments)
        return result

    setattr(owner, name, call)


def _new_despite_forks(run, unseen_ids, peer):
    """A peer discards the entries after a fork. They are of use only if a seal covers them."""
    entries = decode_run(run, peer.genesis.network_id)
    log = peer.replica.logs.get(entries[0].author)
    if log is None or log.forked_at is None:
        return unseen_ids
    useful = max(log.forked_at, peer.replica.wanted.get(log.author, 0))
    return [entry.id for entry in entries if entry.seq < useful and not log.own_copy(entry)]


def _kind_of(data):
    if type(data) is not bytes:
        return "Control"
    return KINDS[cbor2.loads(data)[0]].__name__


@lru_cache(maxsize=4_096)
def _ids_in(run, network_id):
    return [entry.id for entry in decode_run(run, network_id)]
