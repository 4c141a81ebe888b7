"""Watchers: collect measures from a simulated cluster under load. ``watch`` selects them by name.

A watcher samples the cluster every ``sample_s`` simulated seconds, or after every step if it
overrides ``after_step``, and returns its measures at the end. ``bench/README.md`` defines the
measures.
"""

from __future__ import annotations

import gc
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from time import process_time
from typing import Any, NamedTuple
from unittest import mock

import gossipbook as gb
from gossipbook.experiments.worlds import Measures, percentile
from gossipbook.experiments.worlds._platform import signature_check_us
from gossipbook.experiments.worlds._uptimes import Uptimes
from gossipbook.log.seal import Vote
from gossipbook.replica.replica import Replica

IN_TIME_S = 1.0


class Submit(NamedTuple):
    """A submitted order."""

    at_us: int
    author: int
    pending: Any


@dataclass
class Watcher:
    """The base class of watchers. A subclass overrides some hooks and defines ``measures``."""

    cluster: Any
    submits: list[Submit]
    """The submissions so far; the load generator appends to this list."""
    stopped_s: float
    """The time at which the load stops, in seconds after the first order."""
    event_us: int = 0
    """The time of the latest scenario event, such as a partition or a crash."""

    def __post_init__(self) -> None:
        """Record the cluster's state before the first order."""

    def installed(self) -> AbstractContextManager[None]:
        """Return a context manager that installs this watcher's process-wide hooks."""
        return nullcontext()

    def after_event(self) -> None:
        """Record that a scenario event has just been applied."""
        self.event_us = self.cluster.now_us

    def sample(self, second: float) -> None:
        """Inspect the cluster every ``sample_s`` seconds; ``second`` is 0 at the first order."""

    def after_step(self, cluster: Any) -> None:
        """Inspect the cluster after every simulator step."""

    @property
    def since_event_s(self) -> float:
        """The seconds since the latest scenario event, such as a partition or a crash."""
        now_us: int = self.cluster.now_us
        return (now_us - self.event_us) / 1_000_000


CURVES = "second", "roots", "roots_at_cut", "lacking", "overdue"


@dataclass
class Roots(Watcher):
    """Measures convergence: the number of distinct book Merkle roots among the peers, and the
    number of entries that peers still lack.
    """

    curves: dict[str, list[Any]] = field(default_factory=lambda: {name: [] for name in CURVES})
    written_at_event: dict[bytes, int] = field(default_factory=dict)
    event_s: float | None = None

    def after_event(self) -> None:
        self.written_at_event = self._written()
        self.event_s = None  # the next sample sets its time

    def sample(self, second: float) -> None:
        if self.event_s is None:
            self.event_s = second
        roots = len({peer.root for peer in self.cluster.correct_peers})  # also creates the cuts
        lacking, overdue = (
            self._most_lacking(self._written()),
            self._most_lacking(self.written_at_event),
        )
        row = second, roots, roots_at_newest_cut(self.cluster), lacking, overdue
        for values, value in zip(self.curves.values(), row, strict=True):
            values.append(value)

    def measures(self) -> Measures:
        since_s = self.event_s or 0.0
        return {
            **self.curves,
            "caught_up_s": time_to_stabilize_s(self.curves, "overdue", 0, since_s=since_s),
            "equal_at_cut_s": time_to_stabilize_s(self.curves, "roots_at_cut", 1, since_s=since_s),
            "equal_s": time_to_stabilize_s(self.curves, "roots", 1, since_s=self.stopped_s),
            "most_lacking": max(self.curves["lacking"]),
        }

    def _written(self) -> dict[bytes, int]:
        """Return the length of each live peer's own log."""
        peers = [peer for peer in self.cluster.peers if peer.alive]
        return {peer.peer_id: peer.replica.head(peer.peer_id).length for peer in peers}

    def _most_lacking(self, written: dict[Any, int]) -> int:
        """Return the largest number of entries that any correct peer lacks. ``written`` maps each
        author to the length of its log.
        """
        replicas: list[Replica] = [peer.replica for peer in self.cluster.correct_peers]
        return max(
            sum(max(0, length - replica.head(author).length) for author, length in written.items())
            for replica in replicas
        )


def roots_at_newest_cut(cluster: gb.sim.Cluster) -> int | None:
    """Return the number of distinct book Merkle roots among the correct peers. The roots are
    compared at the newest cut (log prefix) that all these peers share.
    """
    cuts = []
    for peer in cluster.correct_peers:
        recent = peer.replica.cuts.recent(local_ms=peer.running.local_ms, count=16)
        cuts.append({cut.number: cut.book_root for cut in recent})
    common = set(cuts[0]).intersection(*cuts[1:])
    return len({roots[max(common)] for roots in cuts}) if common else None


