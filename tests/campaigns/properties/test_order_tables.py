"""An order table gives the reference matcher's trades and books, in any CSV dialect.

A further column under an unknown head is refused. Once it is declared, the table gives the results
that the column implies, unless its cells leave them in doubt.
"""

import csv
from collections.abc import Callable
from decimal import Decimal
from io import StringIO
from random import Random
from string import ascii_lowercase
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.matching import NaiveMarket

import gossipbook as gb
from gossipbook.book.order_types import IOC
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.cli.replay.order_table import read_orders
from gossipbook.cli.replay.runner import run_case
from gossipbook.cli.replay.table_heads import TableOptions

AUTHOR = bytes(32)
MARKETS = gb.Market("SHIB", "0.00000000001", "1000"), gb.Market("BTC", "0.25", "0.00000001")
TIMES_IN_FORCE = "GTC", "IOC", "FOK", "Post Only"
ROWS = 40
TIME_FORMS: list[Callable[[int], str]] = [
    lambda second: str(second + 1),
    lambda second: f"{34_200 + second}.1",
    lambda second: str(1_772_443_800 + second),
    lambda second: f"{1_772_443_800 + second}000000000",
    lambda second: f"09:{second // 60:02}:{second % 60:02}",
    lambda second: f"2026-03-02T09:{second // 60:02}:{second % 60:02}Z",
]

Request = tuple[dict[str, Any], Instruction]
"""A row by its heads, and its meaning. The keys "market" and "seq" are not written."""
Disguise = Callable[[Random, list[Request], str], list[Request]]
"""Fills a further column, and returns the rows of the file. It may add to the given requests."""


@settings(max_examples=40)
@given(seed=st.integers(0, 2**32), separator=st.sampled_from(",;\t|"))
def test_table_matches_reference(seed: int, separator: str) -> None:
    random = Random(seed)
    requests = draw_requests(random)
    lines = write_table(random, [row for row, _ in requests], separator).split("\n")
    assert_matches(replayed(lines), requests)


def reorder(random: Random, requests: list[Request], head: str) -> list[Request]:
    """Write the rows' times, and return the rows in another order."""
    time = random.choice(TIME_FORMS)
    for second, (row, _) in enumerate(requests):
        row[head] = time(second)
    swap = random.randrange(len(requests) - 1)
    swapped = [*requests[:swap], requests[swap + 1], requests[swap], *requests[swap + 2 :]]
    return random.choice([requests[:], requests[::-1], swapped])


def expire(random: Random, requests: list[Request], head: str) -> list[Request]:
    """Give some orders an expiry, at which the reference cancels them."""
    time, in_file = random.choice(TIME_FORMS), requests[:]
    for second, (row, _) in reversed(list(enumerate(in_file))):
        row["Time"] = time(second)
        if row.get("TIF") == "GTC" and random.random() < 0.2:
            end = second + random.choice([1, 3, 15, 100])
            row |= {head: time(end), "TIF": random.choice(["GTD", ""])}
            if end < len(in_file):
                before = next(at for at, other in enumerate(requests) if other is in_file[end])
                cancel = Cancellation(0, target_seq=second, target_index=0)
                requests.insert(before, ({"market": row["market"]}, cancel))
    return in_file


def move_cells(column: str, codes: dict[str, str]) -> Disguise:
    """Return a function that moves a column under the further head, as words or as codes."""

    def move(random: Random, requests: list[Request], head: str) -> list[Request]:
        spellings = random.choice([codes, {}])
        for row, _ in requests:
            text = row.pop(column, "")
            row[head] = spellings.get(text, text)
        return requests

    return move


def split_symbols(random: Random, requests: list[Request], head: str) -> list[Request]:
    """Give all rows one symbol, so that only the further column tells the markets apart."""
    for row, _ in requests:
        row |= {"Symbol": "SPOT", head: row["market"]}
    return requests


DISGUISES: list[tuple[str, Disguise]] = [
    ("time", reorder),
    ("expiry", expire),
    ("symbol", move_cells("Symbol", {})),
    ("symbol", split_symbols),
    ("action", move_cells("Action", {"new": "A", "cancel": "C", "amend": "M"})),
    ("tif", move_cells("TIF", {"GTC": "1", "IOC": "3", "FOK": "4", "Post Only": "P"})),
]


