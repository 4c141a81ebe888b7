"""Watchers of simulated peers while they trade; ``watch`` of a scenario names them.

Each looks at the world every ``sample_s`` simulated seconds, or after every step if it has
``look``, and gives its measures at the end. ``bench/README.md`` explains them.
"""

from __future__ import annotations

import gc
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from itertools import pairwise
from time import process_time
from typing import Any, NamedTuple
from unittest import mock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._floor import check_us
from bench.worlds._requests import percentile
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
    """Looks at a world while its peers trade, and keeps what it finds in ``measures``."""

    cluster: Any
    submits: list[Submit]
    """Grows while peers trade."""
    stopped_s: float
    """The end of the orders, on the time axis of ``sample``."""
    event_us: int = 0
    """The time of the latest event: a split, a heal, a crash."""

    def __post_init__(self) -> None:
        """Note the state of the world before the first order."""

    def installed(self) -> AbstractContextManager[None]:
        """Return a context that holds this watcher's hooks in the process while peers trade."""
        return nullcontext()

    def happened(self) -> None:
        """Note that an event has just happened."""
        self.event_us = self.cluster.now_us

    def sample(self, second: float) -> None:
        """Look at the world every ``sample_s`` seconds; ``second`` counts from the first order."""

    def look(self, cluster: Any) -> None:
        """Look at the world after every step."""

    @property
    def passed_s(self) -> float:
        """The time since the latest event."""
        now_us: int = self.cluster.now_us
        return (now_us - self.event_us) / 1_000_000


CURVES = "second", "roots", "roots_at_cut", "lacking", "overdue"


@dataclass
class Roots(Watcher):
    """The number of different books, and the entries that peers lack."""

    curves: dict[str, list[Any]] = field(default_factory=lambda: {name: [] for name in CURVES})
    owed: dict[bytes, int] = field(default_factory=dict)
    event_s: float | None = None

    def happened(self) -> None:
        self.owed = self._written()
        self.event_s = None  # the next sample sets its time

    def sample(self, second: float) -> None:
        if self.event_s is None:
            self.event_s = second
        roots = len({peer.root for peer in self.cluster.correct_peers})  # this makes cuts, too
        lacking, overdue = self._most_lacking(self._written()), self._most_lacking(self.owed)
        row = second, roots, roots_at_newest_cut(self.cluster), lacking, overdue
        for values, value in zip(self.curves.values(), row, strict=True):
            values.append(value)

    def measures(self) -> Measures:
        since_s = self.event_s or 0.0
        return {
            **self.curves,
            "caught_up_s": settled_s(self.curves, "overdue", 0, since_s=since_s),
            "equal_at_cut_s": settled_s(self.curves, "roots_at_cut", 1, since_s=since_s),
            "equal_s": settled_s(self.curves, "roots", 1, since_s=self.stopped_s),
            "most_lacking": max(self.curves["lacking"]),
        }

    def _written(self) -> dict[bytes, int]:
        """The number of entries that each author has written."""
        peers = [peer for peer in self.cluster.peers if peer.alive]
        return {peer.peer_id: peer.replica.head(peer.peer_id).length for peer in peers}

    def _most_lacking(self, written: dict[Any, int]) -> int:
        """The greatest number of entries that a peer lacks."""
        replicas: list[Replica] = [peer.replica for peer in self.cluster.correct_peers]
        return max(
            sum(max(0, length - replica.head(author).length) for author, length in written.items())
            for replica in replicas
        )


def roots_at_newest_cut(cluster: gb.sim.Cluster) -> int | None:
    """The number of different book roots at the newest cut that all peers know."""
    cuts = []
    for peer in cluster.correct_peers:
        recent = peer.replica.cuts.recent(local_ms=peer.running.local_ms, count=16)
        cuts.append({cut.number: cut.book_root for cut in recent})
    common = set(cuts[0]).intersection(*cuts[1:])
    return len({one[max(common)] for one in cuts}) if common else None


