"""Compares a packing replica with one of the previous release, which does not pack."""

from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from operator import attrgetter
from random import Random
from typing import Any

from compatibility.upgrade.packed.players import Player
from compatibility.upgrade.packed.stories import AUTHORS, OWNER
from reference.authors import START_MS

from gossipbook.book.level import Key

Reads = Iterator[tuple[object, object]]
"""The label and the result of each read."""


class DiffersFromRelease(AssertionError):
    """A result is not that of the previous release."""


def check_updates(ours: Player, theirs: Player) -> None:
    """Compare one step's updates. Those of different markets may come in any order."""
    by_market = attrgetter("market")
    _require_equal("updates", *(sorted(side.updates, key=by_market) for side in (ours, theirs)))


def check_repairs(ours: Player, theirs: Player) -> None:
    """Compare the updates of a repair, except for their positions."""
    content = attrgetter("market", "undone", "events", "reasons")
    _require_equal("repair", *([*map(content, side.updates)] for side in (ours, theirs)))


def check_roots(ours: Player, theirs: Player) -> None:
    def roots(replica: Any) -> tuple[object, ...]:
        return replica.book_root(), replica.frontier.root(), replica.entry_count

    _require_equal("roots", roots(ours.replica), roots(theirs.replica))


def check_cuts(ours: Player, theirs: Player) -> int:
    """Compare the books at the recent cuts with the same entries, and return their number."""
    our_roots, their_roots = (
        {
            cut.frontier_root: cut.book_root
            for cut in side.replica.cuts.recent(local_ms=side.now_ms, count=2)
        }
        for side in (ours, theirs)
    )
    common = our_roots.keys() & their_roots.keys()
    for entries in common:
        _require_equal("books at a cut", our_roots[entries], their_roots[entries])
    return len(common)


def check_reads(ours: Player, theirs: Player, keys: list[Key]) -> None:
    """Compare all reads, and those of these commands. No entries may be pending."""
    for (label, result), (_, expected) in zip(
        _reads(ours, keys), _reads(theirs, keys), strict=True
    ):
        _require_equal(label, result, expected)


def _reads(player: Player, keys: list[Key]) -> Reads:
    random = Random(player.now_ms)
    unknown = [(OWNER, 1, 999), (OWNER, -1, 0), (bytes(32), 0, 0)]
    for market in player.genesis.markets:
        yield from _whole_reads(player, market.symbol, random)
        for last in (None, 0, 1, random.randrange(30)):
            yield from _newest_reads(player, market.symbol, last, random)
        for author in AUTHORS:
            yield from _account_reads(player, market.symbol, author)
        for key in keys + unknown:
            yield from _command_reads(player, market.symbol, key)
    yield from _log_reads(player, random)


def _whole_reads(player: Player, symbol: str, random: Random) -> Reads:
    replica, history = player.replica, player.history(symbol)
    live, book = replica.market(symbol), replica.queries.book(symbol)
    yield "history", replica.queries.history(symbol)
    yield "history since", history.update_since(random.randrange(250))
    yield "commands", replica.queries.commands(symbol)
    yield "book", (book.orders, book.root, replica.depth(symbol, 5, local_ms=player.now_ms))
    yield "final book", history.final_book().root
    yield "final commands", history.retained.commands(final=True)
    yield "final trades", (history.retained.trades(final=True), live.final_trade_count)
    yield "cursor", (live.emitted_position, live.empty_update(), history.retained.pruned_count)


def _newest_reads(player: Player, symbol: str, last: int | None, random: Random) -> Reads:
    queries, retained = player.replica.queries, player.history(symbol).retained
    yield ("trades", last), queries.trades(symbol, last)
    yield ("closed orders", last), queries.closed_orders([symbol], last)
    for author in (OWNER, random.choice(AUTHORS[1:])):
        yield ("trades of an author", last), queries.trades(symbol, last, author=author)
        for since in (None, random.randrange(200)):
            yield ("fills", last, since), retained.fills(author, last, since=since)


def _account_reads(player: Player, symbol: str, author: bytes) -> Reads:
    history = player.history(symbol)
    yield "open orders", history.open_orders(author)
    for final in (False, True):
        yield ("position", final), player.replica.queries.traded(history, author, final=final)
        yield ("funds", final), history.available(author, final=final)


def _command_reads(player: Player, symbol: str, key: Key) -> Reads:
    retained = player.history(symbol).retained
    order_id = player.module("book.commands").CommandId(symbol, *key)
    yield ("order", key), player.replica.queries.order(order_id)
    yield ("outcome", key), retained.outcome(key)
    yield ("signing time", key), retained.latest_signed_ms(key)


def _log_reads(player: Player, random: Random) -> Reads:
    encode_run = player.module("log.entry").encode_run
    yield "entries", [(entry.id, entry.merge_key) for entry in player.replica.merged_entries()]
    for _, log in sorted(item for item in player.replica.logs.items() if item[1].length):
        seq, hlc = random.randrange(log.length), random.randint(START_MS, player.now_ms) << 16
        yield "log", (log.size_from(seq), log.id_at(seq), log.length_below(hlc))
        yield "run", encode_run(log.between(seq, seq + 9))


def _require_equal(label: object, ours: object, theirs: object) -> None:
    if _plain(ours) != _plain(theirs):
        raise DiffersFromRelease(f"{label}: {ours!r:.2000}, but the release has {theirs!r:.2000}")


def _plain(value: Any) -> Any:
    """Return a value without the classes of its release, and with the fields that == ignores."""
    if isinstance(value, list | tuple):
        return [*map(_plain, value)]
    if is_dataclass(value):
        names = [field.name for field in fields(value) if not field.name.startswith("_")]
        contents = [_plain(getattr(value, name)) for name in names]
        return type(value).__name__, contents
    return value
