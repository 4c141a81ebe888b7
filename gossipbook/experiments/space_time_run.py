"""What a space-time diagram knows of the run behind its messages: faults, arrivals and holdings.

Messages that come straight from one cluster lead to its ``History``, and so to a ``RecordedRun``.
Of any others, such as unpickled ones, a ``Run`` knows only what they say themselves.

Messages that were unpickled or constructed have no record of their run. Their diagram has no
faults, and takes each scheduled arrival for a delivery. A message that is sent over TCP during an
outage then ends in a cross, although it arrives if the outage is short.
"""

from collections.abc import Collection, Sequence
from functools import cached_property
from math import inf
from operator import attrgetter
from typing import NamedTuple

from gossipbook.sim.gossiper import EntryRef
from gossipbook.sim.history import Cause, History, Outage, Split
from gossipbook.sim.sent_message import SentMessage, fate_of, history_of


class Period(NamedTuple):
    start_s: float
    end_s: float


def run_of(messages: Sequence[SentMessage]) -> Run:
    """Return all that is known of the run of one or more messages."""
    history, *others = set(map(history_of, messages))
    return Run(messages) if history is None or others else RecordedRun(messages, history)


class Run:
    """A run without known faults. A peer has an entry once a message has brought it there, or once
    the peer has sent it. An author has all of its own.
    """

    has_gossipers = False
    outages: Sequence[Outage] = ()
    splits: Sequence[Split] = ()
    end_s: float | None = None
    """The time until which the run has gone, if these are all of its watched messages."""

    def __init__(self, messages: Sequence[SentMessage]) -> None:
        self.messages = sorted(messages, key=attrgetter("sent_s"))

    def peers(self) -> list[int]:
        return sorted({peer for sent in self.messages for peer in (sent.sender, sent.receiver)})

    def arrivals_s(self, message: SentMessage) -> list[float]:
        """Return the times at which a message arrives, in order."""
        return sorted(at_s for at_s in message.arrives_s if at_s < inf)

    def holdings(self, peer: int, entry: EntryRef) -> list[Period]:
        """Return the periods in which a peer has an entry."""
        since_s = -inf if peer == entry.author else self._first_s.get((peer, entry), inf)
        return [Period(since_s, inf)] if since_s < inf else []

    def eventful_period(self, entry: EntryRef | None) -> Period | None:
        """Return the time from the first to the last fault or change of a log, if any is known."""
        return None

    def missing_entry(self) -> EntryRef | None:
        """Return an entry that a peer, if possible a running one, is known to lack at the end."""
        return None

    def has(self, peer: int, entry: EntryRef, at_s: float) -> bool:
        """Return whether a peer has an entry just before a time, which may be infinite."""
        return any(start_s < at_s <= end_s for start_s, end_s in self.holdings(peer, entry))

    def absent(self, at_s: float, *causes: Cause) -> set[int]:
        """Return the peers that are in an outage with one of these causes just before a time."""
        current = [outage for outage in self.outages if outage.start_s < at_s <= outage.end_s]
        return {outage.peer for outage in current if outage.cause in causes}

    def incarnation(self, peer: int, at_s: float) -> int:
        """Return how often a peer has restarted until a time."""
        restarts = [outage for outage in self.outages if outage.peer == peer and outage.store]
        return sum(outage.end_s <= at_s for outage in restarts)

    @cached_property
    def _first_s(self) -> dict[tuple[int, EntryRef], float]:
        first_s: dict[tuple[int, EntryRef], float] = {}
        for sent in self.messages:
            ends = (sent.sender, sent.sent_s), (sent.receiver, min(sent.arrives_s, default=inf))
            for entry in sent.entries:
                for peer, at_s in ends:
                    first_s[peer, entry] = min(at_s, first_s.get((peer, entry), inf))
        return first_s


