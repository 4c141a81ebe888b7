"""Replays a tape (an exported log), and checks that it gives the recorded Merkle root."""

import json
import os
import sqlite3
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from tempfile import gettempdir
from typing import Any, Literal, TextIO

import click

import gossipbook as gb
from gossipbook.book.digest import book_root
from gossipbook.book.level import Key
from gossipbook.cli.common.progress import progress
from gossipbook.cli.common.store_report import (
    beginning_fields,
    book_fields,
    show_beginning,
    show_markets,
)
from gossipbook.identity import short
from gossipbook.log.entry import signature_is_valid
from gossipbook.services.json_fields import exact, pick
from gossipbook.storage.sqlite.files import connect
from gossipbook.storage.tape import TapeReader, TapeSeal, is_tape
from gossipbook.storage.tape_markets import TapeMarkets
from gossipbook.util.csv_writer import CsvWriter
from gossipbook.util.plurals import plural

TRADE_COLUMNS = (
    *("time", "market", "taker", "maker", "price", "quantity", "taker_side"),
    *("taker_ref", "maker_ref"),
)


def is_tape_file(path: str) -> bool:
    """Return whether a file is a tape. A pipe is not examined, which would consume its start."""
    if not os.path.isfile(path):
        return False
    with open(path, "rb") as file:
        return is_tape(file)


def replay_tape(
    path: str,
    *,
    check_signatures: bool,
    trades: TextIO | None,
    as_json: bool,
    final_only: bool = False,
    decimal_comma: bool = False,
) -> bool:
    """Replay a tape, print a summary, and return whether the Merkle root matches the recorded one.

    Memory use is bounded, because closed orders go to a temporary file. If the path `trades` is
    given, the trades are written there as CSV; `final_only` omits the tentative ones. Raises
    StoreError for a corrupt tape.
    """
    with open(path, "rb") as file, closing(connect(_temporary_database())) as database:
        tape = TapeReader(file)
        on_trades = None
        if trades is not None:
            writer = CsvWriter(
                trades, TRADE_COLUMNS, numeric={"price", "quantity"}, decimal_comma=decimal_comma
            )
            on_trades = partial(_write_trades, writer)
        markets = TapeMarkets(
            tape, partial(_ClosedOrders, database), on_trades, final_only=final_only
        )
        seal_count = 0
        for entry in progress(tape.read(), "replay"):
            if isinstance(entry, TapeSeal):
                seal_count += 1
                if check_signatures and not entry.is_certified(tape.genesis.network_id):
                    raise gb.StoreError(
                        f"{path}: seal {entry.seal.number} lacks the votes of a quorum"
                    )
                markets.seal(entry)
                continue
            if check_signatures and not signature_is_valid(entry.author, entry.id, entry.signature):
                name = f"{short(entry.author)}:{entry.seq}"
                raise gb.StoreError(f"{path}: entry {name} has a bad signature")
            markets.apply(entry)
        digests = markets.finish()
        books = book_fields(each.book() for each in markets.markets if each.market.family)
    assert tape.end is not None
    root, recorded = book_root(digests), tape.end.book_root
    report: dict[str, Any] = {
        "markets": [
            {
                "market": digest.symbol,
                **pick(digest.totals, "commands", "trades", "rejections"),
                "root": digest.root.hex(),
            }
            for digest in digests
        ],
        "books": books,
        "book_root": root.hex(),
        "begins_with": beginning_fields(tape.genesis, tape.checkpoint, on_trust=True),
        "tape": path,
        "entries": tape.end.entries,
        "seals": seal_count,
        "network": tape.genesis.name,
        "recorded_root": recorded.hex(),
        "signatures": check_signatures,
        "ok": root == recorded,
        "tentative_trades": markets.tentative_count,
    }
    if as_json:
        click.echo(json.dumps(report))
    else:
        click.echo(f"{path}: {tape.end.entries:,} entries of network {tape.genesis.name!r}")
        show_markets(report["markets"], books)
        show_beginning(report["begins_with"])
        click.echo(f"book root      {root.hex()}")
        if root == recorded:
            checked = "every signature is valid, and " if check_signatures else ""
            if check_signatures and seal_count:
                seals = f"a quorum signed each of {seal_count:,} seals"
                checked = f"every signature is valid, {seals}, and "
            click.echo(f"As recorded: {checked}the root is the one on the tape.")
    if trades is not None and markets.tentative_count:
        note = _tentative_note(markets.tentative_count, tape.genesis, are_left_out=final_only)
        click.echo(note, err=True)
    if root != recorded:
        click.echo(f"{path}: the root differs from the one recorded", err=True)
    return root == recorded


def _tentative_note(count: int, genesis: gb.Genesis, *, are_left_out: bool) -> str:
    trades = f"{count:,} tentative {plural('trade', count)}"
    cause = "not covered by a seal" if genesis.witnesses else "this network has no witnesses"
    if are_left_out:
        return f"left out {trades} ({cause})"
    remedy = "; --final-only leaves these out" if genesis.witnesses else ""
    return f"warning: the CSV includes {trades} ({cause}), which may be busted{remedy}"


def _temporary_database() -> Literal["", ":memory:"]:
    """Return SQLite's name for a temporary file, or ":memory:" if there is no temporary folder."""
    try:
        gettempdir()
    except FileNotFoundError:
        return ":memory:"
    return ""


class _ClosedOrders:
    """A `ClosedOrderStore` that keeps a market's closed orders in a temporary SQLite database."""

    def __init__(self, database: sqlite3.Connection, market: int) -> None:
        self._database = database
        self._table = f"market_{market}"
        database.execute(
            f"CREATE TABLE {self._table} (author BLOB, seq INTEGER, place INTEGER, state BLOB,"
            " PRIMARY KEY (author, seq, place)) WITHOUT ROWID"
        )

    def put(self, ended: Iterable[tuple[Key, int]]) -> None:
        rows = ((*key, state.to_bytes(16, "big")) for key, state in ended)
        self._database.executemany(f"INSERT OR REPLACE INTO {self._table} VALUES (?,?,?,?)", rows)

    def clear(self) -> None:
        self._database.execute(f"DELETE FROM {self._table}")

    def get(self, key: Key) -> int | None:
        query = f"SELECT state FROM {self._table} WHERE (author, seq, place) = (?,?,?)"
        row = self._database.execute(query, key).fetchone()
        return None if row is None else int.from_bytes(row[0], "big")


def _write_trades(writer: CsvWriter, trades: list[gb.Trade]) -> None:
    for trade in trades:
        writer.write(exact(getattr(trade, column)) for column in TRADE_COLUMNS)