@pytest.mark.long
@pytest.mark.parametrize(("field", "disguise"), DISGUISES)
def test_further_column_is_refused_and_matches_reference_once_declared(
    field: str, disguise: Disguise
) -> None:
    replay_count = 0
    for seed in range(25):
        random = Random(seed)
        head = "".join(random.choices(ascii_lowercase, k=8))
        requests = draw_requests(random)
        in_file = disguise(random, requests, head)
        lines = write_table(random, [row for row, _ in in_file], ",").split("\n")
        if not any(row.get(head) for row, _ in in_file):
            continue
        with pytest.raises(gb.UsageError, match=f"--column {head}=symbol"):
            replayed(lines)
        try:
            results = replayed(lines, (head, field))
        except gb.UsageError:
            assert field in ("time", "expiry", "tif"), seed
        else:
            assert_matches(results, requests)
            replay_count += 1
    assert replay_count, "no table with a right result was drawn"


def replayed(lines: list[str], *columns: tuple[str, str]) -> list[dict[str, Any]]:
    results = [
        run_case(case)[0]["table"] for case in read_orders("t", lines, TableOptions(columns))
    ]
    return [
        result | {"symbol": result["symbol"].replace("SPOT", "").strip(" /")} for result in results
    ]


def assert_matches(results: list[dict[str, Any]], requests: list[Request]) -> None:
    """Assert that the results are those of the reference. An order's id has its number."""
    references = {market.symbol: NaiveMarket(market) for market in MARKETS}
    for spare_seq, (row, instruction) in enumerate(requests, ROWS):
        references[row["market"]].apply((AUTHOR, row.get("seq", spare_seq), 0), instruction)
    assert {result["symbol"] for result in results} == {row["market"] for row, _ in requests}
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
        # The cancel at an expiry has no row, and finds a closed order if the table is replayed.
        expiries = sum(row == {"market": result["symbol"]} for row, _ in requests)
        assert len(result["rejected"]) == reference.rejections - expiries


def draw_requests(random: Random) -> list[Request]:
    placed: dict[str, list[int]] = {market.symbol: [] for market in MARKETS}
    markets = random.choices(MARKETS, k=ROWS)
    return [
        draw_row(random, market, seq, placed[market.symbol]) for seq, market in enumerate(markets)
    ]


def draw_row(random: Random, market: gb.Market, seq: int, placed: list[int]) -> Request:
    """Return a row, and the same request for the reference."""
    ticks, lots, side = random.randint(1, 5), random.randint(1, 6), random.randrange(2)
    row: dict[str, Any] = {"Symbol": market.symbol, "market": market.symbol, "seq": seq}
    numbers = {"Price": market.ticks_to_price(ticks), "Qty": market.lots_to_quantity(lots)}
    kind = random.choice(["limit"] * 5 + ["market", "cancel", "amend"]) if placed else "limit"
    if kind in ("cancel", "amend"):
        target = random.choice(placed[-5:])
        row |= {"Order ID": f"o{target}", "Action": kind}
        if kind == "cancel" and random.random() < 0.5:
            return row | {"Qty": numbers["Qty"]}, Replacement(0, target, 0, 0, 0, reduce_by=lots)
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
    heads = sorted({"Note", "Qty"}.union(*rows) - {"market", "seq"})
    random.shuffle(heads)
    writer = csv.DictWriter(
        text, heads, extrasaction="ignore", delimiter=separator, lineterminator="\n"
    )
    writer.writeheader()
    for row in rows:
        numbers = {head: f"{row[head]:f}".replace(".", mark) for head in {"Price", "Qty"} & {*row}}
        writer.writerow(row | numbers | {"Note": random.choice(["", 'a,;"b', "two\n# lines"])})
        text.write(random.choice(["", "", "\n", '# comment,"\n']))
    return text.getvalue()


def amounts(item: dict[str, str]) -> tuple[Decimal, Decimal]:
    return Decimal(item["price"]), Decimal(item["quantity"])