class RecordedRun(Run):
    """A run as the simulator has recorded it. A peer has an entry while that is in its log."""

    def __init__(self, messages: Sequence[SentMessage], history: History) -> None:
        super().__init__(messages)
        self._history = history
        self._now_s = history.latest_step_us / 1_000_000
        self.has_gossipers = history.has_gossipers
        self.outages, self.splits = history.outages, history.splits
        self._is_whole = len(messages) == history.message_count
        if self._is_whole:
            self.end_s = self._now_s

    def peers(self) -> list[int]:
        if self._is_whole:
            return sorted({outage.peer for outage in self.outages})  # each has begun unlinked
        return super().peers()

    def arrivals_s(self, message: SentMessage) -> list[float]:
        in_flight_s = [at_s for at_s in super().arrivals_s(message) if at_s > self._now_s]
        return [*fate_of(message).received_s, *in_flight_s]

    def holdings(self, peer: int, entry: EntryRef) -> list[Period]:
        periods: list[Period] = []
        earlier = 0
        for at_s, length in self._history.lengths.get(peer, {}).get(entry.author, ()):
            if earlier <= entry.seq < length:
                periods.append(Period(at_s, inf))
            elif length <= entry.seq < earlier:
                periods[-1] = Period(periods[-1].start_s, at_s)
            earlier = length
        return periods

    def eventful_period(self, entry: EntryRef | None) -> Period | None:
        events_s = self._all_events_s() if entry is None else self._events_s(entry)
        start_s, end_s = self._covered_period()
        covered_s = [at_s for at_s in events_s if start_s <= at_s <= end_s and at_s < inf]
        if not covered_s:
            return None
        # A peer that has started is back only once it is linked.
        last_s = max(covered_s)
        unlinked = [outage for outage in self.outages if outage.cause is Cause.UNLINKED]
        linked_s = [outage.end_s for outage in unlinked if outage.start_s <= last_s]
        last_s = max([last_s, *(at_s for at_s in linked_s if at_s < end_s)])
        # After an earlier event, even the first messages may be the causes of later ones.
        return Period(-inf if min(events_s) < start_s else min(covered_s), last_s)

    def missing_entry(self) -> EntryRef | None:
        if not self._is_whole:
            return None
        peers = self._history.lengths.keys()
        running = peers - self.absent(inf, Cause.CRASHED, Cause.LEFT)
        return self._missing_at(running) or self._missing_at(peers)

    def _missing_at(self, peers: Collection[int]) -> EntryRef | None:
        logs = self._history.lengths
        for author in sorted({author for peer in logs for author in logs[peer]}):
            copies = {
                peer: [length for _, length in logs[peer].get(author, [(0, 0)])] for peer in logs
            }
            longest = max(map(max, copies.values()))
            shortest = min((copies[peer][-1] for peer in peers), default=longest)
            if shortest < longest:
                return EntryRef(author, shortest)
        return None

    def _covered_period(self) -> Period:
        """Return the time for which the messages stand."""
        if self._is_whole:
            return Period(self._history.watched_since_s or 0, inf)
        last = self.messages[-1]
        return Period(self.messages[0].sent_s, max([last.sent_s, *self.arrivals_s(last)]))

    def _all_events_s(self) -> list[float]:
        logs = [log for logs in self._history.lengths.values() for log in logs.values()]
        return [at_s for log in logs for at_s, _ in log] + self._faults_s()

    def _events_s(self, entry: EntryRef) -> list[float]:
        """Return when peers get and lose an entry. If one lacks it for good, add later faults."""
        peers = self._history.lengths
        times_s = [at_s for peer in peers for held in self.holdings(peer, entry) for at_s in held]
        if not times_s or all(self.has(peer, entry, inf) for peer in peers):
            return times_s
        written_s = min(times_s)
        return times_s + [at_s for at_s in self._faults_s() if at_s >= written_s]

    def _faults_s(self) -> list[float]:
        faults: list[Outage | Split] = [*self.splits]
        faults += [outage for outage in self.outages if outage.cause is not Cause.UNLINKED]
        return [at_s for fault in faults for at_s in (fault.start_s, fault.end_s)]
