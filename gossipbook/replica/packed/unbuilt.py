"""A market's whole history as an update whose old events are built when they are first read.

Building events takes far longer than reading what candles need. Segments never change, so an update
can hold them instead, and still be the history of the moment at which it was made.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from gossipbook.book.events import Event
from gossipbook.book.reports import BareTrade
from gossipbook.genesis import Market
from gossipbook.replica.market import events_of
from gossipbook.replica.packed.blocks import Block
from gossipbook.replica.packed.segment import Segment


class PackedEvents(NamedTuple):
    """The ``UnbuiltEvents`` of some intact segments."""

    market: Market
    segments: Sequence[Segment]
    later: tuple[Event, ...]
    read_trades: Mapping[Block, list[BareTrade]]
    """The trades of the blocks that have been read already."""

    def build(self) -> tuple[Event, ...]:
        events: list[Event] = []
        for segment in self.segments:
            events += events_of(segment.decode(self.market), 0)
        return *events, *self.later

    def bare_trades(self) -> list[BareTrade]:
        blocks = [block for segment in self.segments for block in segment.blocks]
        return bare_trades_in(blocks, self.market, self.read_trades)


def bare_trades_in(
    blocks: Sequence[Block], market: Market, known: Mapping[Block, list[BareTrade]]
) -> list[BareTrade]:
    """Return the trades of these blocks, some of which are ``known``. Raises CorruptHistory."""
    trades: list[BareTrade] = []
    for block in blocks:
        if block.trade_count:
            trades += known.get(block) or block.bare_trades(market)
    return trades
