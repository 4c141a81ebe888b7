"""A segment: a snapshot of a book, the commands that follow it, and their results.

A read decodes the segment into an engine of its own, without matching. That takes milliseconds, too
long for a single item. So what is rare in a segment is also kept in decoded form, as its excerpt.
"""

import zlib
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from operator import itemgetter, sub
from typing import Any, NamedTuple

from gossipbook.book.accounts import NOTHING, AuthorTotals
from gossipbook.book.events import Event, Fill, OrderStatus, Trade
from gossipbook.book.handoff import Results
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import MAX_COMMANDS
from gossipbook.book.repeats import HASH_BITS, HASH_MASK
from gossipbook.encoding import Encodable
from gossipbook.errors import EncodingError
from gossipbook.genesis import Market
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_counter, hlc_milliseconds
from gossipbook.log.entry import MergeKey
from gossipbook.log_ids import FIRST_FURTHER_NUMBER, LogId, located
from gossipbook.replica.packed.rows import (
    Row,
    key_codes,
    key_of,
    key_with,
    keys_of,
    logs_in,
    pack,
    pack_rows,
    unpack,
    unpack_rows,
)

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
    """A log whose commands are in a segment, or whose orders they change. The first log of its key
    then has an account too, with the highest client id of the key and all that it has traded.
    """

    author: LogId
    last_seq: int
    """The seq of its last command there, or -1."""
    highest_client_id: int
    traded: AuthorTotals


class Excerpt(NamedTuple):
    """What is rare in a segment. A field is None if it would be long."""

    trades: list[Trade] | None
    own: OwnExcerpt | None


_NO_EXCERPT = Excerpt(None, None)


