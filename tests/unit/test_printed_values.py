"""`str()` of the public values is text for people, and `repr()` shows their fields."""

from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import gossipbook as gb
from gossipbook.market_data import Position

ANN, BOB = b"\xaa" * 32, b"\xbb" * 32
BID, OFFER = gb.OrderId("TEA", ANN, 0, 0), gb.OrderId("TEA", BOB, 2, 1)
CANCEL = gb.CommandId("TEA", ANN, 1, 0)
PRICE, TWO, THREE = Decimal("9.50"), Decimal(2), Decimal(3)
NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
TEA = gb.Market("TEA", tick_size="0.01")

ACCEPTED = gb.Accepted(BID, BID, "buy", PRICE, TWO)
SALE = gb.Trade(OFFER, OFFER, BID, PRICE, TWO, "sell", "TEA", PRICE, NOON)
PURCHASE = gb.Trade(BID, BID, OFFER, PRICE, TWO, "buy", "TEA", None, NOON, final=True)
ORDER = gb.LimitOrder("TEA", "buy", price=PRICE, quantity=2)
LINK = gb.LinkStatus(BOB, None, True, 1.0, 0.0, None, None, None, 0, 0)

TEXTS = [
    (SALE, "bbbbbbbb/3.2 sold 2 at 9.50 in TEA to aaaaaaaa/1 (tentative)"),
    (PURCHASE, "aaaaaaaa/1 bought 2 at 9.50 in TEA from bbbbbbbb/3.2 (final)"),
    (gb.Fill(BID, "buy", PRICE, TWO, PRICE, NOON), "aaaaaaaa/1 bought 2 at 9.50 in TEA"),
    (ACCEPTED, "aaaaaaaa/1 accepted: buy 2 at 9.50 in TEA"),
    (replace(ACCEPTED, price=None), "aaaaaaaa/1 accepted: buy 2 at market in TEA"),
    (gb.Carried(BID, "buy", PRICE, TWO), "aaaaaaaa/1 carried over: buy 2 at 9.50 in TEA"),
    (
        gb.Cancelled(CANCEL, BID, TWO, "requested", "buy", PRICE),
        "aaaaaaaa/1 cancelled: buy 2 at 9.50 in TEA",
    ),
    (
        gb.Cancelled(BID, BID, TWO, "expired", "buy", PRICE),
        "aaaaaaaa/1 cancelled: buy 2 at 9.50 in TEA, it expired",
    ),
    (
        gb.Replaced(CANCEL, BID, PRICE, TWO, THREE, False, "buy", Decimal("9.00")),
        "aaaaaaaa/1 replaced: buy 2 at 9.50 in TEA, was 3 at 9.00",
    ),
    (gb.PriceLevel(PRICE, THREE, 2), "3 at 9.50 in 2 orders"),
    (gb.PriceLevel(Decimal("1E-9"), Decimal("2E+3"), 1), "2000 at 0.000000001 in 1 order"),
    (gb.BookOrder(BID, "buy", PRICE, TWO), "aaaaaaaa/1 buy 2 at 9.50 in TEA"),
    (
        gb.CommandRecord(BID, ORDER, ACCEPTED, NOON),
        "2026-01-31 12:00:00 UTC aaaaaaaa/1 accepted: buy 2 at 9.50 in TEA",
    ),
    (
        gb.CommandRecord(BID, ORDER, gb.Rejected(BID, "market-closed"), NOON),
        f"2026-01-31 12:00:00 UTC aaaaaaaa/1 {ORDER!r} rejected: the market is closed",
    ),
    (gb.Receipt(BID, BID, bytes(32), int), "aaaaaaaa/1 stored for TEA"),
    (
        gb.Receipt(CANCEL, BID, bytes(32), int),
        "aaaaaaaa/2 stored for TEA, to change order aaaaaaaa/1",
    ),
    (Position(THREE, TWO, Decimal(30), Decimal(19)), "quantity 1, cash -11 (bought 3, sold 2)"),
    (gb.Funds(5, "500.00"), "quantity 5, cash 500.00"),
    (
        gb.Update("TEA", 0, undone=(SALE,), events=(ACCEPTED,), final=(PURCHASE,)),
        f"update of TEA\n  undone  {SALE}\n  new     {ACCEPTED}\n  final   {PURCHASE}",
    ),
    (gb.LedgerPage([PURCHASE, PURCHASE]), f"{PURCHASE}\n{PURCHASE}"),
    (gb.LedgerPage(), "no trades"),
    (gb.FillPage(), "no fills"),
    (
        gb.Genesis("shop", [TEA, gb.Market("JAM")]),
        "network 'shop' of TEA, JAM: open to any key, 0 witnesses",
    ),
    (gb.Membership((ANN,), (ANN, BOB), is_majority=False), "2 members, 1 witness"),
    (LINK, "link to bbbbbbbb"),
    (
        replace(LINK, address="bob:7000", via=ANN, round_trip_s=0.0123),
        "link to bbbbbbbb at bob:7000 via aaaaaaaa, round trip 12 ms",
    ),
]


@pytest.mark.parametrize(("value", "text"), TEXTS, ids=[type(value).__name__ for value, _ in TEXTS])
def test_value_prints_as_text_and_keeps_its_repr(value: object, text: str) -> None:
    assert f"{value}" == text
    assert repr(value).startswith((f"{type(value).__name__}(", "["))


def test_book_prints_as_a_ladder_with_the_best_prices_in_the_middle() -> None:
    book = book_of([("buy", "9", 100), ("buy", "9.5", 1), ("buy", "9.5", 2), ("sell", "11", 4)])
    assert str(book).splitlines() == [
        "TEA",
        "bid  price  ask  orders",
        "     11.00    4       1",
        "  3   9.50            2",
        "100   9.00            1",
    ]
    assert repr(book) == (
        "<Book TEA: 3 bids, 1 asks, "
        "best PriceLevel(price=Decimal('9.50'), quantity=Decimal('3'), orders=2) / "
        "PriceLevel(price=Decimal('11.00'), quantity=Decimal('4'), orders=1)>"
    )


def test_ladder_of_a_deep_book_says_that_it_omits_levels() -> None:
    title, _, *rows = str(book_of([("sell", str(price), 1) for price in range(1, 13)])).splitlines()
    assert title == "TEA: the best 10 of 12 price levels"
    assert [row.split()[0] for row in rows] == [f"{price}.00" for price in range(10, 0, -1)]


def test_empty_book_says_so() -> None:
    assert str(book_of([])) == "TEA: the book is empty"


def test_membership_prints_its_pending_changes() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("shop", [TEA]), peers=2, witnesses=2)
    cluster.run_for(1.0)
    cluster.approve(0, gb.Demote(cluster.peers[1].peer_id))
    cluster.run_for(1.0)
    _, proposal = str(cluster.peers[0].membership).splitlines()
    assert proposal.startswith("  proposal to ") and proposal.endswith(": 1 more needed")


def book_of(orders: list[tuple[gb.Side, str, int]]) -> gb.Book:
    cluster = gb.sim.Cluster(gb.Genesis("shop", [TEA]), peers=1)
    for side, price, quantity in orders:
        cluster.submit(0, gb.LimitOrder("TEA", side, price=price, quantity=quantity))
    return cluster.peers[0].book("TEA")
