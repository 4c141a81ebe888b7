"""A market's newest trades for display: those that the peer retains, extended from the ledger.

The retained history can be seconds old, because each listing ends a checkpoint interval.
"""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

import trio

from gossipbook.book.events import Trade
from gossipbook.book.reports import BareTrade
from gossipbook.errors import PeerClosed
from gossipbook.genesis import time_at
from gossipbook.ledger.newest import Search
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import Reference, Segment
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.peer import inspection
from gossipbook.peer.core.view import PeerView
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.peer.peer import Peer

LEDGER_WAIT_S = 2.0
"""Somebody is watching, and a block that other peers must send can take 20 s."""
MAX_FROM_LEDGER = 10_000


class Recent(NamedTuple):
    """A market's newest trades, without a gap."""

    trades: Sequence[Trade] = ()
    """Oldest first."""
    omitted_until: datetime | None = None
    """An upper bound on the times of all earlier trades; None if there are none."""


class BareRecent(NamedTuple):
    """Like ``Recent``, with only what candles need. That is far quicker to read."""

    trades: list[BareTrade]
    omitted_until: datetime | None


async def read_charted(peer: Peer, market: str, count: int) -> Recent | BareRecent:
    """Like ``read_recent``, for candles."""
    bare = await inspection.read_bare_trades(peer, market, count)
    return await read_recent(peer, market, count) if bare is None else _bare_recent(bare, count)


def recall_charted(
    peer: PeerView, market: str, count: int, final: Recent | None = None
) -> Recent | BareRecent:
    """Like ``recall_recent``, for candles."""
    bare = inspection.bare_trades(peer, market, count)
    return recall_recent(peer, market, count, final) if bare is None else _bare_recent(bare, count)


def _bare_recent(trades: list[BareTrade], count: int) -> BareRecent:
    if len(trades) < count:
        return BareRecent(trades, None)
    hlc, *_ = trades[0]  # without seals, times never decrease
    return BareRecent(trades, time_at(hlc_milliseconds(hlc)))


async def read_recent(peer: Peer, market: str, count: int) -> Recent:
    """Return the newest ``count`` trades, or fewer if a ledger block is missing or late."""
    retained = recall_recent(peer, market, count)
    if retained.omitted_until is None or len(retained.trades) == count:
        return retained
    final = await _search_ledger(peer, market, min(count, MAX_FROM_LEDGER))
    return recall_recent(peer, market, count, final)


def recall_recent(peer: PeerView, market: str, count: int, final: Recent | None = None) -> Recent:
    """Return the newest ``count`` trades among the retained ones and ``final``, which has final
    trades that reach up to the retained ones.
    """
    trades = peer.trades(market, count)
    bounds = [final_inspection.latest_pruned_trade(peer, market)]
    if len(trades) == count:
        # Late trades follow newer ones in the list, so the first trade's time is not a bound.
        bounds.append(inspection.latest_time_up_to(peer, trades[0]))
    elif final is not None:
        retained = {trade.id for trade in trades}
        pruned = [trade for trade in final.trades if trade.id not in retained]
        # In a family, the first bound may be due to other markets alone.
        if pruned or final.omitted_until is None:
            return newest_of(Recent([*pruned, *trades], final.omitted_until), count)
    return Recent(trades, max(filter(None, bounds), default=None))


def newest_of(recent: Recent, count: int) -> Recent:
    """Omit all but the newest ``count`` trades."""
    bounds = [recent.omitted_until, *[trade.time for trade in recent.trades[:-count]]]
    return Recent(recent.trades[-count:], max(filter(None, bounds), default=None))


async def _search_ledger(peer: Peer, market: str, count: int) -> Recent:
    (snapshot,) = final_inspection.ledger_snapshots(peer, market)
    search = Search(snapshot, count=count)
    with trio.move_on_after(LEDGER_WAIT_S), suppress(PeerClosed):
        while (reference := search.advance()) is not None:
            if (block := await final_inspection.load_block(peer, reference)) is None:
                break
            search.supply(block)
    first, _, found = search.result
    bounds = [_latest_before(first, part) for part in search.unsearched]
    if snapshot.first:
        bounds.append(time_at(snapshot.origin.latest_ms))
    return Recent([trade for _, trade in found], max(bounds, default=None))


def _latest_before(number: int, part: Reference | Segment) -> datetime:
    """Return an upper bound on the times of a part's trades before the one with this number."""
    if isinstance(part, Reference) or part.span.end <= number:
        return time_at(part.span.latest_ms)
    rows = Rows.decode(part.rows)
    return max(rows.trade(place).time for place in range(number - rows.first))
