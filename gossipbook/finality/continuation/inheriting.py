"""Derives each key's inheritance (``replica/inheritance.py``) from a network without witnesses.

The result decides the id of the continuation, so it depends only on the applied entries.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from heapq import heappop, heappush

from gossipbook.book.payload import Placement
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.ids import count_before, numbered
from gossipbook.log.seal import Seal
from gossipbook.replica.inheritance import Inherited, OldEntry, Position
from gossipbook.replica.replica import Replica

LATEST_CALLS_BYTES = 8_192
"""The size of the payloads that a key inherits besides those of its resting orders: several hundred
single calls. A restored program repeats the calls since its backup, but every checkpoint of the
continuation pays for these.
"""


@dataclass(slots=True, eq=False, repr=False)
class _Calls:
    """What one key inherits of its calls."""

    originals: dict[Position, Position] = field(default_factory=dict)
    resting: list[OldEntry] = field(default_factory=list)
    latest: list[tuple[int, OldEntry]] = field(default_factory=list)
    """A heap of the other entries, by their highest client ids."""
    latest_bytes: int = 0

    def add_latest(self, client_id: int, entry: OldEntry) -> None:
        heappush(self.latest, (client_id, entry))
        self.latest_bytes += len(entry.payload)
        while self.latest_bytes > LATEST_CALLS_BYTES and len(self.latest) > 1:
            _, dropped = heappop(self.latest)
            self.latest_bytes -= len(dropped.payload)


class Inheriting:
    """Reads the applied entries of a replica, before a seal makes its engines forget repeats."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._engines = [replica.market(market.symbol).engine for market in replica.genesis.markets]
        self._resting = {key for engine in self._engines for key in engine.resting_keys()}
        self._calls: dict[PeerId, _Calls] = defaultdict(_Calls)

    def add(self, entry: Entry) -> None:
        """Read the next entry. They come log by log, in the order of the seal."""
        by_market = self._replica.commands_in(entry)
        if not (by_market and entry.client_ids):
            return
        author, number = numbered(entry.author, entry.seq)
        calls, rests = self._calls[author], False
        for market, commands in by_market:
            for key, command in commands:
                if isinstance(command, Placement) and command.call_id:
                    original = self._engines[market].original_of(key)
                    rests |= key in self._resting
                    if original != key and original in self._resting:
                        calls.originals[key[1:]] = original[1:]
        old = OldEntry(number, entry.kind, entry.payload)
        if rests:
            calls.resting.append(old)
        else:
            calls.add_latest(max(entry.client_ids), old)

    def result(self, seal: Seal) -> dict[PeerId, Inherited]:
        """Return what the keys inherit, given the seal that covers the entries."""
        inherited = {}
        for key, calls in self._calls.items():
            entries = sorted([*calls.resting, *[entry for _, entry in calls.latest]])
            inherited[key] = Inherited(originals=calls.originals, calls=entries)
        lengths = {log.author: log.length for log in seal.logs}
        for log, length in lengths.items():
            key, end = numbered(log, length)
            known = inherited.get(key, Inherited())
            skipped = range(lengths.get(key, 0), count_before(end))
            if len(skipped) > len(known.skipped):
                inherited[key] = known._replace(skipped=skipped)
        return inherited
