"""An order table gives the reference matcher's trades and books, in any CSV dialect."""

import csv
from decimal import Decimal
from io import StringIO
from random import Random
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from reference.matching import NaiveMarket

import gossipbook as gb
from gossipbook.book.order_types import IOC
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.cli.replay.order_table import read_orders
from gossipbook.cli.replay.runner import run_case

AUTHOR = bytes(32)
MARKETS = gb.Market("SHIB", "0.00000000001", "1000"), gb.Market("BTC", "0.25", "0.00000001")
TIMES_IN_FORCE = "GTC", "IOC", "FOK", "Post Only"
HEADS = "Order ID", "Symbol", "Action", "Side", "Type", "TIF", "Price", "Qty", "Note"


@settings(max_examples=40)
@given(seed=st.integers(0, 2**32), separator=st.sampled_from(",;\t|"))
def test_table_matches_reference(seed: int, separator: str) -> None:
    random = Random(seed)
    references = {market.symbol: NaiveMarket(market) for market in MARKETS}
    placed: dict[str, list[int]] = {symbol: [] for symbol in references}
    rows = []
    for seq in range(40):
        market = random.choice(MARKETS)
        row, instruction = draw_row(random, market, seq, placed[market.symbol])
        references[market.symbol].apply((AUTHOR, seq, 0), instruction)
        rows.append(row)

    lines = write_table(random, rows, separator).split("\n")
    results = [run_case(case)[0]["table"] for case in read_orders("t", lines)]

    assert {result["symbol"] for result in results} == {row["Symbol"] for row in rows}
    for result in results:
        reference = references[result["symbol"]]
        events = [event for events in reference.events for event in events]
        assert [
            (trade["taker"], trade["maker"], *amounts(trade)) for trade in result["trades"]
        ] == [
            (f"o{trade.taker.seq}", f"o{trade.maker.seq}", trade.price, trade.quantity)
            for trade in events
            if isinstance(trade, gb.Trade)
        ]
        assert [(order["id"], *amounts(order)) for order in result["bids"] + result["asks"]] == [
            (f"o{order_id.seq}", price, quantity)
            for order_id, _, price, quantity in reference.orders()
        ]
        assert len(result["rejected"]) == reference.rejections


def draw_row(
    random: Random, market: gb.Market, seq: int, placed: list[int]
) -> tuple[dict[str, Any], Instruction]:
    """Return a row, and the same request for the reference."""
    ticks, lots, side = random.randint(1, 5), random.randint(1, 6), random.randrange(2)
    row: dict[str, Any] = {"Symbol": market.symbol}
    numbers = {"Price": market.ticks_to_price(ticks), "Qty": market.lots_to_quantity(lots)}
    kind = random.choice(["limit"] * 5 + ["market", "cancel", "amend"]) if placed else "limit"
    if kind in ("cancel", "amend"):
        target = random.choice(placed[-5:])
        row |= {"Order ID": f"o{target}", "Action": kind}
        if kind == "cancel":
            return row, Cancellation(0, target_seq=target, target_index=0)
        given = random.choice([["Price"], ["Qty"], ["Price", "Qty"]])
        changes = ticks * ("Price" in given), lots * ("Qty" in given)
        return row | {head: numbers[head] for head in given}, Replacement(
            0, target, 0, *changes, reduce_by=0
        )
    placed.append(seq)
    row |= {"Order ID": f"o{seq}", "Action": "new", "Side": ["Buy", "Sell"][side], "Type": kind}
    if kind == "market":
        return row | numbers, Placement(0, side, price=0, quantity=lots, order_type=IOC)
    order_type = random.choice([0, 0, 0, 1, 2, 3])
    row["TIF"] = TIMES_IN_FORCE[order_type]
    return row | numbers, Placement(0, side, price=ticks, quantity=lots, order_type=order_type)


def write_table(random: Random, rows: list[dict[str, Any]], separator: str) -> str:
    text, mark = StringIO(), random.choice(".,")
    heads = random.sample(HEADS, len(HEADS))
    writer = csv.DictWriter(text, heads, delimiter=separator, lineterminator="\n")
    writer.writeheader()
    for row in rows:
        numbers = {head: f"{row[head]:f}".replace(".", mark) for head in {"Price", "Qty"} & {*row}}
        writer.writerow(row | numbers | {"Note": random.choice(["", 'a,;"b', "two\n# lines"])})
        text.write(random.choice(["", "", "\n", '# comment,"\n']))
    return text.getvalue()


def amounts(item: dict[str, str]) -> tuple[Decimal, Decimal]:
    return Decimal(item["price"]), Decimal(item["quantity"])
