"""What a space-time diagram needs besides messages: a cluster's faults, and the growth of its logs.

Every ``SentMessage`` refers to its cluster's history. So that a list of messages does not keep the
cluster alive, the history holds only plain values. Recording never affects the run.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from math import inf

from gossipbook.gossip.framework.interface import LinkId
from gossipbook.log.entry import Entry
from gossipbook.log.ids import LogId
from gossipbook.replica.stored import Write
from gossipbook.sim.authors import Authors
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.transport.link_model import Partition


class Cause(Enum):
    """Why a peer takes no part. The values are the words of a diagram's legend."""

    CRASHED = "crashed"
    LEFT = "shut down"
    ASLEEP = "asleep"
    UNLINKED = "not linked yet"


@dataclass(slots=True)
class Outage:
    """A time in which one peer takes no part."""

    peer: int
    cause: Cause
    start_s: float
    end_s: float = inf
    store: str | None = None
    """If it has ended in a restart: "kept", "lost" or "stale"."""


@dataclass(slots=True)
class Split:
    """The time of one partition."""

    partition: Partition
    start_s: float
    end_s: float = inf


@dataclass(slots=True)
class Fate:
    """What has really become of a message."""

    is_link_dead: bool = False
    """Whether it was sent on a link whose other end had stopped, and perhaps restarted."""
    received_s: tuple[float, ...] = ()


class WatchedFrame(tuple[int, LinkId, bytes]):
    """The payload of a ``FRAME`` event whose fate is recorded."""

    fate: Fate


class History:
    """The record of one cluster. Logs are recorded only once its messages are watched."""

    def __init__(self, authors: Authors) -> None:
        self._authors = authors
        self.has_gossipers = False
        self.watched_since_s: float | None = None
        self.message_count = 0
        self.latest_step_us = 0
        self.outages: list[Outage] = []
        self.splits: list[Split] = []
        self.lengths: dict[int, dict[int, list[tuple[float, int]]]] = {}
        """By peer and author, each time at which that log has changed, with its new length."""
        self._open: dict[int, Outage] = {}

    def watch(self, peers: Iterable[SimulatedPeer], at_s: float) -> None:
        """Begin to record the logs, unless that has begun."""
        if self.watched_since_s is None:
            self.watched_since_s = at_s
            for peer in peers:
                self.note_all_logs(peer, -inf)

    # ---------------------------------------------------------------- faults

    def begin_outage(self, peer: int, cause: Cause, at_s: float) -> None:
        self.end_outage(peer, at_s)
        self._open[peer] = Outage(peer, cause, at_s)
        self.outages.append(self._open[peer])

    def end_outage(self, peer: int, at_s: float) -> None:
        if (outage := self._open.pop(peer, None)) is not None:
            outage.end_s = at_s

    def on_start(self, peer: SimulatedPeer, store: str, at_s: float) -> None:
        """Record a peer's start or restart, and the logs that it has loaded from its store."""
        if peer.index in self._open:
            self._open[peer.index].store = store
        self.begin_outage(peer.index, Cause.UNLINKED, at_s)
        self.note_all_logs(peer, at_s)

    def on_link(self, peer: int, at_s: float) -> None:
        if peer in self._open and self._open[peer].cause is Cause.UNLINKED:
            self.end_outage(peer, at_s)

    def on_partition(self, partition: Partition, at_s: float) -> None:
        """Record that this partition, which may have no groups, replaces any earlier one."""
        if self.splits and self.splits[-1].end_s == inf:
            self.splits[-1].end_s = at_s
        if partition.members:
            self.splits.append(Split(partition, at_s))

    # ---------------------------------------------------------------- logs

    def on_written(self, peer: SimulatedPeer, write: Write, at_s: float) -> None:
        """Record the changes that follow no signature check: own entries, state sync and forks."""
        if write.checkpoint is not None or write.proofs:
            self.note_all_logs(peer, at_s)
        else:
            self.note_logs(peer, write.entries, at_s)

    def note_logs(self, peer: SimulatedPeer, entries: Iterable[Entry | None], at_s: float) -> None:
        """Record the lengths of a peer's logs to which these entries belong."""
        if self.watched_since_s is not None:
            authors = dict.fromkeys([entry.author for entry in entries if entry is not None])
            self._note(peer.index, self._read_lengths(peer, authors), at_s)

    def note_all_logs(self, peer: SimulatedPeer, at_s: float) -> None:
        """Record the lengths of all logs at a peer, including those that it no longer has."""
        if self.watched_since_s is not None and peer.alive:
            emptied = dict.fromkeys(self.lengths.get(peer.index, ()), 0)
            self._note(peer.index, emptied | self._read_lengths(peer, peer.replica.logs), at_s)

    def _read_lengths(self, peer: SimulatedPeer, authors: Iterable[LogId]) -> dict[int, int]:
        logs = peer.replica.logs if peer.alive else {}
        return {self._authors.number(key): logs[key].length for key in authors if key in logs}

    def _note(self, peer: int, lengths: dict[int, int], at_s: float) -> None:
        logs = self.lengths.setdefault(peer, {})
        for author, length in lengths.items():
            _, earlier = logs[author][-1] if author in logs else (at_s, 0)
            if length != earlier:
                logs.setdefault(author, []).append((at_s, length))
