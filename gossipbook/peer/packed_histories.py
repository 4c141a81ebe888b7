"""Reads packed markets without blocking the peer: for a subscription's first updates, or candles.

Segments are immutable, so their events or trades are read part by part while trading goes on. The
last step adds the live engine's, so the result is the history as of that step.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain

import trio

from gossipbook.book.events import Event
from gossipbook.book.reports import BareTrade
from gossipbook.peer.driver import Driver
from gossipbook.replica.market import NEVER, CorruptHistory, Update
from gossipbook.replica.packed.blocks import Block
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.segment import Segment

MAX_ROUNDS = 4
"""How often a replay may replace the segments before the rest is built in one step."""

MAX_TURN_S = 0.1
"""A turn lasts as long as the other tasks have just run, up to this, so that they cannot stretch
the call much.
"""


async def histories_in_steps(driver: Driver, symbols: Sequence[str]) -> list[Update]:
    """Return the history of each market, as of the call's end. Cancellation has no side effects."""
    located = map(driver.protocol.replica.queries.locate, symbols)
    packed = [
        (history, suffix) for history, suffix in located if isinstance(history, PackedHistory)
    ]
    built: dict[Segment, list[Event]] = {}
    for _ in range(MAX_ROUNDS):
        steps = (history.build_events(built, suffix) for history, suffix in packed)
        await _in_turns(chain.from_iterable(steps))
        driver.apply_pending()
        built = {
            segment: built[segment]
            for history, _ in packed
            for segment in history.segments.all
            if segment in built
        }
        if len(built) == sum([len(history.segments.all) for history, _ in packed]):
            break
    return [history.as_built_update(built, suffix) for history, suffix in packed]


async def trades_in_steps(
    driver: Driver, symbol: str, last: int = NEVER
) -> dict[Block, list[BareTrade]]:
    """Return the trades of the blocks that have a market's newest ``last`` trades, as of the call's
    end. A few may be missing. Cancellation has no side effects.
    """
    history = driver.protocol.replica.history(symbol)
    assert isinstance(history, PackedHistory), "only a market without witnesses has blocks"
    read: dict[Block, list[BareTrade]] = {}

    def read_each(blocks: list[Block]) -> Iterator[None]:
        with suppress(CorruptHistory):  # the caller's last step repairs the market
            for block in blocks:
                read[block] = block.bare_trades(history.segments.market)
                yield

    for _ in range(MAX_ROUNDS):
        unread = [block for block in history.reads.blocks_with_trades(last) if block not in read]
        if not unread:
            break
        await _in_turns(read_each(unread))
        driver.apply_pending()
    return read


async def history_for_candles(driver: Driver, symbol: str) -> Update:
    """Like ``histories_in_steps``, for a reader that needs only the bare trades."""
    read = await trades_in_steps(driver, symbol)
    history = driver.protocol.replica.history(symbol)
    assert isinstance(history, PackedHistory)
    return history.as_unbuilt_update(read)


async def _in_turns(steps: Iterator[None]) -> None:
    turn_ends_s = trio.current_time()
    for _ in steps:
        if (yielded_s := trio.current_time()) >= turn_ends_s:
            await trio.lowlevel.checkpoint()
            now_s = trio.current_time()
            turn_ends_s = now_s + min(now_s - yielded_s, MAX_TURN_S)
