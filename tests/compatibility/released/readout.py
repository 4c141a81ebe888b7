"""Converts unpickled values and aggregates to JSON, through their public attributes and methods."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

from compatibility.released.contents import plain

import gossipbook as gb
from gossipbook.market_data import Aggregate, Candles, Depth, Positions, Windows

AFTER_EXPIRY = datetime(2026, 1, 2, tzinfo=UTC)
"""A time by which the orders with a lifetime of an hour have expired."""


def readout(value: Any) -> Any:
    """Return all public fields and properties of a value, recursively.

    The installed version decides which these are, so a new field that an old pickle leaves unset
    raises AttributeError. Mappings become lists of pairs, in which an extra item is a difference.
    """
    match value:
        case None | bool() | int() | float() | str():
            return value
        case gb.OrderId() | Decimal() | datetime() | bytes():
            return plain(value)
        case timedelta():
            return value.total_seconds()
        case Mapping():
            pairs = [[readout(key), readout(item)] for key, item in value.items()]
            return sorted(pairs, key=lambda pair: (pair[0] is not None, pair))
        case gb.LedgerPage():
            return [readout(part) for part in ([*value], value.first, value.next, value.begins)]
        case list() | tuple() | range() if not hasattr(value, "_fields"):
            return [readout(item) for item in value]
    attributes = {name: getattr(value, name) for name in dir(value) if not name.startswith("_")}
    if isinstance(value, gb.Receipt):
        attributes["seen_by"] = value.seen_by()
    fields = {
        name: "itself" if item is value else readout(item)
        for name, item in attributes.items()
        if not callable(item)
    }
    return {"class": type(value).__name__, **fields}


def resume(aggregate: Aggregate[Any], updates: Iterable[gb.Update]) -> dict[str, Any]:
    """Feed the rest of its stream to an aggregate, and return everything that it reports."""
    report = {
        "pending": readout(aggregate.changes()),
        "before": state_of(aggregate),
        "changes_at": readout(aggregate.changes_at),
        "changes": [readout(aggregate.feed(update)) for update in updates],
    }
    aggregate.set_time(AFTER_EXPIRY)
    return report | {"expired": readout(aggregate.changes()), "after": state_of(aggregate)}


def state_of(aggregate: Aggregate[Any]) -> Any:
    """Return the whole state that an aggregate offers to its user."""
    match aggregate:
        case Candles():
            return readout(aggregate.rows)
        case Depth():
            return readout(aggregate.snapshot())
        case Positions() | Windows():
            return readout(dict(aggregate.items()))
    return readout(aggregate)
