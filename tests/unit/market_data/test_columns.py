"""``columns`` converts a peer's records to lists of plain values that pandas and polars accept."""

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest
from support.virtual_time import run_in_virtual_time

import gossipbook as gb
from gossipbook.market_data import Candles, Positions, columns

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32) for number in (1, 2))
START = datetime(2026, 3, 1, tzinfo=UTC)


def test_trades_become_one_list_for_each_field() -> None:
    bid, ask = gb.OrderId("TEA", BOB.peer_id, 4, 0), gb.OrderId("TEA", ALICE.peer_id, 7, 1)
    price, quantity = Decimal("9.50"), Decimal(3)
    trade = gb.Trade(bid, bid, ask, price, quantity, "buy", "TEA", None, START)
    assert columns([trade, trade]) == {
        "command_id": [f"TEA/{BOB.peer_id.hex()}/4/0"] * 2,
        "taker": [f"TEA/{BOB.peer_id.hex()}/4/0"] * 2,
        "maker": [f"TEA/{ALICE.peer_id.hex()}/7/1"] * 2,
        "price": [9.5, 9.5],
        "quantity": [3.0, 3.0],
        "taker_side": ["buy", "buy"],
        "market": ["TEA", "TEA"],
        "taker_limit": [None, None],
        "time": [START, START],
        "taker_expires": [None, None],
        "maker_expires": [None, None],
        "final": [False, False],
        "taker_ref": [None, None],
        "maker_ref": [None, None],
        "id": [trade.id] * 2,
        "buyer": [BOB.peer_id.hex()] * 2,
        "seller": [ALICE.peer_id.hex()] * 2,
    }
    assert columns([]) == {}


def test_commands_of_all_types_form_one_table_with_their_outcomes() -> None:
    table = columns(sample_records()["commands"])
    assert table["command"][:5] == [
        "LimitOrder", "LimitOrder", "ReplaceOrder", "CancelOrder", "MarketOrder"
    ]  # fmt: skip
    assert table["outcome"][:5] == ["accepted", "accepted", "replaced", "rejected", "accepted"]
    assert table["reason"][:5] == [None, None, None, "already-filled", None]
    assert table["price"][:5] == [9.5, 10.0, None, None, None]
    assert table["quantity"][:5] == [3.0, 2.0, 4.0, None, 1.0]


def test_book_converts_to_columns_of_its_orders() -> None:
    table = columns(sample_records()["book"])
    assert (table["side"], table["price"], table["quantity"]) == (["sell"], [9.5], [2.0])


def test_fills_orders_and_commands_name_their_market() -> None:
    records = sample_records()
    for name in ("fills", "orders", "book", "commands"):
        assert set(columns(records[name])["market"]) == {"TEA"}, name


def test_rows_without_fields_are_refused() -> None:
    with pytest.raises(TypeError, match="'TEA' has no named fields"):
        columns(["TEA"])


@pytest.mark.long
def test_pandas_accepts_every_table_unchanged() -> None:
    pandas = pytest.importorskip("pandas", reason="requires the dataframes extra")
    tables = {name: columns(rows) for name, rows in sample_records().items()}
    frames = {name: pandas.DataFrame(table) for name, table in tables.items()}
    for name, table in tables.items():
        assert list(frames[name].columns) == list(table)
        for column, values in table.items():
            cells = [None if pandas.isna(cell) else cell for cell in frames[name][column]]
            assert cells == values
    trades = frames["trades"]
    assert trades["price"].dtype == "float64" and str(trades["time"].dt.tz) == "UTC"
    assert trades.groupby("taker_side")["quantity"].sum().to_dict() == {"buy": 3.0}


@pytest.mark.long
def test_polars_accepts_every_table_unchanged() -> None:
    polars = pytest.importorskip("polars", reason="requires the dataframes extra")
    tables = {name: columns(rows) for name, rows in sample_records().items()}
    frames = {name: polars.DataFrame(table) for name, table in tables.items()}
    for name, table in tables.items():
        assert frames[name].to_dict(as_series=False) == table
    trades = frames["trades"]
    assert trades.schema["price"] == polars.Float64
    assert trades.schema["time"] == polars.Datetime("us", "UTC")
    assert trades.group_by("taker_side").agg(polars.sum("quantity")).rows() == [("buy", 3.0)]


def sample_records() -> dict[str, Any]:
    """Return every kind of record that ``columns`` accepts, for one small, deterministic market.

    Among the commands, ``reduce_by`` is None 200 times before it has a value: a data frame must not
    infer a column's type from its first rows.
    """

    async def main() -> dict[str, Any]:
        genesis = gb.Genesis("columns", [gb.Market("TEA", tick_size="0.5")])
        async with gb.open_peer(genesis, ALICE) as peer:
            ask, bid = await peer.submit(
                [
                    gb.LimitOrder("TEA", "sell", price="9.5", quantity=3),
                    gb.LimitOrder("TEA", "buy", price="10", quantity=2),
                ]
            )
            await peer.submit(
                [
                    gb.ReplaceOrder(ask.order_id, quantity=4),
                    gb.CancelOrder(bid.order_id),
                    gb.MarketOrder("TEA", "buy", quantity=1),
                ]
            )
            await peer.submit([gb.CancelOrder(bid.order_id)] * 200)
            await peer.submit(gb.ReplaceOrder(ask.order_id, reduce_by=1))
            candles, positions = Candles(timedelta(days=1)), Positions()
            candles.feed(peer.history("TEA"))
            positions.feed(peer.history("TEA"))
            return {
                "trades": peer.trades("TEA"),
                "fills": peer.fills("TEA"),
                "commands": peer.commands("TEA"),
                "orders": peer.orders(),
                "book": peer.book("TEA"),
                "levels": peer.depth("TEA")[1],
                "candles": candles.rows,
                "positions": [position for _, position in positions.items()],
                "nothing": [],
            }

    rows: dict[str, Any] = run_in_virtual_time(main)
    return rows
