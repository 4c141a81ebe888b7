"""The files in docs/reference/vectors/, and the library's books in their form (wire.md, 21)."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import gossipbook as gb
from gossipbook.replica.replica import Replica

FOLDER = Path(__file__).parents[3] / "docs/reference/vectors"

REJECTIONS = {
    "fok-unfillable": 16,
    "post-only-would-trade": 17,
    "target-not-earlier": 18,
    "already-filled": 19,
    "already-cancelled": 20,
    "unknown-order": 21,
    "expired": 22,
    "out-of-range": 23,
    "market-closed": 24,
    "insufficient-funds": 25,
    "too-many-orders": 26,
    "repeated": 27,
}


def read(name: str) -> dict[str, Any]:
    return json.loads((FOLDER / f"{name}.json").read_text(encoding="utf-8"))


def to_json(value: Any) -> Any:
    """Write bytes as hexadecimal text, and integers from 2^53 on as decimal text."""
    match value:
        case dict():
            return {key: to_json(item) for key, item in value.items()}
        case list() | tuple():
            return [to_json(item) for item in value]
        case bytes():
            return value.hex()
        case int() if value >= 2**53:
            return str(value)
    return value


def market_state(replica: Replica, market: gb.Market, names: Mapping[bytes, str] = {}) -> Any:
    """Return the fields of a market. An author without a name is given by its key."""

    def id_of(command: gb.CommandId) -> list[Any]:
        return [names.get(command.author, command.author), command.seq, command.index]

    def amounts(item: Any) -> list[int]:
        return [market.price_to_ticks(item.price), market.quantity_to_lots(item.quantity)]

    def named(symbol: str, *refs: str | None) -> list[str | None]:
        return [symbol, *refs] if market.family or any(refs) else []

    def resting(side: str) -> list[Any]:
        orders = [order for order in book.orders if order.side == side]
        return [
            [id_of(order.order_id), *amounts(order), *named(order.order_id.market, order.ref)]
            for order in orders
        ]

    def traded(trade: gb.Trade) -> list[Any]:
        labels = named(trade.market, trade.taker_ref, trade.maker_ref)
        return [id_of(trade.taker), id_of(trade.maker), *amounts(trade), *labels]

    queries, symbol = replica.queries, market.symbol
    book, records, trades = queries.book(symbol), queries.commands(symbol), queries.trades(symbol)
    state = {
        "outcomes": [[id_of(record.command_id), _byte(record.outcome)] for record in records],
        "trades": [*map(traded, trades)],
        "bids": resting("buy"),
        "asks": resting("sell"),
        "sums": replica.market(symbol).engine.totals,
        "root": book.root,
    }
    return to_json(state)


def _byte(outcome: object) -> int:
    match outcome:
        case gb.Rejected():
            return REJECTIONS[outcome.reason]
        case gb.Replaced():
            return 2 if outcome.kept_place else 3
        case gb.Cancelled():
            return 4 if outcome.reason == "reduced-to-zero" else 1
    return 0
