"""A segment: a snapshot of a book, the commands that follow it, and their results.

A read decodes the segment into an engine of its own, without matching. That takes milliseconds, too
long for a single item. So what is rare in a segment is also kept in decoded form, as its excerpt.
"""

from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import NamedTuple

from gossipbook.book.accounts import AuthorTotals
from gossipbook.book.events import Event, Fill, OrderStatus, Trade
from gossipbook.book.handoff import Results
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import MAX_COMMANDS
from gossipbook.genesis import Market
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.entry import MergeKey
from gossipbook.replica.packed.rows import (
    Row,
    key_codes,
    key_of,
    keys_of,
    pack,
    pack_rows,
    unpack,
    unpack_rows,
)
from gossipbook.replica.trade_sums import NOTHING

RESTING = 2
"""The fate of an order that rests after a segment. That of a closed one is the last bit of its
state: 0 if it was filled, and 1 if it was cancelled.
"""


class OwnExcerpt(NamedTuple):
    """All that concerns this peer's key in a segment."""

    trades: list[Trade]
    fills: list[Fill]
    closed: dict[Key, OrderStatus]
    outcomes: dict[Key, Event]


class Account(NamedTuple):
    """An author whose commands are in a segment, or whose orders they change."""

    author: PeerId
    last_seq: int
    """The seq of its last command there, or -1."""
    traded: AuthorTotals


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Segment:
    """The commands of a market in ``range(start, end)``. Methods raise CorruptHistory."""

    start: int
    end: int
    last_key: MergeKey
    trade_count: int
    is_timed: bool
    authors: tuple[PeerId, ...]
    """The sorted table to which the packed keys refer."""
    snapshot: bytes
    commands: bytes
    results: bytes
    totals: bytes
    orders: "array[int]"
    """The sorted key codes of the orders that have closed here, or rest afterwards."""
    fates: bytes
    closed_states: bytes
    trades: list[Trade] | None = None
    own: OwnExcerpt | None = None
    """These two are the excerpt; None if they would be long."""
    read_statuses: dict[Key, OrderStatus | None] = field(default_factory=dict)
    read_outcomes: dict[Key, Event | None] = field(default_factory=dict)
    """These two have the answers to the latest reads of single items."""

    def __len__(self) -> int:
        return self.end - self.start

    def rows(self) -> list[Row]:
        return unpack_rows(self.commands, self.authors)

    def accounts(self) -> Iterator[Account]:
        for author, (last_seq, *traded) in zip(self.authors, unpack(self.totals), strict=True):
            yield Account(author, last_seq, tuple(traded))

    def fate_of(self, key: Key) -> int | None:
        """Return what has become of an order; None unless it has closed here, or still rests."""
        author, seq, index = key
        number = bisect_left(self.authors, author)
        if self.authors[number : number + 1] != (author,) or not 0 <= index < MAX_COMMANDS:
            return None
        (code,) = key_codes([key], {author: number})
        at = bisect_left(self.orders, code)
        is_found = seq >= 0 and at < len(self.orders) and self.orders[at] == code
        return self.fates[at] if is_found else None

    def has_results_of(self, other: "Segment") -> bool:
        """Return whether the same commands have had the same effects in another segment."""
        return (self.results, self.authors) == (other.results, other.authors)

    def decode(self, market: Market) -> MatchingEngine:
        """Return an engine with this segment's history, for queries."""
        outcomes, record_counts, keys, codes, lots = unpack(self.results)
        states = zip(keys_of(self.orders, self.authors), unpack(self.closed_states), strict=True)
        closed = {key: state for key, state in states if state is not None}
        keys = keys_of(keys, self.authors)
        results = Results(outcomes, record_counts, keys, codes, lots, closed, self.is_timed)
        hlcs, command_keys, commands = zip(*self.rows(), strict=True)
        engine = MatchingEngine(market, begin=unpack(self.snapshot))
        engine.restore(command_keys, commands, map(hlc_milliseconds, hlcs), results)
        return engine


def pack_segment(
    engine: MatchingEngine,
    rows: Sequence[Row],
    *,
    snapshot: bytes,
    owner: PeerId | None,
    sparse: int,
    same: Segment | None = None,
) -> Segment:
    """Return the segment of an engine that began at the packed ``snapshot``, and has applied
    ``rows``. ``same`` is a segment with these rows, if there is one.
    """
    results, traded = engine.export(), engine.all_totals()
    command_keys = [*map(itemgetter(1), rows)]
    mentions = Counter(map(itemgetter(0), [*command_keys, *results.keys]))
    authors = tuple(sorted(mentions))
    numbers = {author: number for number, author in enumerate(authors)}
    last_seqs = dict(map(itemgetter(0, 1), command_keys))
    states = _states_by_code(engine, results.closed, numbers)
    orders = sorted(states)
    closed_states = [*map(states.__getitem__, orders)]
    record_keys = key_codes(results.keys, numbers)
    trade_count = sum(map((0).__lt__, results.codes))
    limit, end = len(rows) // sparse, engine.totals.commands
    own = None
    if owner is not None and 0 < mentions[owner] <= 2 * limit:
        own = _own_excerpt(engine, owner, command_keys, 2 * limit)
    return Segment(
        start=end - len(rows),
        end=end,
        last_key=key_of(rows[-1]),
        trade_count=trade_count,
        is_timed=results.is_timed,
        authors=authors,
        snapshot=snapshot,
        commands=same.commands if same and same.authors == authors else pack_rows(rows, numbers),
        results=pack(
            [results.outcomes, results.record_counts, record_keys, results.codes, results.lots]
        ),
        totals=pack([[last_seqs.get(key, -1), *traded.get(key, NOTHING)] for key in authors]),
        orders=array("Q", orders),
        fates=bytes([RESTING if state is None else state & 1 for state in closed_states]),
        closed_states=pack(closed_states),
        trades=engine.trades() if 0 < trade_count <= limit else None,
        own=own,
    )


def _states_by_code(
    engine: MatchingEngine, closed: Mapping[Key, int], numbers: Mapping[PeerId, int]
) -> dict[int, int | None]:
    """Return the state of each closed order, and None for the resting ones of these authors."""
    resting = [key for key in engine.resting_keys() if key[0] in numbers]
    states: dict[int, int | None] = dict.fromkeys(key_codes(resting, numbers))
    states.update(zip(key_codes(closed, numbers), closed.values(), strict=True))
    return states


def _own_excerpt(
    engine: MatchingEngine, owner: PeerId, command_keys: Sequence[Key], limit: int
) -> OwnExcerpt | None:
    fills = engine.fills(owner, last=limit + 1)
    if len(fills) > limit:
        return None
    outcomes = {key: engine.outcome(key) for key in command_keys if key[0] == owner}
    return OwnExcerpt(
        trades=engine.trades(author=owner),
        fills=fills,
        closed={order.order_id[1:]: order for order in engine.closed_by(owner, None)},
        outcomes={key: event for key, event in outcomes.items() if event is not None},
    )
