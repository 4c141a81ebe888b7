"""Presigned entries for the fuzzer's attackers: valid and forked, with good and bad timestamps.

Signing takes as long as a whole script step, so each author has a main log and branches that are
signed in advance::

    main    0 -- 1 -- 2 -- 3 -- 4 -- 5 -- 6 -- 7       3 is dated 10 s ahead, 6 is undecodable
             \\        \\-- 3'-- 4'                       backdated to the network's start
              \\-- 1"-- 2"                              dated at the maximum timestamp
    0°                                                 dated before the network's start

An author's further logs have the same shape, so they overlap its first. They begin with a call
that each of them repeats, and with a backdated cancel of the first log's order.
"""

from collections.abc import Sequence
from functools import cache

from reference.authors import TestAuthor, at, buy, sell

from gossipbook.book.order_types import FOK, IOC, POST_ONLY
from gossipbook.book.payload import BUY, SELL, Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.ids import LogId, is_first_log

NOW_MS = 10_000
"""The start time of scripts, relative to the network's start."""

LATEST = (1 << 63) - 1
"""The maximum timestamp, in the year 6429."""

FURTHER_LOGS = 2


class Pool:
    """The presigned logs and fork proofs of the numbered test authors in one network."""

    def __init__(self, genesis: Genesis, numbers: Sequence[int], has_further_logs: bool) -> None:
        self.has_further_logs = has_further_logs
        self.logs: dict[LogId, list[list[Entry]]] = {}
        self.proofs: dict[LogId, list[bytes]] = {}
        self.authors: list[PeerId] = []
        for number in numbers:
            first = TestAuthor(number, genesis)
            self.authors.append(first.author)
            further = map(first.further, range(FURTHER_LOGS if has_further_logs else 0))
            for author in (first, *further):
                self.logs[author.author] = logs = _logs(author, number)
                self.proofs[author.author] = _proofs(genesis, logs)
        self.log_ids = list(self.logs)

    def entries_of(self, author: LogId, branch: int) -> list[Entry]:
        """Return one branch of the author's log, or the main log if there is no such branch."""
        logs = self.logs[author]
        return logs[branch] if branch < len(logs) else logs[0]


@cache
def pool_of(genesis: Genesis, numbers: tuple[int, ...], *, has_further_logs: bool = False) -> Pool:
    """Return the presigned logs of the authors with these ``numbers``, signed once per process."""
    return Pool(genesis, numbers, has_further_logs)


def _logs(main: TestAuthor, number: int) -> list[list[Entry]]:
    rows = _main_log(number)
    if not is_first_log(main.author):
        main.write(buy(100, 2), hlc=at(NOW_MS - 5_000), client_id=1)
        main.write(Cancellation(0, target_seq=0, target_index=0), hlc=at(NOW_MS - 3_500))
    for seq, (instructions, milliseconds) in list(enumerate(rows))[len(main.entries) :]:
        hlc = at(milliseconds, counter=seq)
        main.write(*instructions, hlc=hlc, payload=None if instructions else b"nothing")
    late = main.branch(3)
    late.write(sell(99, 4), hlc=at(0))
    late.write(buy(100, 2), Cancellation(0, target_seq=3, target_index=0), hlc=at(0, counter=1))
    ahead = main.branch(1)
    ahead.write(buy(105, 50), hlc=LATEST)
    ahead.write(sell(95, 50), hlc=LATEST)
    early = main.branch(0)
    early.write(buy(1), hlc=at(0) - 1)
    return [main.entries, late.entries, ahead.entries, early.entries]


def _main_log(number: int) -> list[tuple[list[Instruction], int]]:
    soon = NOW_MS + 100 * number
    return [
        ([buy(100 + number, 5)], NOW_MS - 4_000),
        ([sell(100, 3, market=1), buy(101, 2, market=1)], NOW_MS - 3_000),
        (
            [Replacement(0, target_seq=0, target_index=0, price=99, quantity=0, reduce_by=0)],
            NOW_MS - 2_500 + number,
        ),
        ([sell(100, 9)], NOW_MS + 10_000),
        (
            [
                Cancellation(0, target_seq=0, target_index=0),
                Cancellation(1, target_seq=9, target_index=9),
            ],
            soon,
        ),
        (
            [
                Placement(0, BUY, price=0, quantity=7, order_type=IOC),
                Placement(0, SELL, price=100, quantity=3, order_type=POST_ONLY),
            ],
            soon,
        ),
        ([], soon),
        ([Placement(1, SELL, price=98, quantity=6, order_type=FOK)] * 3, soon),
    ]


def _proofs(genesis: Genesis, logs: list[list[Entry]]) -> list[bytes]:
    """Return the encoded proofs of the forks at seq 3, 1 and 0."""
    main = logs[0]
    pairs = [(main[3], logs[1][3]), (main[1], logs[2][1]), (main[0], logs[3][0])]
    proofs = []
    for first, second in pairs:
        proof = prove_fork(genesis.network_id, signed_header(first), signed_header(second))
        assert proof is not None
        proofs.append(proof.encode())
    return proofs