@dataclass(slots=True, eq=False, repr=False)
class Segment:
    """The commands of a market in ``range(start, end)``. Only what it keeps for reads ever
    changes. Methods raise CorruptHistory.
    """

    start: int
    end: int
    last_key: MergeKey
    trade_count: int
    is_timed: bool
    authors: tuple[LogId, ...]
    """The sorted table of logs to which the packed keys refer."""
    snapshot: bytes
    commands: bytes
    outcomes: bytes
    results: bytes
    totals: bytes
    orders: "array[int]"
    """The sorted key codes of the orders that have closed here, or rest afterwards."""
    fates: bytes
    closed_states: bytes
    first_calls: bytes
    """A ``_table`` of each call id's hash, its client id, and the code of its first command."""
    originals: bytes
    """A ``_table`` of each repeated order's code, and that of its original."""
    checksum: int = field(init=False)
    """Of all the fields above, from the moment at which they were made."""
    excerpt: Excerpt | None = None
    """None in a segment from a summary, until it is first decoded."""
    read_statuses: dict[Key, OrderStatus | None] = field(default_factory=dict)
    read_outcomes: dict[Key, Event | None] = field(default_factory=dict)
    """These two have the answers to the latest reads of single items."""

    def __post_init__(self) -> None:
        numbers = self.start, self.end, self.last_key, self.trade_count, self.is_timed
        self.checksum = 0
        for part in (repr(numbers).encode(), *self.authors, *self._parts, bytes(self.orders)):
            self.checksum = zlib.crc32(part, self.checksum)

    @property
    def _parts(self) -> tuple[bytes, ...]:
        packed = self.snapshot, self.commands, self.outcomes, self.results, self.totals
        return *packed, self.fates, self.closed_states, self.first_calls, self.originals

    def fields(self) -> list[Encodable]:
        """Return the fields for a summary."""
        flags = int(self.is_timed), int(self.excerpt != _NO_EXCERPT)
        numbers = self.start, self.end, self.trade_count, *flags, self.checksum
        orders = zlib.compress(array("Q", map(sub, self.orders, (0, *self.orders))), 1)
        return [*numbers, *self.last_key, self.authors, orders, *self._parts]

    @staticmethod
    def of_fields(
        fields: Sequence[Any], read_keys: Callable[[Sequence[object]], list[LogId]]
    ) -> "Segment":
        """Return the segment with these ``fields``. Raises EncodingError."""
        if [*map(type, fields)] != [*[int] * 7, bytes, int, list, *[bytes] * 10]:
            raise EncodingError("a segment of a summary is malformed")
        start, end, trade_count, is_timed, has_excerpt, checksum, *rest = fields
        hlc, author, seq, authors, *packed = rest
        gaps, snapshot, commands, outcomes, results, totals, fates, closed_states, *calls = packed
        first_calls, originals = calls
        try:
            orders = array("Q", accumulate(array("Q", zlib.decompress(gaps))))
        except (zlib.error, ValueError, OverflowError) as error:
            raise EncodingError(f"the orders of a segment are malformed: {error}") from None
        segment = Segment(
            start=start,
            end=end,
            last_key=(hlc, author, seq),
            trade_count=trade_count,
            is_timed=bool(is_timed),
            authors=tuple(read_keys(authors)),
            snapshot=snapshot,
            commands=commands,
            outcomes=outcomes,
            results=results,
            totals=totals,
            orders=orders,
            fates=fates,
            closed_states=closed_states,
            first_calls=first_calls,
            originals=originals,
            excerpt=None if has_excerpt else _NO_EXCERPT,
        )
        if segment.checksum != checksum:
            raise EncodingError("a segment was corrupt before it was summarized")
        return segment

    def __len__(self) -> int:
        return self.end - self.start

    def rows(self) -> list[Row]:
        return unpack_rows(self.commands, self.authors)

    def accounts(self) -> Iterator[Account]:
        for author, row in zip(self.authors, unpack(self.totals), strict=True):
            last_seq, highest_client_id, *traded = row
            yield Account(author, last_seq, highest_client_id, tuple(traded))

    def fate_of(self, key: Key) -> int | None:
        """Return what has become of an order; None unless it has closed here, or still rests."""
        at = _index_in(self.orders, self._code_of(key))
        return None if at is None else self.fates[at]

    def first_call(self, author: PeerId, call_id: int) -> Key | None:
        """Return the first command here with this author and call id, or None."""
        for client_id, code in _rows_with(call_id & HASH_MASK, self.first_calls, width=3):
            key = key_with(code, self.authors)
            if client_id == call_id >> HASH_BITS and key[0] == author:  # hashes can collide
                return key
        return None

    def call_hashes(self) -> Sequence[int]:
        items = memoryview(self.first_calls).cast("Q")
        return items[: len(items) // 3]

    def original_of(self, key: Key) -> Key | None:
        """Return the original of an order that was rejected here as a repeat, or None."""
        if self.originals:
            for (code,) in _rows_with(self._code_of(key), self.originals, width=2):
                return key_with(code, self.authors)
        return None

    def _code_of(self, key: Key) -> int:
        """Return the code of a key; -1 if the table lacks its log."""
        author, seq, index = key
        log, _ = located(author, seq)
        number = _index_in(self.authors, log)
        if number is None or seq < 0 or not 0 <= index < MAX_COMMANDS:
            return -1
        (code,) = key_codes([key], {log: number})
        return code

    def has_results_of(self, other: "Segment") -> bool:
        """Return whether the same commands have had the same effects in another segment."""
        is_same = (self.outcomes, self.results) == (other.outcomes, other.results)
        return is_same and self.authors == other.authors

    def unpack_results(self) -> Results:
        record_counts, keys, codes, lots = unpack(self.results)
        states = zip(keys_of(self.orders, self.authors), unpack(self.closed_states), strict=True)
        closed = {key: state for key, state in states if state is not None}
        keys = keys_of(keys, self.authors)
        outcomes = unpack(self.outcomes)
        return Results(outcomes, record_counts, keys, codes, lots, closed, self.is_timed)

    def decode(self, market: Market) -> MatchingEngine:
        """Return an engine with this segment's history, for queries."""
        results = self.unpack_results()
        hlcs, command_keys, commands = zip(*self.rows(), strict=True)
        engine = MatchingEngine(market, begin=unpack(self.snapshot))
        times_ms, counters = map(hlc_milliseconds, hlcs), map(hlc_counter, hlcs)
        engine.restore(command_keys, commands, times_ms, counters, results)
        return engine


def pack_segment(
    engine: MatchingEngine,
    rows: Sequence[Row],
    *,
    snapshot: bytes,
    same: Segment | None = None,
) -> Segment:
    """Return the segment of an engine that began at the packed ``snapshot``, and has applied
    ``rows``. ``same`` is a segment with these rows, if there is one.
    """
    results = engine.export()
    traded: Mapping[Any, AuthorTotals] = engine.all_totals()
    command_keys = [*map(itemgetter(1), rows)]
    calls = engine.applied_calls()
    firsts, originals = calls.firsts, calls.originals
    authors = tuple(logs_in([*command_keys, *results.keys, *originals.values()]))
    numbers = {author: number for number, author in enumerate(authors)}
    last_seqs = _last_seqs(command_keys)
    states = _states_by_code(engine, results.closed, numbers)
    orders = sorted(states)
    closed_states = [*map(states.__getitem__, orders)]
    record_keys = key_codes(results.keys, numbers)
    trade_count = sum(map((0).__lt__, results.codes))
    client_ids = [call_id >> HASH_BITS for _, call_id in firsts]
    by_id = sorted(zip(map(itemgetter(0), firsts), client_ids, strict=True), key=itemgetter(1))
    highest: dict[LogId, int] = dict(by_id)
    accounts = [
        [last_seqs.get(log, -1), highest.get(log, 0), *traded.get(log, NOTHING)] for log in authors
    ]
    hashes = [call_id & HASH_MASK for _, call_id in firsts]
    end = engine.totals.commands
    return Segment(
        start=end - len(rows),
        end=end,
        last_key=key_of(rows[-1]),
        trade_count=trade_count,
        is_timed=results.is_timed,
        authors=authors,
        snapshot=snapshot,
        commands=same.commands if same and same.authors == authors else pack_rows(rows, numbers),
        outcomes=pack(results.outcomes),
        results=pack([results.record_counts, record_keys, results.codes, results.lots]),
        totals=pack(accounts),
        orders=array("Q", orders),
        fates=bytes([RESTING if state is None else state & 1 for state in closed_states]),
        closed_states=pack(closed_states),
        first_calls=_table(hashes, client_ids, key_codes(firsts.values(), numbers)),
        originals=_table(key_codes(originals, numbers), key_codes(originals.values(), numbers)),
    )


def _table(keys: Sequence[int], *others: Sequence[int]) -> bytes:
    """Pack columns of 64-bit integers one after another, with the rows sorted by their keys."""
    order = sorted(range(len(keys)), key=keys.__getitem__)
    return bytes(array("Q", [column[at] for column in (keys, *others) for at in order]))


def _rows_with(key: int, table: bytes, *, width: int) -> list[Sequence[int]]:
    """Return the other fields of the rows with this key, in a table of ``width`` columns."""
    items = memoryview(table).cast("Q")
    count = len(items) // width
    first = bisect_left(items, key, hi=count)
    end = bisect_right(items, key, lo=first, hi=count)
    return [items[count + at :: count] for at in range(first, end)]


def _index_in(items: Sequence[Any], item: object) -> int | None:
    """Return the position of an item in a sorted sequence, or None."""
    at = bisect_left(items, item)
    return at if at < len(items) and items[at] == item else None


def _last_seqs(keys: Sequence[Key]) -> dict[LogId, int]:
    """Return the seq of the last command of each log."""
    last_seqs: dict[LogId, int] = {key: seq for key, seq, _ in keys if seq < FIRST_FURTHER_NUMBER}
    last_seqs.update([located(key, seq) for key, seq, _ in keys if seq >= FIRST_FURTHER_NUMBER])
    return last_seqs


def _states_by_code(
    engine: MatchingEngine, closed: Mapping[Key, int], numbers: Mapping[LogId, int]
) -> dict[int, int | None]:
    """Return the state of each closed order, and None for the resting ones of these logs."""
    own = [key for key in engine.resting_keys() if key[0] in numbers]
    resting = [key for key in own if located(key[0], key[1])[0] in numbers]
    states: dict[int, int | None] = dict.fromkeys(key_codes(resting, numbers))
    states.update(zip(key_codes(closed, numbers), closed.values(), strict=True))
    return states


def excerpt_of(
    segment: Segment, engine: MatchingEngine, *, owner: PeerId | None, sparse: int
) -> Excerpt:
    """Return what occurs once in ``sparse`` commands at most. ``engine`` has the history."""
    limit = len(segment) // sparse
    own = None
    if owner is not None and owner in segment.authors:
        own = _own_excerpt(engine, owner, 2 * limit)
    return Excerpt(engine.trades() if 0 < segment.trade_count <= limit else None, own)


def _own_excerpt(engine: MatchingEngine, owner: PeerId, limit: int) -> OwnExcerpt | None:
    if (command_keys := engine.few_keys_of(owner, limit)) is None:
        return None
    fills = engine.fills(owner, last=limit + 1)
    if len(fills) > limit:
        return None
    outcomes = {key: engine.outcome(key) for key in command_keys}
    return OwnExcerpt(
        trades=engine.trades(author=owner),
        fills=fills,
        closed={order.order_id[1:]: order for order in engine.closed_by(owner, None)},
        outcomes={key: event for key, event in outcomes.items() if event is not None},
    )
