"""Records clients' reads of final trades as a history, and checks it for consistency.

A history is JSON lines in the format of Elle's list-append checker: each operation is invoked,
completes with ``ok``, and either appends to lists or reads them whole. Each list is a market, and
each element a trade. Every incarnation of a peer is a process, and one more process appends. To
check it with Elle: ``elle-cli --model list-append --consistency-models serializable FILE``.
"""

import json
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any

from oracles.repairs import is_intact

from gossipbook.book.events import Trade
from gossipbook.randomness import SeededRandom
from gossipbook.sim import Cluster

APPENDER = 0
"""The id of the process that appends trades."""


class FinalReads:
    """A ``Cluster.on_step`` hook that periodically reads all final trades at a random correct peer.

    It skips peers whose memory is still corrupt, or that have pruned trades. With ``final=False``
    it reads tentative trades too.
    """

    def __init__(self, seed: int, *, every_s: float = 0.1, final: bool = True) -> None:
        self.lines: list[str] = []
        self._final = final
        self._every_us = round(every_s * 1_000_000)
        self._next_us = 0
        self._random = SeededRandom(seed)
        self._processes: dict[tuple[int, int], int] = {}  # by peer and incarnation
        self._numbers: dict[tuple[str, Trade], int] = {}

    def __call__(self, cluster: Cluster) -> None:
        if cluster.now_us < self._next_us:
            return
        self._next_us = cluster.now_us + self._random.between(1, 2 * self._every_us)
        intact = [peer.index for peer in cluster.correct_peers if is_intact(peer)]
        if intact:
            self.read(cluster, self._random.choice(intact))

    @property
    def trade_count(self) -> int:
        """The number of distinct trades read so far."""
        return len(self._numbers)

    def read(self, cluster: Cluster, index: int) -> None:
        peer = cluster.peers[index]
        incarnation_key = index, peer.incarnation
        process = self._processes.setdefault(incarnation_key, len(self._processes) + 1)
        lists = {
            market.symbol: [
                self._number_of(market.symbol, trade, cluster.now_us)
                for trade in peer.trades(market.symbol, final=self._final)
            ]
            for market in cluster.genesis.markets
        }
        if any(peer.replica.history(symbol).retained.pruned_count for symbol in lists):
            return
        self._write(process, cluster.now_us, "invoke", [["r", name, None] for name in lists])
        self._write(process, cluster.now_us, "ok", [["r", *item] for item in lists.items()])

    def _number_of(self, market: str, trade: Trade, now_us: int) -> int:
        """Return the trade's list element, recording an append when the trade is first seen."""
        if (market, trade) not in self._numbers:
            number = self._numbers[market, trade] = len(self._numbers) + 1
            for kind in ("invoke", "ok"):
                self._write(APPENDER, now_us, kind, [["append", market, number]])
        return self._numbers[market, trade]

    def _write(self, process: int, now_us: int, kind: str, value: list[Any]) -> None:
        operation = {
            "index": len(self.lines),
            "type": kind,
            "f": "txn",
            "process": process,
            "time": now_us * 1_000,
            "value": value,
        }
        self.lines.append(json.dumps(operation))


def find_anomalies(lines: Iterable[str]) -> list[str]:
    """Return a description of each anomaly in a history, using nothing but its lines.

    All reads must be snapshots of one history: of any two reads, one is a prefix of the other in
    every list, so nothing that was read is ever lost. Each process's reads are monotonic, and no
    read contains a duplicate or an element that was not appended.
    """
    appended: set[tuple[str, int]] = set()
    reads: list[tuple[int, int, dict[str, list[int]]]] = []
    for line in lines:
        operation = json.loads(line)
        parts = operation["value"]
        if operation["type"] == "invoke":
            appended |= {(name, number) for action, name, number in parts if action == "append"}
        elif lists := {name: numbers for action, name, numbers in parts if action == "r"}:
            reads.append((operation["index"], operation["process"], lists))
    return [
        *_invalid_elements(reads, appended),
        *_divergent_reads(reads),
        *_non_monotonic_reads(reads),
    ]


Reads = Sequence[tuple[int, int, dict[str, list[int]]]]


def _invalid_elements(reads: Reads, appended: set[tuple[str, int]]) -> Iterable[str]:
    for index, _, lists in reads:
        for name, numbers in lists.items():
            if len(set(numbers)) < len(numbers):
                yield f"{index}: {name} has an element twice"
            if not {(name, number) for number in numbers} <= appended:
                yield f"{index}: {name} has an element that nobody appended"


def _divergent_reads(reads: Reads) -> Iterable[str]:
    """Yield reads that are not a prefix of the next larger read."""
    by_size = sorted(reads, key=lambda read: sum(map(len, read[2].values())))
    for (index, _, less), (other, _, more) in pairwise(by_size):
        for name, numbers in less.items():
            if more[name][: len(numbers)] != numbers:
                yield f"{index} and {other}: {name} has divergent histories"


def _non_monotonic_reads(reads: Reads) -> Iterable[str]:
    latest: dict[int, tuple[int, int]] = {}
    for index, process, lists in reads:
        size = sum(map(len, lists.values()))
        before, size_before = latest.get(process, (index, 0))
        if size < size_before:
            yield f"{before} and {index}: process {process} reads less than before"
        latest[process] = index, size
