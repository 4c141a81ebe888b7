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

MAX_TURN_S = 0.1
"""A turn lasts as long as the other tasks have just run, up to this, so that they cannot stretch
the call much.
"""


async def histories_in_steps(driver: Driver, symbols: Sequence[str]) -> list[Update]:
    """Return the history of each market, as of the call's end. Cancellation has no side effects."""
    histories = [driver.protocol.replica.history(symbol) for symbol in symbols]
    packed = [history for history in histories if isinstance(history, PackedHistory)]
    built: dict[Segment, list[Event]] = {}
    turn_ends_s = trio.current_time()
    for _ in range(MAX_ROUNDS):
        for history in packed:
            for _ in history.build_events(built):
                if (yielded_s := trio.current_time()) >= turn_ends_s:
                    await trio.lowlevel.checkpoint()
                    now_s = trio.current_time()
                    turn_ends_s = now_s + min(now_s - yielded_s, MAX_TURN_S)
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