def settled_s(
    curves: dict[str, list[Any]], name: str, wanted: int, *, since_s: float
) -> float | None:
    """Seconds from ``since_s`` until a curve reaches its final value; None if it never does."""
    pairs = list(zip(curves["second"], curves[name], strict=True))
    other_s = max((second for second, value in pairs if value != wanted), default=-1.0)
    settled = [second for second, _ in pairs if second > other_s and second >= since_s]
    return round(settled[0] - since_s, 3) if settled else None


class Deliveries(Watcher):
    """The time at which each order reached each peer that is up."""

    def measures(self) -> Measures:
        up = [peer.index for peer in self.cluster.peers if peer.alive]
        times: dict[str, list[float]] = {"half_s": [], "most_s": [], "all_s": [], "hops": []}
        each: list[float] = []
        owed = late = late_us = 0
        for at_us, author, pending in self.submits:
            if author not in up or not pending.receipts:
                continue  # the author crashed, perhaps before any other peer had its order
            arrivals = self.cluster.arrivals(pending.receipts[0])
            found = {
                one.peer: (round(1_000_000 * one.at_s) - at_us) / 1_000_000 for one in arrivals
            }
            each += [time_s for peer, time_s in found.items() if peer != author]
            times["hops"].append(max(one.hops for one in arrivals))
            reached = sorted(found[peer] for peer in up if peer in found)
            if at_us >= self.event_us:
                missing = len(up) - sum(time_s <= IN_TIME_S for time_s in reached)
                owed, late = owed + len(up) - 1, late + missing
                late_us = at_us - self.event_us if missing else late_us
            if len(reached) == len(up):
                times["half_s"].append(percentile(reached, 50))
                times["most_s"].append(percentile(reached, 90))
                times["all_s"].append(reached[-1])
        found = {"worst_s": max(times["all_s"], default=None)}
        found |= {"late_share": late / max(1, owed), "repaired_s": late_us / 1_000_000}
        return {**times, **found, "delivery_s": sorted(each)[:: len(each) // 1_000 + 1]}


@dataclass
class Links(Watcher):
    """The time for which links to dead peers stand, and the number of links to live peers given
    up."""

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
                    self.detected_s.append(self.passed_s)
            self.seen[peer.index] = len(peer.events)

    def measures(self) -> Measures:
        return {"detected_s": self.detected_s, "false_alarms": self.false_alarms}


@dataclass
class Forks(Watcher):
    """The time until all peers hold the proof that an author signed two histories."""

    proven_s: dict[int, float] = field(default_factory=dict)

    def sample(self, second: float) -> None:
        for peer in self.cluster.correct_peers:
            if peer.replica.proofs():
                self.proven_s.setdefault(peer.index, self.passed_s)

    def measures(self) -> Measures:
        everybody = len(self.proven_s) == len(self.cluster.correct_peers)
        return {"proven_s": max(self.proven_s.values()) if everybody else None}


@dataclass
class Joins(Watcher):
    """The time in which joining and restarted peers catch up, and the bytes that they receive."""

    behind: list[int] = field(default_factory=list)
    times_s: list[float] = field(default_factory=list)
    sizes: list[int] = field(default_factory=list)

    def happened(self) -> None:
        super().happened()
        self.behind = [one.index for one in self.cluster.correct_peers if not one.caught_up]

    def sample(self, second: float) -> None:
        for peer in [self.cluster.peers[index] for index in self.behind]:
            if peer.alive and peer.caught_up:
                self.behind.remove(peer.index)
                self.times_s.append(self.passed_s)
                self.sizes.append(sum(peer.running.statistics.received_bytes.values()))

    def measures(self) -> Measures:
        return {"joined_s": None if self.behind else self.times_s, "joined_bytes": self.sizes}


@dataclass
class Trades(Watcher):
    """The trades that a peer tells its subscribers, and those of them that it takes back."""

    read: dict[int, int] = field(default_factory=dict)
    told_us: dict[tuple[int, gb.Trade], int] = field(default_factory=dict)
    told: int = 0
    ages_s: list[float] = field(default_factory=list)

    def look(self, cluster: Any) -> None:
        for peer in cluster.peers:
            for update in peer.updates[self.read.get(peer.index, 0) :]:
                for event in update.undone:
                    if isinstance(event, gb.Trade):
                        told_us = self.told_us.pop((peer.index, event))
                        self.ages_s.append((cluster.now_us - told_us) / 1_000_000)
                trades = [event for event in update.events if isinstance(event, gb.Trade)]
                self.told_us |= {(peer.index, trade): cluster.now_us for trade in trades}
                self.told += len(trades)
            self.read[peer.index] = len(peer.updates)

    def measures(self) -> Measures:
        late = {age: sum(age_s > age for age_s in self.ages_s) for age in (0, 1, 2, 5)}
        shares = {f"taken_back_{age}s": count / max(1, self.told) for age, count in late.items()}
        return {"told_trades": self.told, **shares, "taken_back_s": self.ages_s}


@dataclass
class Finality(Watcher):
    """The time until an author holds a seal that covers its order, which is how long ``place``
    waits. Orders of authors that are down do not count."""

    noted: int = 0
    waiting: dict[int, list[Submit]] = field(default_factory=dict)
    seals: dict[int, int] = field(default_factory=dict)
    final_s: list[float] = field(default_factory=list)
    last_final_us: int = 0

    def look(self, cluster: Any) -> None:
        for submit in self.submits[self.noted :]:
            self.waiting.setdefault(submit.author, []).append(submit)
        self.noted = len(self.submits)
        for author in list(self.waiting):
            peer = cluster.peers[author]
            if peer.alive and peer.replica.sealed.number != self.seals.get(author):
                self.seals[author] = peer.replica.sealed.number
                self._note_final(peer)

    def _note_final(self, peer: Any) -> None:
        waiting, log = self.waiting[peer.index], peer.replica.logs.get(peer.peer_id)
        for submit in [one for one in waiting if one.pending.receipts]:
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
    """The signature checks and the processor time of a peer while orders flow.

    Simulated peers share the results of their checks. So each check that a peer in a process of its
    own would make, but that was shared, is added to the time at the price of one check.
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
            "cpu_ms_per_s": 1_000 * (spent_s + shared * check_us() / 1e6) / peers / second,
        }

    def measures(self) -> Measures:
        return self._found

    def _entries_received(self) -> int:
        return sum(peer.running.statistics.novel_entries for peer in self.cluster.correct_peers)


class Pauses(Watcher):
    """The processor time of the longest step, during which a real peer's event loop would stand
    still: with the garbage collector's share, and without."""

    def __post_init__(self) -> None:
        self._longest_s = self._longest_own_s = self._collector_s = 0.0
        self._began_s = process_time()
        self._checkpoints, self._is_timing = {self._latest_checkpoint()}, True

    @contextmanager
    def installed(self) -> Iterator[None]:
        gc.callbacks.append(self._note_collection)
        try:
            yield
        finally:
            gc.callbacks.remove(self._note_collection)
            self._is_timing = False  # the world's own work between later steps is no pause

    def _note_collection(self, phase: str, _: object) -> None:
        self._collector_s += process_time() if phase == "stop" else -process_time()

    def look(self, cluster: Any) -> None:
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
    """The orders that stand in the book in another order than they were submitted."""

    def measures(self) -> Measures:
        entries = self.cluster.correct_peers[0].replica.merged_entries()
        places = {(entry.author, entry.seq): place for place, entry in enumerate(entries)}
        ids = [one.command_id for submit in self.submits for one in submit.pending.receipts or ()]
        found = [
            (one.author, places[key]) for one in ids if (key := (one.author, one.seq)) in places
        ]
        swapped = [one[1] > other[1] for one, other in pairwise(found) if one[0] != other[0]]
        return {"priority_lost": sum(swapped) / max(1, len(swapped))}


WATCHERS: dict[str, Any] = {
    one.__name__.lower(): one
    for one in (Roots, Deliveries, Links, Forks, Joins, Trades, Finality, Work, Pauses, Priority)
}
