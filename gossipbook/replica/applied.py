"""The applied frontier: which entries the books of a replica reflect.

The replica's own frontier has all entries that have arrived. Some of them are held back, or wait
for a deferred replay. The applied frontier ends each log before the first of those::

    log        0 1 2 3 4 5 6      3 and 5 wait in market A, and 6 is held back
    applied    0 1 2 |            the frontier of a peer that has only these entries

Markets apply entries independently, so market B may have applied entry 4. A market may also still
have entries that a fork has voided. No frontier describes such books, and the root of the frontier
is then hashed with that of the books. So it equals no frontier of other books.
"""

from collections.abc import Callable, Mapping, Sequence

from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import MAX_SEQ
from gossipbook.log.frontier import Frontier, Head, set_leaf
from gossipbook.log.ids import LogId
from gossipbook.replica.market import MarketReplica
from gossipbook.replica.packed.late_changes import LateChanges
from gossipbook.util.merkle import hash_bytes

_UNEVEN_TAG = b"gossipbook/1 uneven frontier"


class AppliedFrontier:
    """The applied prefixes of a replica's logs, until the replica next changes.

    ``markets`` may be empty if none has pending changes. ``held_from`` has the seq of each author's
    first entry that no market has received.
    """

    def __init__(
        self,
        logs: Mapping[LogId, AuthorLog],
        markets: Sequence[MarketProgress],
        held_from: Mapping[LogId, int],
    ) -> None:
        self._logs, self._markets = logs, markets
        self._lengths = lengths = dict(held_from)  # of the logs that are not simply applied
        for market in markets:
            for author in market.voiding:
                lengths.setdefault(author, logs[author].length)
            for author, seq in market.first_waiting.items():
                lengths[author] = min(seq, lengths.get(author, logs[author].length))

    def entry_count(self, arrived_count: int) -> int:
        """Return the number of applied entries, given that of the valid ones in all logs."""
        count = arrived_count
        for author, length in self._lengths.items():
            voiding = [market for market in self._markets if author in market.voiding]
            count += max([length, *[market.length_of(author) for market in voiding]])
            count -= self._logs[author].length
        return count

    def root(self, arrived: Frontier, book_root: Callable[[], bytes]) -> bytes:
        """Return the frontier root of the applied entries, given the frontier of all."""
        if not self._lengths:
            return arrived.root()
        tree, is_even = arrived.tree().snapshot(), True
        for author, length in self._lengths.items():
            log = self._logs[author]
            set_leaf(tree, Head(author, length, log.begin_at(length).head_id, log.forked_at))
            if any(market.is_beyond(author, length) for market in self._markets):
                is_even = False
        return tree.root() if is_even else hash_bytes(_UNEVEN_TAG, tree.root(), book_root())


class MarketProgress:
    """How far one market has applied the logs. ``late`` are its deep changes, if it packs."""

    def __init__(self, live: MarketReplica, late: LateChanges | None) -> None:
        self._live, self._late = live, late
        self.first_waiting, self.voiding = live.order.pending_by_author()
        if late is not None:
            self.voiding.update(late.backlog.voids)
            for author, seq in late.backlog.first_seqs.items():
                self.first_waiting[author] = min(seq, self.first_waiting.get(author, seq))
        self._lengths: dict[LogId, int] | None = None

    def length_of(self, author: LogId) -> int:
        """Return the seq after an author's last applied entry, or 0 if the market retains none."""
        if self._lengths is None:
            entries = (entry for entry in self._live.order if entry.seq != MAX_SEQ)
            self._lengths = {entry.author: entry.seq + 1 for entry in entries}
        if author in self._lengths or self._late is None:
            return self._lengths.get(author, 0)
        return self._late.history.segments.length_of(author)

    def is_beyond(self, author: LogId, length: int) -> bool:
        """Return whether the books have an entry that is not among a log's first ``length``."""
        if author in self.voiding:
            return True
        return self.first_waiting.get(author) != length and self.length_of(author) > length
