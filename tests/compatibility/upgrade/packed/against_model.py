"""Compares a packing replica with the reference model, which applies each entry once."""

from collections.abc import Iterable
from datetime import datetime

from compatibility.upgrade.packed.players import PackingPlayer
from compatibility.upgrade.packed.stories import AUTHORS
from reference.authors import naive_log
from reference.replay import naive_logs, naive_replay
from reference.revisions import RevisedMarket

import gossipbook as gb
from gossipbook.book.events import Event, Identity
from gossipbook.genesis import time_at
from gossipbook.log.clock import DEFAULT_TOLERANCE_MS
from gossipbook.log.entry import Entry

NEVER_MS = 1 << 62


class DiffersFromModel(AssertionError):
    """A result is not that of the reference model, or a subscriber is misinformed."""


class Subscriber:
    """The events that a subscriber holds: a replica's history, changed by its updates."""

    def __init__(self, player: PackingPlayer) -> None:
        self._events = _histories(player)

    def follow(self, updates: Iterable[gb.Update]) -> None:
        for update in updates:
            events = self._events[update.market]
            for event in update.undone:
                _require_equal("undone event", event, events.pop(event.identity, None))
            for event in update.events:
                _require_equal("repeated event", events.get(event.identity), None)
                events[event.identity] = event

    def check(self, player: PackingPlayer) -> None:
        _require_equal("the subscriber's events", self._events, _histories(player))


def check_complete(player: PackingPlayer, offered: list[Entry]) -> None:
    """Check that the markets have all valid entries that are due, and no others."""
    valid_ids = set()
    for author in AUTHORS:
        valid_ids.update(naive_log([entry for entry in offered if entry.author == author]))
    valid = {entry.id: entry for entry in offered if entry.id in valid_ids}
    # The model counts in milliseconds, but of the last one only the first timestamp is due.
    latest_hlc, logs = player.now_ms + DEFAULT_TOLERANCE_MS << 16, naive_logs(valid.values())
    due = [entry for log in logs.values() for hlc, entry in log if hlc <= latest_hlc]
    for symbol, naive in naive_replay(player.genesis, due, until_ms=NEVER_MS).items():
        _check_market(player, symbol, naive)


def check_prefixes(player: PackingPlayer, connected: list[Entry]) -> None:
    """Check that each market has a prefix of each log, as it must while a replay runs. The
    ``connected`` entries include those that a fork has voided since.
    """
    for symbol in [market.symbol for market in player.genesis.markets]:
        command_ids = [record.command_id for record in player.replica.queries.commands(symbol)]
        lengths = {command_id.author: command_id.seq + 1 for command_id in command_ids}
        entries = [entry for entry in connected if entry.seq < lengths.get(entry.author, 0)]
        naive = naive_replay(player.genesis, entries, until_ms=NEVER_MS)[symbol]
        _check_market(player, symbol, naive)


def _check_market(player: PackingPlayer, symbol: str, naive: RevisedMarket) -> None:
    queries, history = player.replica.queries, player.history(symbol)
    book, trades = queries.book(symbol), naive.all_trades()
    orders = [(order.order_id, order.side, order.price, order.quantity) for order in book.orders]
    _require_equal("book", orders, naive.orders())
    _require_equal("root", book.root, naive.root())
    outcomes = [outcome for outcome, *_ in naive.events]
    _require_equal("commands", [record.outcome for record in queries.commands(symbol)], outcomes)
    for outcome in outcomes:
        _require_equal("outcome", history.retained.outcome(outcome.command_id[1:]), outcome)
    for expected in naive.all_statuses().values():
        _check_status(queries.order(expected.order_id), expected, time_at(player.now_ms))
    _require_equal("trades", queries.trades(symbol), trades)
    _require_equal("last trades", queries.trades(symbol, 7), trades[-7:])
    for author in AUTHORS:
        _check_author(player, symbol, author, trades)


def _check_status(status: gb.OrderStatus | None, expected: gb.OrderStatus, now: datetime) -> None:
    fate = expected.state, expected.reason
    if expected.state == "open" and expected.expires and expected.expires <= now:
        fate = "cancelled", "expired"  # the model waits for the next command
    found = status and (status.state, status.reason, status.filled)
    _require_equal(f"status of {expected.order_id}", found, (*fate, expected.filled))


def _check_author(player: PackingPlayer, symbol: str, author: bytes, every: list[gb.Trade]) -> None:
    queries, history = player.replica.queries, player.history(symbol)
    trades = [trade for trade in every if author in (trade.buyer, trade.seller)]
    fills = [fill for trade in trades for fill in trade.fills if fill.order_id.author == author]
    _require_equal("trades of an author", queries.trades(symbol, author=author), trades)
    _require_equal("its last trades", queries.trades(symbol, 3, author=author), trades[-3:])
    _require_equal("its fills", history.retained.fills(author), fills)
    bought, sold = ([fill for fill in fills if fill.side == side] for side in ("buy", "sell"))
    lots = [sum(fill.quantity for fill in side) for side in (bought, sold)]
    cash = [sum(fill.quantity * fill.price for fill in side) for side in (bought, sold)]
    _require_equal("its position", queries.traded(history, author, final=False), (*lots, *cash))


def _histories(player: PackingPlayer) -> dict[str, dict[Identity, Event]]:
    return {
        update.market: {event.identity: event for event in update.events}
        for update in player.replica.queries.snapshot()
    }


def _require_equal(label: str, found: object, expected: object) -> None:
    if found != expected:
        raise DiffersFromModel(f"{label}: {found!r:.2000}, expected {expected!r:.2000}")
