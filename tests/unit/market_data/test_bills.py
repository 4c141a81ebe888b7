"""Sums of trades by member."""

from datetime import UTC, datetime
from decimal import Decimal, localcontext

from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.market_data import Position
from gossipbook.market_data.bills import Bills

ANN, OLD_BOB, BOB = (keypair(number).peer_id for number in (1, 2, 3))


def keys_of(key):
    return (ANN,) if key == ANN else (BOB, OLD_BOB)


def purchase(buyer, seller, quantity, price):
    taker, maker = gb.OrderId("ONE", buyer, 1, 0), gb.OrderId("ONE", seller, 0, 0)
    price, time = Decimal(price), datetime(2026, 1, 1, tzinfo=UTC)
    return gb.Trade(taker, taker, maker, price, Decimal(quantity), "buy", "ONE", price, time)


def test_bills_add_the_keys_of_a_member_exactly():
    bills = Bills(keys_of)
    with localcontext(prec=2):
        bills.add([purchase(OLD_BOB, ANN, 3, "40.25"), purchase(BOB, ANN, 1, 41)])
        bills.add([purchase(ANN, BOB, 2, 50)])
    owed = Decimal("161.75")
    assert bills.by_member == {BOB: Position(4, 2, owed, 100), ANN: Position(2, 4, 100, owed)}


def test_trade_within_one_member_counts_on_both_sides():
    bills = Bills(keys_of)
    bills.add([purchase(BOB, OLD_BOB, 1, 5), purchase(BOB, BOB, 2, 7)])
    assert bills.by_member == {BOB: Position(3, 3, 19, 19)}
