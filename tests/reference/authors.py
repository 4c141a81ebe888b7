"""Test authors that sign valid hash chains, and a reference model of logs and forks.

The naive functions are stateless and see all entries at once, so arrival order cannot matter.
"""

from collections.abc import Iterable, Sequence

from reference.keys import NaiveKeys

from gossipbook.book.annotated import EntryCommands
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Instruction, Placement
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair
from gossipbook.log.entry import KIND_COMMANDS, NO_ENTRY, Dependency, Entry, EntryId, sign_entry
from gossipbook.log.ids import further_log

START_MS = 1_767_225_600_000
GENESIS = Genesis("test", [Market("AAA"), Market("BBB")], start=START_MS)


def at(milliseconds: int, counter: int = 0) -> int:
    """Return the hybrid logical timestamp this many milliseconds after the network's start."""
    return START_MS + milliseconds << 16 | counter


def buy(price: int, lots: int = 1, market: int = 0) -> Placement:
    return Placement(market, BUY, price=price, quantity=lots, order_type=GTC)


def sell(price: int, lots: int = 1, market: int = 0) -> Placement:
    return Placement(market, SELL, price=price, quantity=lots, order_type=GTC)


class TestAuthor:
    """An author that signs a chain of entries. ``branch`` forks the chain under the same key,
    and ``further`` and ``after_fork`` begin another log of that key.
    """

    __test__ = False

    def __init__(self, number: int, genesis: Genesis = GENESIS) -> None:
        self.genesis = genesis
        self.keypair = Keypair.from_seed(bytes([number]) * 32)
        self.author = self.keypair.peer_id
        self.entries: list[Entry] = []
        self.network_id = genesis.network_id

    def write(
        self,
        *instructions: Instruction,
        hlc: int = at(0),
        payload: bytes | None = None,
        dependencies: tuple[Dependency, ...] = (),
        kind: int = KIND_COMMANDS,
        client_id: int = 0,
    ) -> Entry:
        if payload is None:
            commands = instructions or [buy(1)]
            needed_kind, payload = EntryCommands(commands, [client_id] * len(commands)).encode()
            kind = kind or needed_kind
        entry = sign_entry(
            self.keypair,
            log=self.author,
            network_id=self.network_id,
            seq=len(self.entries),
            prev=self.entries[-1].id if self.entries else NO_ENTRY,
            hlc=hlc,
            payload=payload,
            dependencies=dependencies,
            kind=kind,
        )
        self.entries.append(entry)
        return entry

    def branch(self, length: int) -> TestAuthor:
        """Return a copy of this author with only its first ``length`` entries."""
        other = TestAuthor.__new__(TestAuthor)
        other.genesis, other.keypair, other.author = self.genesis, self.keypair, self.author
        other.network_id = self.network_id
        other.entries = self.entries[:length]
        return other

    def further(self, number: int, count: int = 0) -> TestAuthor:
        """Return the author of an empty further log of this key. Each number names another."""
        other = self.branch(0)
        other.author = further_log(self.keypair.peer_id, count=count, random=number.to_bytes(4))
        return other

    def after_fork(self, count: int = 1) -> TestAuthor:
        """Return the author of the empty log that a seal opens at this key's ``count``-th fork."""
        other = self.branch(0)
        other.author = NaiveKeys.log_after(self.keypair.peer_id, count)
        return other

    def number(self, seq: int) -> int:
        """Return the number of this log's entry at ``seq``, by which commands name its orders."""
        return int.from_bytes(self.author[:-32], "little") * 2**18 + seq


def fresh(entry: Entry) -> Entry:
    """Return a copy of the entry without cached fields, as another process would receive it."""
    return entry.changed()


def naive_k(entries: Iterable[Entry]) -> int | None:
    """Return the lowest seq at which two entries of one author prove a fork, or None."""
    everything = list(entries)
    forks = [
        first.seq for first in everything for second in everything if is_evidence(first, second)
    ]
    return min(forks, default=None)


def is_evidence(first: Entry, second: Entry) -> bool:
    """Return whether the two entries prove a fork at ``first.seq``."""
    if first.seq == second.seq:
        return first.id != second.id
    return second.seq == first.seq + 1 and second.prev != first.id


def naive_log(entries: Sequence[Entry]) -> list[EntryId]:
    """Return the ids of an author's valid log: the gapless prefix before any fork."""
    k = naive_k(entries)
    by_seq = {entry.seq: entry.id for entry in entries if k is None or entry.seq < k}
    valid: list[EntryId] = []
    while len(valid) in by_seq:
        valid.append(by_seq[len(valid)])
    return valid


def naive_effective(entries: Sequence[Entry]) -> list[int]:
    """Return the effective timestamps of a chain, which increase strictly."""
    effective: list[int] = []
    for entry in entries:
        effective.append(max(entry.hlc, effective[-1] + 1) if effective else entry.hlc)
    return effective
