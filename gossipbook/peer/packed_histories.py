"""Builds the first updates of a subscription to packed markets, without blocking the peer.

Segments are immutable, so their events are built one segment at a time while trading goes on. The
last step adds the live engine's, so the result is the history as of that step.
"""

from collections.abc import Sequence

import trio

from gossipbook.book.events import Event
from gossipbook.peer.driver import Driver
from gossipbook.replica.market import Update
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.segment import Segment

MAX_ROUNDS = 4
"""How often a replay may replace the segments before the rest is built in one step."""


async def histories_in_steps(driver: Driver, symbols: Sequence[str]) -> list[Update]:
    """Return the history of each market, as of the call's end. Cancellation has no side effects."""
    histories = [driver.protocol.replica.history(symbol) for symbol in symbols]
    packed = [history for history in histories if isinstance(history, PackedHistory)]
    built: dict[Segment, list[Event]] = {}
    for _ in range(MAX_ROUNDS):
        for history in packed:
            for _ in history.build_events(built):
                await trio.lowlevel.checkpoint()
        driver.apply_pending()
        built = {
            segment: built[segment]
            for history in packed
            for segment in history.segments.all
            if segment in built
        }
        if len(built) == sum([len(history.segments.all) for history in packed]):
            break
    return [history.as_update(built) for history in packed]
