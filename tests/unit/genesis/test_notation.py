"""No repr, str or message of the library shows an amount with an exponent."""

import re
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from decimal import Decimal
from typing import Any

import pytest

import gossipbook as gb
from gossipbook import market_data
from gossipbook.genesis.notation import digits

SMALL = Decimal("1.95E-10")
PLAIN = "0.000000000195"
EXPONENT = re.compile(r"\b\d(\.\d+)?[eE][+-]\d")
MARKET = gb.Market("SHIB", "0.00000000001", "0.00000001")


def field_types(kind: Any) -> dict[str, str]:
    if is_dataclass(kind):
        return {field.name: str(field.type) for field in fields(kind) if field.init}
    annotations = getattr(kind, "__annotations__", {})
    return {name: str(annotations.get(name)) for name in getattr(kind, "_fields", ())}


PUBLIC = {getattr(module, name) for module in (gb, market_data) for name in module.__all__}
RECORDS = sorted(
    (kind for kind in PUBLIC if isinstance(kind, type) and "Decimal" in str(field_types(kind))),
    key=lambda kind: kind.__name__,
)


@pytest.mark.parametrize("kind", RECORDS, ids=lambda kind: kind.__name__)
def test_repr_of_public_record_has_plain_digits(kind: Any) -> None:
    types = field_types(kind)
    values = {name: SMALL if "Decimal" in types[name] else None for name in types}
    if is_dataclass(kind):
        record = object.__new__(kind)
        for name, value in values.items():
            object.__setattr__(record, name, value)
    else:
        record = kind(**values)
    assert PLAIN in repr(record) and not EXPONENT.search(repr(record))


def test_amounts_of_trades_are_printed_without_an_exponent() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("small", [MARKET]), peers=1)
    bid = gb.LimitOrder("SHIB", "buy", price="0.00000000019", quantity="0.00000003")
    cluster.submit(0, [bid, gb.MarketOrder("SHIB", "sell", quantity="0.00000001")])
    peer = cluster.peers[0]
    aggregates = market_data.Candles("1m"), market_data.Depth(), market_data.Positions()
    history = peer.history("SHIB")
    results = [aggregate.feed(history) for aggregate in aggregates]
    results += [history, peer.book("SHIB"), peer.orders(), peer.orders(closed=True), peer.genesis]
    results += [gb.ListMarket(MARKET), gb.ListMarket(MARKET, clear="funds")]
    for result in results:
        assert "0.0000000" in repr(result) and not EXPONENT.search(f"{result} {result!r}")


@pytest.mark.parametrize(
    "mistake",
    [
        lambda: MARKET.price_to_ticks(SMALL),
        lambda: MARKET.round_quantity(1.95e-10),
        lambda: gb.Market("SHIB", 1.95e-10),
        lambda: gb.Market("SHIB", funds=gb.Funds(cash=-SMALL)),
        lambda: gb.LimitOrder("SHIB", "buy", price=-SMALL, quantity=1),
        lambda: gb.LimitOrder("SHIB", "buy", price=1.95e-10, quantity=1),
        lambda: gb.ReplaceOrder(gb.OrderId("A", bytes(32), 0, 0), quantity=SMALL, reduce_by=SMALL),
    ],
)
def test_error_messages_print_amounts_without_exponent(mistake: Callable[[], object]) -> None:
    with pytest.raises(gb.UsageError) as raised:
        mistake()
    assert PLAIN in str(raised.value) and not EXPONENT.search(str(raised.value))


def test_repr_of_ordinary_amounts_equals_default_repr() -> None:
    level = gb.PriceLevel(Decimal("10.50"), Decimal(2), 1)
    assert repr(level) == "PriceLevel(price=Decimal('10.50'), quantity=Decimal('2'), orders=1)"


def test_huge_exponent_is_not_expanded() -> None:
    assert digits(Decimal("1E+999999999")) == "1E+999999999"
