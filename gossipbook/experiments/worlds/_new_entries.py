"""Counts the orders that reach simulated peers, which the peers' own statistics do not.

Those count the entries that a peer verifies. But one entry can hold the orders of several submits,
and an entry that waits behind a gap in its log is verified again whenever it arrives.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from gossipbook.experiments.worlds._waits import after_each_call
from gossipbook.gossip.fetching import Span
from gossipbook.log.entry import Entry, encode_run


class NewEntries:
    """Sorts the entries that any peer verifies from now on into deliveries and repeats."""

    def __init__(self, cluster: Any) -> None:
        self.delivered_orders = self.repeat_count = self.repeat_bytes = 0
        self._receipts = cluster.receipts
        self._read_count = 0
        self._order_counts: Counter[bytes] = Counter()  # by entry
        after_each_call(cluster._driver, "_verify", self._on_verify)

    def _on_verify(self, _: None, peer: Any, verify: Any) -> None:
        if unread := self._receipts[self._read_count :]:
            self._order_counts.update(receipt.entry_id for receipt in unread)
            self._read_count += len(unread)
        for run in _runs_in(verify.entries, peer.running._push._checking[verify.token].spans):
            self._count(run, peer.replica)

    def _count(self, run: list[Entry], replica: Any) -> None:
        new, log = run, replica.logs.get(run[0].author)
        if log is not None:
            new = [entry for entry in run if log.own_copy(entry) is None]
            if log.forked_at is not None:  # an author verifies its void entries, to report them
                end = max(log.forked_at, replica.wanted.get(log.author, 0))
                new = [entry for entry in new if entry.seq < end]
        self.delivered_orders += sum(self._order_counts.get(entry.id, 1) for entry in new)
        self.repeat_count += len(run) - len(new)
        if not new:
            self.repeat_bytes += len(encode_run(run))


def _runs_in(entries: Iterable[Entry], spans: Iterable[Span]) -> list[list[Entry]]:
    """Split a batch as its message was split. That may have several runs of one log, such as the
    branches of a fork, and each takes the bytes of a header.
    """
    starts = {(span.author, span.first) for span in spans}
    runs: list[list[Entry]] = []
    for entry in entries:
        if not runs or entry.author != runs[-1][0].author or (entry.author, entry.seq) in starts:
            runs.append([])
        runs[-1].append(entry)
    return runs
