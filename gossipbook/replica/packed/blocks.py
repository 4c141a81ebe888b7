"""A block: a short run of a segment's commands, with their results. It is read by itself."""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import accumulate
from operator import attrgetter

from gossipbook.book.export import Commands, RestoredCommands, Results
from gossipbook.book.reports import BareTrade
from gossipbook.genesis import Market
from gossipbook.genesis.amounts import multiples_of
from gossipbook.log.ids import LogId
from gossipbook.replica.packed.compression import pack_columns, unpack_columns
from gossipbook.replica.packed.rows import (
    Row,
    key_codes,
    keys_of,
    unpack_commands,
    unpack_rows,
    unpack_stamps,
)

DECODED_BLOCKS = 128
"""The number of blocks that stay decoded in a process. Neighbouring commands are often read next,
a display reads the same ones again, and a bot may poll all its fills.
"""


@dataclass(slots=True, eq=False, repr=False)
class Block:
    """The commands of a market in ``range(start, end)``. Reads raise CorruptHistory."""

    authors: Sequence[LogId]
    """The segment's table of logs."""
    start: int
    end: int
    trade_count: int
    is_timed: int
    commands: bytes
    results: bytes

    def fields(self) -> tuple[int | bytes, ...]:
        """Return the fields after ``authors``."""
        return self.start, self.end, self.trade_count, self.is_timed, self.commands, self.results

    def rows(self) -> list[Row]:
        return unpack_rows(self.commands, self.authors)

    def unpack(self) -> tuple[Commands, Results]:
        outcomes, record_counts, keys, *others = unpack_columns(self.results)
        results = Results(bytes(outcomes), record_counts, keys_of(keys, self.authors), *others)
        return unpack_commands(self.commands, self.authors), results

    def bare_trades(self, market: Market) -> list[BareTrade]:
        """Return the trades, without decoding the commands or building an event."""
        _, record_counts, makers, codes, lots, _, _ = unpack_columns(self.results)
        hlcs, commands = unpack_stamps(self.commands)
        records = [record for record, code in enumerate(codes) if code > 0]
        places = [*map(partial(bisect_right, [*accumulate(record_counts)]), records)]
        columns = (
            [hlcs[place] for place in places],
            keys_of([commands[place] for place in places], self.authors),
            map(multiples_of(market.tick_size), [codes[record] for record in records]),
            keys_of([makers[record] for record in records], self.authors),
            map(multiples_of(market.lot_size), [lots[record] for record in records]),
        )
        return [*zip(*columns, strict=True)]


def pack_results(results: Results, numbers: Mapping[LogId, int]) -> bytes:
    outcomes, record_counts, keys, *others = results
    return pack_columns([outcomes, record_counts, key_codes(keys, numbers), *others])


def decode_blocks(blocks: Sequence[Block], market: Market) -> RestoredCommands:
    """Return the history of one or more consecutive blocks."""
    is_timed = any(block.is_timed for block in blocks)
    runs = map(Block.unpack, blocks)
    return RestoredCommands(market, runs, start=blocks[0].start, is_timed=is_timed)


def decode_range(blocks: Sequence[Block], market: Market, indices: range) -> RestoredCommands:
    """Return a history with these commands of consecutive blocks. The range may be empty."""
    first = bisect_right(blocks, indices.start, key=attrgetter("start")) - 1
    end = bisect_left(blocks, indices.stop, lo=first + 1, key=attrgetter("start"))
    return decode_blocks(blocks[first:end], market)


@lru_cache(DECODED_BLOCKS)
def decoded(block: Block, market: Market) -> RestoredCommands:
    """Return the history of a block, for a small read."""
    return decode_blocks([block], market)
