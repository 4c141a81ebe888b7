"""A market history's cumulative totals, as commands are appended and truncated."""

from gossipbook.book.order_types import GTC
from gossipbook.book.outcomes import (
    ACCEPTED,
    FOK_UNFILLABLE,
    INSUFFICIENT_FUNDS,
    IOC_REMAINDER,
    MARKET_CLOSED,
    OUT_OF_RANGE,
    REJECTION_REASONS,
    REPEATED,
    REPLACED_TO,
    TOO_LATE,
    TOO_MANY_ORDERS,
    History,
    pack_code,
)
from gossipbook.book.payload import BUY, Placement

KEY = (b"a" * 32, 0, 0)


def add(history, outcome, records):
    history.starts.append(len(history.codes))
    history.command_keys.append(KEY)
    history.instructions.append(Placement(0, BUY, price=1, quantity=1, order_type=GTC))
    history.times.append(0)
    history.counters.append(0)
    for code, lots in records:
        history.keys.append(KEY)
        history.codes.append(code)
        history.lots.append(lots)
    history.outcomes.append(outcome)


def test_market_totals_are_updated_when_history_grows_or_shrinks():
    history = History()
    add(history, ACCEPTED, [(5, 3), (6, 2), (pack_code(IOC_REMAINDER, 0, 5), 9)])
    add(history, TOO_LATE, [])
    assert history.totals() == (2, 2, 1, 5, 27, 9)
    add(history, FOK_UNFILLABLE, [])
    add(history, ACCEPTED, [(pack_code(REPLACED_TO, 1, 100), 9), (7, 1)])
    assert history.totals() == (4, 3, 2, 6, 34, 9)
    history.truncate(1)
    assert history.totals() == (1, 2, 0, 5, 27, 9)
    assert history.records(0) == [
        (KEY, 5, 3),
        (KEY, 6, 2),
        (KEY, pack_code(IOC_REMAINDER, 0, 5), 9),
    ]


def test_each_rejection_has_its_own_reason():
    assert len(set(REJECTION_REASONS)) == REPEATED - FOK_UNFILLABLE + 1
    assert REJECTION_REASONS[REPEATED - FOK_UNFILLABLE] == "repeated"
    assert REJECTION_REASONS[TOO_MANY_ORDERS - FOK_UNFILLABLE] == "too-many-orders"
    assert REJECTION_REASONS[INSUFFICIENT_FUNDS - FOK_UNFILLABLE] == "insufficient-funds"
    assert REJECTION_REASONS[MARKET_CLOSED - FOK_UNFILLABLE] == "market-closed"
    assert REJECTION_REASONS[OUT_OF_RANGE - FOK_UNFILLABLE] == "out-of-range"
    assert REJECTION_REASONS[TOO_LATE - FOK_UNFILLABLE] == "expired"
