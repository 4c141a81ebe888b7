"""Every payload that the network accepts can be read back, with its outcomes, through every API.

A single value that a peer accepts but cannot represent would permanently break ``commands`` at
every peer.
"""

import copy
import json
import pickle
from contextlib import closing
from datetime import timedelta
from decimal import Context, localcontext
from pathlib import Path

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import TestAuthor, at
from support.payloads import LIMIT, labelled_instructions
from support.repetition import example_counts
from support.store_files import folder_in_memory

import gossipbook as gb
from gossipbook.book.annotated import decode_entry
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Instruction, Placement
from gossipbook.cli.app import gossipbook
from gossipbook.market_data import Candles, Depth, Positions, columns
from gossipbook.peer.core.view import PeerView
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

MARKETS = [
    gb.Market("TEA", "0.01", "0.001"),
    gb.Market("LONG", "0.000000000000000001", "0.000000000000000001", "cancel-both"),
    gb.Market("LARGE", LIMIT, LIMIT, "cancel-resting"),
    gb.Market("ITEM/*", family=True),
]
GENESIS = gb.Genesis("readable", MARKETS)
TIMES = st.sampled_from([40_000 << 16, at(0), at(500)])
"""Entry timestamps. A device without a clock battery boots in 1970, and is set later."""

RESTING = [
    Placement(market, side, price=price, quantity=3, order_type=GTC, label=b"a")
    for market in range(len(MARKETS))
    for side, price in ((BUY, 1), (SELL, 2))
]
"""Both authors' initial orders, so that later commands have something to match or amend."""

entries = st.tuples(
    st.integers(1, 2), TIMES, st.lists(labelled_instructions(len(MARKETS)), min_size=1, max_size=8)
)


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=40)
@given(st.lists(entries, min_size=1, max_size=8))
def test_any_valid_payload_is_readable_through_queries_and_cli(
    drawn: list[tuple[int, int, list[Instruction]]],
) -> None:
    authors = {number: TestAuthor(number, GENESIS) for number in (1, 2)}
    written = [*((number, 1, RESTING) for number in authors), *drawn]
    with folder_in_memory() as folder, localcontext(Context(prec=8)):
        store = folder / "peer.db"
        with closing(LogFile(store, GENESIS, authors[1].author)) as file:
            file.load()
            for number, hlc, commands in written:
                entry = authors[number].write(*commands, hlc=hlc)
                assert [*decode_entry(entry.kind, entry.payload, len(MARKETS)).commands] == commands
                file.append(Write([entry]))
        peer = read_store(store)
        items = {record.command_id.market for record in peer.commands("ITEM/*") if str(record)}
        for symbol in {*(market.symbol for market in MARKETS), *items} - {"ITEM/*"}:
            read_market(peer, symbol)
        read_files(store, peer.root)


def read_market(peer: PeerView, market: str) -> None:
    """Run every query on a market, and check that the results print, pickle and aggregate."""
    book, history, commands = (
        peer._replicated_book(market),
        peer.history(market),
        peer.commands(market),
    )
    results = [
        book,
        history,
        commands,
        peer.trades(market),
        peer.fills(market),
        peer.orders(market),
    ]
    results += [peer.depth(market)]
    for record in commands:
        results += [peer.order(record.command_id), peer.outcome(record.command_id)]
    for value in results:
        assert str(value)
        assert pickle.loads(pickle.dumps(value)) == copy.deepcopy(value) == value
    for table in (commands, history.events, peer.trades(market), book, book.bids, book.asks):
        assert columns(table) or not table or not book.orders
    depth, positions, candles = Depth(), Positions(), Candles(timedelta(days=7))
    for aggregate in (depth, positions, candles):
        aggregate.feed(history)
    for side, levels in ((depth.snapshot().bids, book.bids), (depth.snapshot().asks, book.asks)):
        assert side == {level.price: level.quantity for level in levels}
    assert sum(candle.volume > 0 for candle in candles.rows) == len(candles.rows)
    assert len(positions.items()) <= 2


def read_files(store: Path, root: bytes) -> None:
    """Audit the store, and read its tape."""
    for arguments in (["audit", store], ["record", store], ["replay", f"{store}.tape"]):
        options = [] if arguments[0] == "record" else ["--json"]
        if arguments[0] == "replay":
            options += ["--trades", f"{store}.csv"]
        done = CliRunner().invoke(gossipbook, [*map(str, arguments), *options])
        assert done.exit_code == 0, f"{arguments[0]}: {done.output}"
        assert not options or json.loads(done.stdout)["book_root"] == root.hex()


@pytest.mark.long
@given(st.lists(labelled_instructions(1), min_size=1, max_size=20))
def test_events_carried_by_a_checkpoint_print_pickle_and_aggregate(
    commands: list[Instruction],
) -> None:
    author, market = TestAuthor(1).author, MARKETS[0]
    engine = MatchingEngine(market)
    for index, command in enumerate(commands):
        engine.apply((author, index // 4, index % 4), command, 40_000)
    later, depth = MatchingEngine(market, begin=engine.snapshot()), Depth()
    for position in range(later.position):
        for event in later.events(position):
            assert pickle.loads(pickle.dumps(event)) == event and str(event)
            depth.add(event)
    assert depth.snapshot().bids == {level.price: level.quantity for level in engine.book().bids}
