"""Event identity, the difference between two histories, and order status text."""

from decimal import Decimal

import pytest

from gossipbook.book.commands import CommandId
from gossipbook.book.events import (
    REASONS,
    Accepted,
    Cancelled,
    OrderStatus,
    Rejected,
    Replaced,
    Trade,
    net_change,
)
from gossipbook.book.outcomes import CANCELLATION_REASONS, REJECTION_REASONS
from gossipbook.genesis import EPOCH

A, B = (CommandId("X", letter * 32, 0, 0) for letter in (b"a", b"b"))


def trade(maker=A, quantity=1, price=1):
    return Trade(B, B, maker, Decimal(price), Decimal(quantity), "buy", "X", Decimal(1), EPOCH)


def cancelled(order, quantity=1):
    return Cancelled(B, order, Decimal(quantity), "ioc-remainder", "buy", Decimal(1))


ACCEPTED = Accepted(B, B, "buy", Decimal(1), Decimal(5))


def test_net_change_drops_common_events_and_preserves_order():
    other = CommandId("X", b"c" * 32, 0, 0)
    old = [ACCEPTED, trade(A), trade(other), cancelled(B, 3)]
    new = [ACCEPTED, trade(other), trade(A), cancelled(B, 2)]
    assert net_change(old, new) == ((old[3],), (new[3],))
    assert net_change(old, []) == (tuple(old), ())
    assert net_change([], new) == ((), tuple(new))
    assert net_change(old, old) == ((), ())


def test_net_change_reports_modified_event_as_undone_and_applied():
    assert net_change([trade(quantity=1)], [trade(quantity=2)]) == (
        (trade(quantity=1),),
        (trade(quantity=2),),
    )
    assert net_change([trade(price=1)], [trade(price=1)]) == ((), ())


def test_trade_id_is_unique_and_independent_of_size_and_price():
    other = CommandId("X", b"c" * 32, 0, 0)
    assert trade(quantity=1).id == trade(quantity=2, price=3).id == "e70257e5b14bf100e9b994ec"
    assert len({event.id for event in (trade(A), trade(other))}) == 2


def test_identity_distinguishes_kind_command_and_order():
    events = [
        ACCEPTED,
        Rejected(B, "unknown-order"),
        trade(A),
        trade(CommandId("X", b"c" * 32, 0, 0)),
        cancelled(A),
        cancelled(B),
        Replaced(B, A, Decimal(1), Decimal(1), Decimal(2), True, "buy", Decimal(1)),
        Rejected(A, "unknown-order"),
    ]
    assert len({event.identity for event in events}) == len(events)
    assert trade(A).identity == (B, "trade", A)
    assert Rejected(B, "unknown-order").identity == (B, "rejected", None)


@pytest.mark.parametrize(
    ("state", "price", "remaining", "filled", "reason", "summary"),
    [
        ("open", "50.00", 10, 0, None, "50.00 in X: resting"),
        ("open", "50.00", 6, 4, None, "50.00 in X: 6 resting, 4 filled"),
        ("filled", "50.00", 0, 10, None, "50.00 in X: filled"),
        ("cancelled", "50.00", 0, 0, "requested", "50.00 in X: cancelled"),
        (
            "cancelled",
            None,
            0,
            4,
            "market-remainder",
            "market in X: 4 filled, the rest cancelled, no more liquidity in the book",
        ),
        (
            "rejected",
            "50.00",
            0,
            0,
            "post-only-would-trade",
            "50.00 in X: REJECTED, it is post-only and would have traded at once",
        ),
    ],
)
def test_order_status_str_summarizes_outcome(state, price, remaining, filled, reason, summary):
    price, amounts = price and Decimal(price), [Decimal(n) for n in (10, remaining, filled)]
    order = OrderStatus(B, state, "buy", price, *amounts, reason, EPOCH)
    assert str(order) == f"buy 10 at {summary}"


def test_every_reason_has_a_description():
    assert REASONS.keys() == {*REJECTION_REASONS, *CANCELLATION_REASONS.values()}