def time_to_stabilize_s(
    curves: dict[str, list[Any]], name: str, wanted: int, *, since_s: float
) -> float | None:
    """Return how long the time series ``name`` takes to settle at the value ``wanted``, in seconds
    after ``since_s``. Return None if the series ends at another value.
    """
    pairs = list(zip(curves["second"], curves[name], strict=True))
    other_s = max((second for second, value in pairs if value != wanted), default=-1.0)
    stable = [second for second, _ in pairs if second > other_s and second >= since_s]
    return round(stable[0] - since_s, 3) if stable else None


class Deliveries(Watcher):
    """Measures the time that each order takes to reach each peer that is up.

    A peer counts for an order if it was up at the submit, and only until it next stops. So downtime
    is never taken for delay; ``Joins`` measures how a peer catches up afterwards.
    """

    def __post_init__(self) -> None:
        self.uptimes = Uptimes(self.cluster)

    def measures(self) -> Measures:
        times: dict[str, list[float]] = {"half_s": [], "most_s": [], "all_s": [], "hops": []}
        deliveries_s: list[float] = []
        expected = late = late_us = 0
        for at_us, author, pending in self.submits:
            stops_us = self.uptimes.stops_us(at_us)
            up_s = {peer: (stop_us - at_us) / 1_000_000 for peer, stop_us in stops_us.items()}
            if up_s.get(author, 0) <= IN_TIME_S or not pending.receipts:
                continue  # the author stopped, perhaps before any other peer had its order
            delays_s, hops = self._received(pending.receipts[0], at_us, up_s)
            deliveries_s += [time_s for peer, time_s in delays_s.items() if peer != author]
            times["hops"].append(hops)
            reached = sorted(delays_s.values())
            missed_s = [time_s for peer, time_s in up_s.items() if peer not in delays_s]
            if at_us >= self.event_us:
                in_time = sum(time_s <= IN_TIME_S for time_s in reached)
                missing = sum(time_s > IN_TIME_S for time_s in (*reached, *missed_s))
                expected, late = expected + in_time + missing - 1, late + missing
                late_us = at_us - self.event_us if missing else late_us
            if reached and inf not in missed_s:
                times["half_s"].append(percentile(reached, 50))
                times["most_s"].append(percentile(reached, 90))
                times["all_s"].append(reached[-1])
        found = {"worst_s": max(times["all_s"], default=None)}
        found |= {"late_share": late / max(1, expected), "repaired_s": late_us / 1_000_000}
        return {
            **times,
            **found,
            "delivery_s": sorted(deliveries_s)[:: len(deliveries_s) // 1_000 + 1],
        }

    def _received(
        self, receipt: gb.Receipt, at_us: int, up_s: dict[int, float]
    ) -> tuple[dict[int, float], int]:
        """Return the delay at each peer that received an order within its time in ``up_s``, and the
        most hops to any of these peers.
        """
        delays_s, hops = {}, 0
        for arrival in self.cluster.arrivals(receipt):
            delay_s = (round(1_000_000 * arrival.at_s) - at_us) / 1_000_000
            if delay_s <= up_s.get(arrival.peer, -1):
                delays_s[arrival.peer], hops = delay_s, max(hops, arrival.hops)
        return delays_s, hops


class Repairs(Watcher):
    """Measures the time until a corrupt book is detected, and from then until it is repaired.

    Any peer's report of different books counts as the detection, so corrupt one book at a time.
    """

    def __post_init__(self) -> None:
        self._read = {peer.index: len(peer.events) for peer in self.cluster.peers}
        self._corrupted_s: dict[int, float] = {}  # by peer, until the repair
        self._reported_s: dict[int, float] = {}
        self._detected_s: list[float] = []
        self._repaired_s: list[float] = []

    @contextmanager
    def installed(self) -> Iterator[None]:
        corrupt = self.cluster.corrupt

        def recorded(index: int, *arguments: Any, **options: Any) -> Any:
            if change := corrupt(index, *arguments, **options):
                self._corrupted_s.setdefault(index, self.cluster.now)
            return change

        with mock.patch.object(self.cluster, "corrupt", recorded):
            yield

    def after_step(self, cluster: Any) -> None:
        for peer in cluster.peers:
            for event in peer.events[self._read.get(peer.index, 0) :]:
                if isinstance(event, gb.Divergence):
                    self._on_divergence(peer.index, event.status)
            self._read[peer.index] = len(peer.events)

    def _on_divergence(self, index: int, status: str) -> None:
        now_s = self.cluster.now
        for corrupt in self._corrupted_s.keys() - self._reported_s.keys():
            self._reported_s[corrupt] = now_s
            self._detected_s.append(now_s - self._corrupted_s[corrupt])
        if status == "healed" and index in self._corrupted_s:
            del self._corrupted_s[index]
            self._repaired_s.append(now_s - self._reported_s.pop(index))

    def measures(self) -> Measures:
        return {
            "corruption_detected_s": sorted(self._detected_s),
            "corruption_repaired_s": sorted(self._repaired_s),
            "unrepaired": len(self._corrupted_s),
        }


@dataclass
class Links(Watcher):
    """Measures failure detection: the time to drop links to dead peers, and false positives."""

    seen: dict[int, int] = field(default_factory=dict)
    detected_s: list[float] = field(default_factory=list)
    false_alarms: int = 0

    def sample(self, second: float) -> None:
        alive = {peer.peer_id for peer in self.cluster.peers if peer.alive}
        for peer in self.cluster.peers:
            for event in peer.events[self.seen.get(peer.index, len(peer.events)) :]:
                if not isinstance(event, gb.PeerDown) or "silent" not in event.reason:
                    continue
                if event.peer_id in alive:
                    self.false_alarms += 1
                else:
                    self.detected_s.append(self.since_event_s)
            self.seen[peer.index] = len(peer.events)

    def measures(self) -> Measures:
        return {"detected_s": self.detected_s, "false_alarms": self.false_alarms}


@dataclass
class Forks(Watcher):
    """Measures the time until all correct peers have the proof of an author's equivocation."""

    proven_s: dict[int, float] = field(default_factory=dict)

    def sample(self, second: float) -> None:
        for peer in self.cluster.correct_peers:
            if peer.replica.proofs():
                self.proven_s.setdefault(peer.index, self.since_event_s)

    def measures(self) -> Measures:
        is_complete = len(self.proven_s) == len(self.cluster.correct_peers)
        return {"proven_s": max(self.proven_s.values()) if is_complete else None}


@dataclass
class Joins(Watcher):
    """Measures the time and the bytes that new and restarted peers need to catch up."""

    behind: list[int] = field(default_factory=list)
    times_s: list[float] = field(default_factory=list)
    sizes: list[int] = field(default_factory=list)

    def after_event(self) -> None:
        super().after_event()
        self.behind = [peer.index for peer in self.cluster.correct_peers if not peer.caught_up]

    def sample(self, second: float) -> None:
        for peer in [self.cluster.peers[index] for index in self.behind]:
            if peer.alive and peer.caught_up:
                self.behind.remove(peer.index)
                self.times_s.append(self.since_event_s)
                self.sizes.append(sum(peer.running.statistics.received_bytes.values()))

    def measures(self) -> Measures:
        return {"joined_s": None if self.behind else self.times_s, "joined_bytes": self.sizes}


@dataclass
class Trades(Watcher):
    """Measures how many trades the peers emit to subscribers, and how many of these trades are
    rolled back.
    """

    read: dict[int, int] = field(default_factory=dict)
    emitted_us: dict[tuple[int, gb.Trade], int] = field(default_factory=dict)
    emitted: int = 0
    ages_s: list[float] = field(default_factory=list)

    def after_step(self, cluster: Any) -> None:
        for peer in cluster.peers:
            for update in peer.updates[self.read.get(peer.index, 0) :]:
                for event in update.undone:
                    if isinstance(event, gb.Trade):
                        emitted_us = self.emitted_us.pop((peer.index, event))
                        self.ages_s.append((cluster.now_us - emitted_us) / 1_000_000)
                trades = [event for event in update.events if isinstance(event, gb.Trade)]
                self.emitted_us |= {(peer.index, trade): cluster.now_us for trade in trades}
                self.emitted += len(trades)
            self.read[peer.index] = len(peer.updates)

    def measures(self) -> Measures:
        late = {age: sum(age_s > age for age_s in self.ages_s) for age in (0, 1, 2, 5)}
        shares = {f"taken_back_{age}s": count / max(1, self.emitted) for age, count in late.items()}
        return {"told_trades": self.emitted, **shares, "taken_back_s": self.ages_s}


@dataclass
class Finality(Watcher):
    """Measures the time until an order is final at its author. This is how long ``place`` waits.

    A pending order is not counted if its author is down.
    """

    seen_count: int = 0
    waiting: dict[int, list[Submit]] = field(default_factory=dict)
    seals: dict[int, int] = field(default_factory=dict)
    final_s: list[float] = field(default_factory=list)
    last_final_us: int = 0

    def after_step(self, cluster: Any) -> None:
        for submit in self.submits[self.seen_count :]:
            self.waiting.setdefault(submit.author, []).append(submit)
        self.seen_count = len(self.submits)
        for author in list(self.waiting):
            peer = cluster.peers[author]
            if peer.alive and peer.replica.sealed.number != self.seals.get(author):
                self.seals[author] = peer.replica.sealed.number
                self._record_final(peer)

    def _record_final(self, peer: Any) -> None:
        waiting, log = self.waiting[peer.index], peer.replica.logs.get(peer.peer_id)
        for submit in [other for other in waiting if other.pending.receipts]:
            if submit.pending.receipts[0].command_id.seq < log.sealed_length:
                waiting.remove(submit)
                self.final_s.append((self.cluster.now_us - submit.at_us) / 1_000_000)
                self.last_final_us = self.cluster.now_us
        if not waiting:
            del self.waiting[peer.index]

    def measures(self) -> Measures:
        peers = self.cluster.peers
        waiting = sum(len(own) for author, own in self.waiting.items() if peers[author].alive)
        is_drained = self.final_s and not waiting
        return {
            "final_s": self.final_s,
            "final_p99_s": percentile(self.final_s, 99) if self.final_s else None,
            "not_final": waiting,
            "drained_s": (self.last_final_us - self.submits[-1].at_us) / 1e6
            if is_drained
            else None,
        }


class Work(Watcher):
    """Measures signature checks and CPU time per peer under load.

    Simulated peers share their verification results, so they skip some checks. The cost of the
    skipped checks is added to the CPU time, to approximate peers in separate processes.
    """

    def __post_init__(self) -> None:
        self._vote_checks: Counter[bytes] = Counter()  # by signature
        self._found: Measures = {}
        self._entry_checks, self._began_s = self._entries_received(), process_time()

    @contextmanager
    def installed(self) -> Iterator[None]:
        is_good = Vote.is_good

        def counted(vote: Vote, network_id: bytes) -> bool:
            self._vote_checks[vote.signature] += 1
            return is_good(vote, network_id)

        with mock.patch.object(Vote, "is_good", counted):
            yield

    def sample(self, second: float) -> None:
        if self._found or second < self.stopped_s:
            return
        spent_s, peers = process_time() - self._began_s, len(self.cluster.correct_peers)
        checks = self._vote_checks.total() + self._entries_received() - self._entry_checks
        shared = max(0, checks - len(self._vote_checks) - len(self.submits))
        self._found = {
            "checks_per_order": checks / peers / len(self.submits) if self.submits else None,
            "cpu_ms_per_s": 1_000
            * (spent_s + shared * signature_check_us() / 1e6)
            / peers
            / second,
        }

    def measures(self) -> Measures:
        return self._found

    def _entries_received(self) -> int:
        return sum(peer.running.statistics.novel_entries for peer in self.cluster.correct_peers)


class Pauses(Watcher):
    """Measures the CPU time of the longest simulator step, with and without garbage collection.

    A real peer's event loop would be blocked for this long.
    """

    def __post_init__(self) -> None:
        self._longest_s = self._longest_own_s = self._collector_s = 0.0
        self._began_s = process_time()
        self._checkpoints, self._is_timing = {self._latest_checkpoint()}, True

    @contextmanager
    def installed(self) -> Iterator[None]:
        gc.callbacks.append(self._record_collection)
        try:
            yield
        finally:
            gc.callbacks.remove(self._record_collection)
            self._is_timing = False  # later steps would include the harness's own work

    def _record_collection(self, phase: str, _: object) -> None:
        self._collector_s += process_time() if phase == "stop" else -process_time()

    def after_step(self, cluster: Any) -> None:
        if not self._is_timing:
            return
        step_s = process_time() - self._began_s
        self._longest_s = max(self._longest_s, step_s)
        self._longest_own_s = max(self._longest_own_s, step_s - self._collector_s)
        self._checkpoints.add(self._latest_checkpoint())
        self._began_s, self._collector_s = process_time(), 0.0

    def measures(self) -> Measures:
        return {
            "step_ms": 1_000 * self._longest_s,
            "own_step_ms": 1_000 * self._longest_own_s,
            "checkpoints_made": len(self._checkpoints) - 1,
        }

    def _latest_checkpoint(self) -> int:
        return int(self.cluster.peers[0].replica.checkpoints[-1].number)


class Priority(Watcher):
    """Measures time-priority inversions. An inversion is a pair of consecutive orders by different
    authors that the merged log puts in the opposite order.
    """

    def measures(self) -> Measures:
        entries = self.cluster.correct_peers[0].replica.merged_entries()
        positions = {(entry.author, entry.seq): position for position, entry in enumerate(entries)}
        ids = [
            command.command_id
            for submit in self.submits
            for command in submit.pending.receipts or ()
        ]
        found = [
            (command.author, positions[key])
            for command in ids
            if (key := (command.author, command.seq)) in positions
        ]
        swapped = [
            first[1] > second[1] for first, second in pairwise(found) if first[0] != second[0]
        ]
        return {"priority_lost": sum(swapped) / max(1, len(swapped))}


WATCHERS: dict[str, Any] = {
    watcher.__name__.lower(): watcher
    for watcher in (
        Roots,
        Deliveries,
        Links,
        Forks,
        Joins,
        Trades,
        Finality,
        Work,
        Pauses,
        Priority,
        Repairs,
    )
}
