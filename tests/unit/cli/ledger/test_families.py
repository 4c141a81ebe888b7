"""A store with families and references: its exports, its audit, and the replay of its tape."""

import csv
import json
from datetime import timedelta
from pathlib import Path

import pytest
import trio
from support.trio_peers import at_address
from unit.cli.ledgers import ALICE, BOB, copy_store, in_virtual_time, rows_of, run

import gossipbook as gb

pytestmark = pytest.mark.long

MARKETS = [
    gb.Market("ITEM/*", family=True),
    gb.Market("CPU/*", every=timedelta(minutes=15), ahead=16, funds=gb.Funds(8, 500)),
]
EQUAL_PEERS = gb.Genesis("shop", MARKETS, {"alice": ALICE, "bob": BOB})
WITNESSED = EQUAL_PEERS.changed(witnesses=[ALICE], checkpoint_every=4)
SLOT = "CPU/2026-01-01T00:30"
ITEM_TRADES = [
    ("ITEM/sword", "900", "'=cmd()", "job 1"),
    ("ITEM/nail", "5", "", ""),
    ("ITEM/sword", "800", "a,'@b", "job 2"),
]
"""The market, the price, and the references of the buyer and of the seller, as CSV has them."""


def write_store(folder: Path, genesis: gb.Genesis) -> Path:
    """Alice sells three items to bob, and a core in each of 16 slots. Three orders rest."""

    async def main() -> None:
        network = gb.MemoryNetwork()
        options = {"genesis": genesis, "alone": True}
        async with (
            at_address(network, 1, "alice", store=folder / "me.db", keep="all", **options) as alice,
            at_address(network, 2, "bob", "alice", **options) as bob,
        ):

            async def place(peer: gb.Peer, symbol: str, price: object, ref: str = "") -> None:
                side = "sell" if peer is alice else "buy"
                await peer.submit(
                    gb.LimitOrder(symbol, side, price=price, quantity=1, ref=ref or None)
                )
                await trio.sleep(0.5)

            for symbol, price, bobs, alices in ITEM_TRADES:
                await place(alice, symbol, price, alices)
                await place(bob, symbol, price, bobs.replace("'", ""))
            for later in range(16):
                for peer in (bob, alice):
                    await place(peer, MARKETS[1].slot(alice.now(), later), 10 + later)
            await place(alice, "ITEM/nail", 7, "left")
            await place(alice, "ITEM/nail", 6)
            await place(bob, "ITEM/sword", 700)

    in_virtual_time(main)
    return folder / "me.db"


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_store(tmp_path_factory.mktemp("witnessed"), WITNESSED)


@pytest.fixture(scope="module")
def plain_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_store(tmp_path_factory.mktemp("equal"), EQUAL_PEERS)


def exported(store: Path, *options: object, columns: str) -> list[tuple[str, ...]]:
    rows = rows_of(run("trades", store, *options))
    return [tuple(row[column] for column in columns.split()) for row in rows]


def test_export_selects_a_family_or_one_of_its_markets(store: Path, plain_store: Path) -> None:
    columns = "market price buyer_ref seller_ref"
    for source in ([store], [plain_store, "--tentative"]):
        assert exported(*source, "--market", "ITEM/*", columns=columns) == ITEM_TRADES
        assert exported(*source, "--market", "item/sword", columns=columns) == ITEM_TRADES[::2]
        assert exported(*source, "--market", SLOT, columns="price") == [("11",)]
        assert "unknown market" in run("trades", *source, "--market", "CPU/10:45").stderr
    first = run("trades", store, "--market", "ITEM/sword", "--json").stdout.splitlines()[0]
    assert json.loads(first)["buyer_ref"] == "=cmd()"


def test_bills_never_add_two_markets_of_a_family(store: Path) -> None:
    rows = exported(store, "--net", "--member", "bob", columns="market quantity cash")
    assert rows[:2] == [("ITEM/nail", "1", "-5"), ("ITEM/sword", "2", "-1700")]
    assert rows[3] == (SLOT, "1", "-11") and len(rows) == 18


def test_each_market_of_a_family_can_have_its_own_cursor(store: Path, tmp_path: Path) -> None:
    def numbers(market: str, *options: object) -> list[tuple[str, ...]]:
        cursors = "--cursors", tmp_path / "cursors"
        return exported(store, *cursors, "--market", market, *options, columns="number")

    assert numbers("ITEM/nail") == [("1",)]
    assert numbers("ITEM/sword") == [("0",), ("2",)]
    assert numbers("ITEM/nail") == numbers("ITEM/sword") == []
    assert numbers("ITEM/sword", "--start", 1) == [("2",)]


@pytest.mark.parametrize(
    ("first", "second"), [([], ["--market", "ITEM/nail"]), (["--market", "ITEM/nail"], [])]
)
def test_one_cursor_file_never_exports_a_trade_with_its_market_and_with_its_family(
    store: Path, tmp_path: Path, first: list[str], second: list[str]
) -> None:
    command = "trades", store, "--cursors", tmp_path / "cursors"
    assert rows_of(run(*command, *first))
    refused = run(*command, *second)
    assert (refused.exit_code, refused.stdout) == (2, "") and "would repeat" in refused.stderr


@pytest.mark.parametrize("fixture", ["store", "plain_store"])
def test_audit_and_tape_give_the_same_root_and_books_and_the_references(
    fixture: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    store, tape, trades = request.getfixturevalue(fixture), tmp_path / "tape", tmp_path / "trades"
    audit = json.loads(run("audit", store, "--json").stdout)
    assert audit["sound"] and run("record", store, "--output", tape).exit_code == 0
    replay = json.loads(run("replay", tape, "--json", "--trades", trades).stdout)
    assert replay["ok"] and replay["book_root"] == audit["book_root"]
    assert replay["books"] == audit["books"]
    assert replay["books"] == [
        {"market": "ITEM/nail", "best_bid": None, "best_ask": "6", "resting": 2},
        {"market": "ITEM/sword", "best_bid": "700", "best_ask": None, "resting": 1},
    ]
    assert "ITEM/nail          -         6        2" in run("replay", tape).stdout
    rows = csv.DictReader(trades.read_text().splitlines())
    found = [(row["market"], row["price"], row["taker_ref"], row["maker_ref"]) for row in rows]
    assert [row for row in found if row[0].startswith("ITEM")] == ITEM_TRADES and len(found) == 19


def test_continuation_keeps_the_terms_of_a_family_that_the_toml_omits(
    plain_store: Path, tmp_path: Path
) -> None:
    def continued(slot_terms: str) -> str:
        tables = ['"ITEM/*"', f'"CPU/*"\n{slot_terms}', '"GEM/*"\nfamily = true']
        terms, head = tmp_path / "next.toml", f'name = "shop"\nwitnesses = ["{ALICE.hex()}"]'
        terms.write_text("\n[[markets]]\nsymbol = ".join([head, *tables]))
        return run("continue", copy_store(plain_store, tmp_path / "copy"), terms).stderr

    assert "cannot change" in continued('every = "1h"')
    assert "GEM/* changes stands for: one market -> a family" in continued("")
    gems = gb.Market("GEM/*", family=True)
    assert gb.Genesis.load(tmp_path / "next.network").markets == (*MARKETS, gems)
