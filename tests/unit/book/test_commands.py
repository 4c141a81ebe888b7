"""Command constructors validate their arguments."""

from datetime import UTC, datetime, timedelta
from decimal import Decimal, localcontext

import pytest

from gossipbook.book.commands import CancelOrder, CommandId, LimitOrder, MarketOrder, ReplaceOrder
from gossipbook.errors import InvalidCommand

ID = CommandId("BTC/USD", b"\xab" * 32, 7, 3)


def limit(**changes):
    arguments = {"market": "X", "side": "buy", "price": "1", "quantity": "1", **changes}
    return LimitOrder(arguments.pop("market"), arguments.pop("side"), **arguments)


def test_numbers_are_kept_as_exact_decimals():
    order = limit(price="64000.010", quantity=3)
    assert (order.price, order.quantity) == (Decimal("64000.01"), Decimal(3))
    with localcontext(prec=3):
        assert limit(price="123456.789").price == Decimal("123456.789")
    assert limit(price="1.0") == limit(price=Decimal(1))


@pytest.mark.parametrize(
    "changes",
    [
        {"side": "BUY"},
        {"side": 0},
        {"side": None},
        {"market": ""},
        {"market": 0},
        {"market": 1},
        {"time_in_force": "day"},
        {"time_in_force": None},
        {"post_only": 1},
        {"post_only": True, "time_in_force": "ioc"},
        {"post_only": True, "time_in_force": "fok"},
        *[
            {name: value}
            for name in ("price", "quantity")
            for value in (
                *(1.5, True, None, b"1", "", "abc", "1_0", " 1", "1 ", "٣", "NaN", "inf"),
                *(Decimal("NaN"), Decimal("sNaN"), Decimal("Infinity"), 0, "0", "-0", -1, "-1"),
            )
        ],
    ],
    ids=repr,
)
def test_malformed_limit_order_is_rejected(changes):
    with pytest.raises(InvalidCommand):
        limit(**changes)


def test_empty_or_contradictory_replacement_is_rejected():
    for arguments in (
        {},
        {"quantity": 1, "reduce_by": 1},
        {"price": 0.5},
        {"reduce_by": 0},
        {"quantity": "-1"},
    ):
        with pytest.raises(InvalidCommand):
            ReplaceOrder(ID, **arguments)
    assert ReplaceOrder(ID, price=1, reduce_by="2.5").reduce_by == Decimal("2.5")
    assert ReplaceOrder(ID, quantity=1).price is None


@pytest.mark.parametrize(
    "order_id",
    [
        f"{ID}/0",
        tuple(ID),
        None,
        CommandId("X", b"short", 0, 0),
        CommandId("X", b"\0" * 32, -1, 0),
        CommandId("X", b"\0" * 32, 2**63, 0),
        CommandId("X", b"\0" * 32, 0, 256),
        CommandId("X", b"\0" * 32, True, 0),
        CommandId(1, b"\0" * 32, 0, 0),
    ],
    ids=repr,
)
def test_cancel_and_replace_reject_invalid_order_id(order_id):
    with pytest.raises(InvalidCommand):
        CancelOrder(order_id)
    with pytest.raises(InvalidCommand):
        ReplaceOrder(order_id, price=1)


def test_cancel_of_a_printed_label_says_what_to_pass():
    with pytest.raises(InvalidCommand, match=r"'abababab/8'; pass receipt\.order_id.*short label"):
        CancelOrder("abababab/8")


def test_expiry_in_1970_is_accepted():
    soon = datetime(1970, 1, 1, 0, 10, 40, tzinfo=UTC)
    assert limit(expires=soon).expires == ReplaceOrder(ID, expires=soon).expires == soon


@pytest.mark.parametrize(
    "expires",
    [
        datetime(2030, 1, 1),
        datetime(1970, 1, 1, tzinfo=UTC),  # 0 stands for never
        timedelta(0),
        timedelta(-1),
        10,
        "10m",
        True,
    ],
    ids=repr,
)
def test_expiry_must_be_aware_datetime_or_positive_timedelta(expires):
    with pytest.raises(InvalidCommand, match=r"timedelta\(minutes=10\)"):
        limit(expires=expires)
    with pytest.raises(InvalidCommand, match="expires is"):
        ReplaceOrder(ID, expires=expires)


def test_error_message_includes_value_and_remedy():
    with pytest.raises(InvalidCommand, match=r'price is 1\.5 \(float\).*price="12\.50"'):
        limit(price=1.5)
    with pytest.raises(InvalidCommand, match=r'side is .long.; write "buy" or "sell"'):
        MarketOrder("X", "long", quantity=1)


def test_command_id_round_trips_through_str():
    assert str(ID) == "BTC/USD/" + "ab" * 32 + "/7/3"
    assert CommandId.parse(str(ID)) == ID
    assert type(CommandId.parse(str(ID))) is CommandId


@pytest.mark.parametrize(
    "text",
    [
        "",
        "X/1/2",
        str(ID).upper(),
        str(ID) + "/",
        " " + "X/" + "ab" * 31 + "/0/0",
        "X/" + "ab" * 32 + "/00/0",
        "X/" + "ab" * 32 + "/0/256",
        "X/" + "ab" * 32 + "/٣/0",
        "X/" + "ab" * 32 + "/" + "9" * 19 + "/0",
        "X/" + "zz" * 32 + "/0/0",
        "/" + "ab" * 32 + "/0/0",
        None,
    ],
)
def test_parse_rejects_malformed_command_id(text):
    with pytest.raises(InvalidCommand):
        CommandId.parse(text)


def test_commands_are_immutable_and_hashable():
    assert limit() == limit()
    assert hash(limit()) == hash(limit())
    with pytest.raises(AttributeError):
        limit().price = 2


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        (limit(), "LimitOrder('X', 'buy', price='1', quantity='1')"),
        (
            limit(price="0.50", post_only=True),
            "LimitOrder('X', 'buy', price='0.50', quantity='1', post_only=True)",
        ),
        (
            limit(time_in_force="fok"),
            "LimitOrder('X', 'buy', price='1', quantity='1', time_in_force='fok')",
        ),
        (MarketOrder("X", "sell", quantity=2), "MarketOrder('X', 'sell', quantity='2')"),
        (CancelOrder(ID), f"CancelOrder(OrderId.parse('{ID}'))"),
        (ReplaceOrder(ID, reduce_by=3), f"ReplaceOrder(OrderId.parse('{ID}'), reduce_by='3')"),
    ],
)
def test_command_repr_evaluates_to_equal_command(command, shown):
    assert repr(command) == shown
    assert eval(shown, {**globals(), "OrderId": CommandId}) == command
