"""What clients read of final trades, as a history for an outside judge, and such a judge.

A history is lines of JSON in the form that Elle's checker for list-append takes: operations are
invoked and end ``ok``; each appends to lists or reads them whole. A list is a market, and a number
in it stands for a trade. Each life of a peer is a process, and whoever makes trades is one, too.
Try it with ``elle-cli --model list-append --consistency-models serializable FILE``.
"""

import json
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any

from gossipbook.book.events import Trade
from gossipbook.randomness import SeededRandom
from gossipbook.sim import Cluster

TRADES_MADE = 0
"""The process that appends."""


class FinalReads:
    """For ``Cluster.on_step``: reads all final trades at some correct peer, every so often;
    never where a test has damaged the memory, nor where old trades are forgotten.

    With ``final=False`` it reads what may still be undone, too.
    """

    def __init__(self, seed: int, *, every_s: float = 0.1, final: bool = True) -> None:
        self.lines: list[str] = []
        self._final = final
        self._every_us = round(every_s * 1_000_000)
        self._next_us = 0
        self._random = SeededRandom(seed)
        self._processes: dict[tuple[int, int], int] = {}  # by peer and life
        self._numbers: dict[tuple[str, Trade], int] = {}

    def __call__(self, cluster: Cluster) -> None:
        if cluster.now_us < self._next_us:
            return
        self._next_us = cluster.now_us + self._random.between(1, 2 * self._every_us)
        sound = [peer.index for peer in cluster.correct_peers if not peer.corrupted]
        if sound:
            self.read(cluster, self._random.choice(sound))

    @property
    def trade_count(self) -> int:
        """How many trades somebody has read."""
        return len(self._numbers)

    def read(self, cluster: Cluster, index: int) -> None:
        peer = cluster.peers[index]
        life = index, peer.incarnation
        process = self._processes.setdefault(life, len(self._processes) + 1)
        lists = {
            market.symbol: [
                self._number_of(market.symbol, trade, cluster.now_us)
                for trade in peer.trades(market.symbol, final=self._final)
            ]
            for market in cluster.genesis.markets
        }
        if any(peer.replica.market(symbol).forgotten_count for symbol in lists):
            return
        self._write(process, cluster.now_us, "invoke", [["r", name, None] for name in lists])
        self._write(process, cluster.now_us, "ok", [["r", *of] for of in lists.items()])

    def _number_of(self, market: str, trade: Trade, now_us: int) -> int:
        """A trade that nobody has read before was made before now."""
        if (market, trade) not in self._numbers:
            number = self._numbers[market, trade] = len(self._numbers) + 1
            for kind in ("invoke", "ok"):
                self._write(TRADES_MADE, now_us, kind, [["append", market, number]])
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


def judge(lines: Iterable[str]) -> list[str]:
    """What is wrong with a history, in words; it knows nothing but the lines.

    All reads must be moments of one past: of any two, one has all that the other has, list by list,
    as its beginning. So what was read once is there for good. A process never reads less than it
    did before, and nobody reads what was not appended, or twice.
    """
    appended: set[tuple[str, int]] = set()
    reads: list[tuple[int, int, dict[str, list[int]]]] = []
    for line in lines:
        operation = json.loads(line)
        parts = operation["value"]
        if operation["type"] == "invoke":
            appended |= {(name, number) for what, name, number in parts if what == "append"}
        elif lists := {name: numbers for what, name, numbers in parts if what == "r"}:
            reads.append((operation["index"], operation["process"], lists))
    return [*_odd_elements(reads, appended), *_two_pasts(reads), *_shrunk(reads)]


Reads = Sequence[tuple[int, int, dict[str, list[int]]]]


def _odd_elements(reads: Reads, appended: set[tuple[str, int]]) -> Iterable[str]:
    for index, _, lists in reads:
        for name, numbers in lists.items():
            if len(set(numbers)) < len(numbers):
                yield f"{index}: {name} has an element twice"
            if not {(name, number) for number in numbers} <= appended:
                yield f"{index}: {name} has an element that nobody appended"


def _two_pasts(reads: Reads) -> Iterable[str]:
    """In the order of their sizes, each read has to begin with the one before."""
    by_size = sorted(reads, key=lambda read: sum(map(len, read[2].values())))
    for (index, _, less), (other, _, more) in pairwise(by_size):
        for name, numbers in less.items():
            if more[name][: len(numbers)] != numbers:
                yield f"{index} and {other}: {name} has two pasts"


def _shrunk(reads: Reads) -> Iterable[str]:
    latest: dict[int, tuple[int, int]] = {}
    for index, process, lists in reads:
        size = sum(map(len, lists.values()))
        before, size_before = latest.get(process, (index, 0))
        if size < size_before:
            yield f"{before} and {index}: process {process} reads less than before"
        latest[process] = index, size
