"""The way of each order through a simulated network: when its entry came to each peer, and from
which one.

``Arrivals`` notes it for the entries that have a receipt. The first arrival at a peer is the one
that its log took in, after the signature was checked; all others are copies.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from gossipbook.errors import RemoteError, UsageError
from gossipbook.gossip.fetching import News
from gossipbook.log.entry import Entry, EntryId, decode_run
from gossipbook.peer_view import Receipt
from gossipbook.protocol.messages import decode_message
from gossipbook.sim.simulated_peer import SimulatedPeer


@dataclass(frozen=True, slots=True)
class Arrival:
    """An entry came to a peer."""

    peer: int
    """The peer's index."""
    at_s: float
    """The simulated time."""
    sender: int | None
    """The peer that brought it; None for its author, who has it from its own disk."""
    hops: int
    """The number of links on its way: one more than for the sender."""


class Arrivals:
    """The arrivals so far, by entry and peer."""

    def __init__(self) -> None:
        self._first: dict[EntryId, dict[int, Arrival]] = {}
        self._copies: dict[EntryId, list[Arrival]] = {}
        self._heard: dict[EntryId, set[int]] = {}
        # By peer, its life, and author: checked entries whose predecessors are missing.
        self._waiting: dict[tuple[int, int, bytes], dict[EntryId, tuple[int, int]]] = {}

    def first(self, receipt: Receipt) -> tuple[Arrival, ...]:
        """The first arrival at each peer, in order. Raises UsageError for another cluster's
        receipt."""
        found = self._first.get(receipt.entry_id)
        if found is None:
            raise UsageError(f"{receipt!r} is of no entry that was written in this cluster")
        return tuple(found.values())

    def copies(self, receipt: Receipt) -> tuple[Arrival, ...]:
        """The arrivals at peers to which the entry had come before."""
        self.first(receipt)
        return tuple(self._copies.get(receipt.entry_id, ()))

    def wrote(self, author: int, entry_id: EntryId, at_s: float) -> None:
        """Note that a submitted entry is on its author's disk."""
        if entry_id not in self._first:  # else the submit was a repeated one
            self._first[entry_id] = {author: Arrival(author, at_s, None, 0)}
            self._heard[entry_id] = {author}

    def heard(self, peer: SimulatedPeer, sender: int, data: bytes, at_s: float) -> None:
        """Note the copies in a frame that has come."""
        if data[1:2] != b"\x00":
            return  # no News
        try:
            news = decode_message(data, max_size=len(data))
            assert isinstance(news, News)
            runs = [decode_run(run, peer.genesis.network_id) for run in news.runs]
        except RemoteError:
            return  # a cheat's
        for entry in (entry for run in runs for entry in run):
            heard = self._heard.get(entry.id)
            if heard is None:
                continue
            if peer.index in heard:
                copies = self._copies.setdefault(entry.id, [])
                copies.append(self._arrival(entry.id, peer.index, sender, at_s))
            heard.add(peer.index)

    def checked(
        self, peer: SimulatedPeer, sender: int, entries: Iterable[Entry | None], at_s: float
    ) -> None:
        """Note the entries that a peer has checked and taken into its logs."""
        good = [entry for entry in entries if entry is not None]
        for entry in good:
            if entry.id in self._first:
                waiting = self._waiting.setdefault((peer.index, peer.incarnation, entry.author), {})
                waiting.setdefault(entry.id, (entry.seq, sender))
        for author in dict.fromkeys([entry.author for entry in good]):
            log, key = peer.replica.logs.get(author), (peer.index, peer.incarnation, author)
            waiting = self._waiting.pop(key, {})
            for entry_id, (seq, brought_by) in list(waiting.items()):
                if log is not None and log.id_at(seq) == entry_id:
                    del waiting[entry_id]
                    arrival = self._arrival(entry_id, peer.index, brought_by, at_s)
                    self._first[entry_id].setdefault(peer.index, arrival)
            if waiting:
                self._waiting[key] = waiting

    def _arrival(self, entry_id: EntryId, peer: int, sender: int, at_s: float) -> Arrival:
        before = self._first[entry_id].get(sender)  # None if a cheat made it itself
        return Arrival(peer, at_s, sender, 1 if before is None else before.hops + 1)
