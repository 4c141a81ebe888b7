"""The reason for a rollback, for histories that differ in one known way."""

from typing import get_args

import pytest

from gossipbook.book.events import net_change
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement, Replacement
from gossipbook.book.rollbacks import EXPLANATIONS, Reason, find_reasons
from gossipbook.genesis import Funds, Market, time_at
from gossipbook.replica.market import events_of as emitted_events
from gossipbook.util.encoding import MAX_INTEGER

ANN, BEN, CAT, DAN = (bytes([number]) * 32 for number in range(1, 5))
MARKET = Market("TEA", funds=Funds(10, 100), opens=time_at(1_000), closes=time_at(9_000))


def order(author, side, price, *, lots=1, expires_ms=0, seq=0, at_ms=2_000):
    return (
        (author, seq, 0),
        Placement(0, side, price=price, quantity=lots, order_type=GTC, expires_ms=expires_ms),
        at_ms,
    )


def sealed(not_before_ms, *commands):
    return [(*command, not_before_ms) for command in commands]


ASK, BID, OTHER_BID = order(ANN, SELL, 8), order(BEN, BUY, 8), order(CAT, BUY, 8)
SHORT_ASK = order(ANN, SELL, 8, expires_ms=5_000)
CHEAP_ASK, SHORT_CHEAP_ASK = order(DAN, SELL, 7), order(DAN, SELL, 7, expires_ms=5_000)
LOW_BID, EARLY_ASK = order(DAN, BUY, 1, seq=5), order(DAN, SELL, 7, at_ms=500)
CANCEL = (ANN, 1, 0), Cancellation(0, target_seq=0, target_index=0), 2_000
CANCEL_CHEAP = (DAN, 1, 0), Cancellation(0, target_seq=0, target_index=0), 2_000
CLOSING = (ANN, MAX_INTEGER, 0), Cancellation(0, target_seq=0, target_index=0), 2_000
REPRICE = (
    (DAN, 6, 0),
    Replacement(
        0, target_seq=5, target_index=0, price=8, quantity=1, reduce_by=0, expires_ms=5_000
    ),
    2_000,
)
BEN_SELLS, BEN_BUYS = order(BEN, SELL, 20), order(BEN, BUY, 8, lots=14, seq=1)
HIGH_BID, LATE_SALE = order(CAT, BUY, 20), order(DAN, SELL, 20)

CASES = {
    "late order takes the maker": ([ASK, BID], [ASK, OTHER_BID, BID], "late-order"),
    "late order has a better price": ([ASK, BID], [ASK, CHEAP_ASK, BID], "late-order"),
    "late cancel of the maker": ([ASK, BID], [ASK, LOW_BID, CANCEL, BID], "late-cancel"),
    "late cancel of another order": (
        [CHEAP_ASK, ASK, OTHER_BID, BID],
        [CHEAP_ASK, ASK, CANCEL_CHEAP, OTHER_BID, BID],
        "late-cancel",
    ),
    "late order and late cancel": (
        [CHEAP_ASK, ASK, OTHER_BID, BID],
        [CHEAP_ASK, ASK, LOW_BID, CANCEL_CHEAP, OTHER_BID, BID],
        "reordered",
    ),
    "seal changes the order": ([ASK, BID, OTHER_BID], [ASK, OTHER_BID, BID], "reordered"),
    "maker is sealed after its expiry": (
        [SHORT_ASK, BID],
        sealed(6_000, SHORT_ASK, LOW_BID, BID),
        "expired",
    ),
    "taker is sealed after the maker's expiry": (
        [SHORT_ASK, BID],
        [SHORT_ASK, *sealed(6_000, LOW_BID, BID)],
        "expired",
    ),
    "another order expires, and a later order arrives": (
        [SHORT_CHEAP_ASK, ASK, OTHER_BID, BID],
        [SHORT_CHEAP_ASK, ASK, *sealed(6_000, OTHER_BID, BID, LOW_BID)],
        "expired",
    ),
    "replacement is sealed after its expiry": (
        [ASK, LOW_BID, REPRICE],
        [ASK, LOW_BID, *sealed(6_000, REPRICE)],
        "expired",
    ),
    "another order expires, and an earlier order arrives": (
        [SHORT_CHEAP_ASK, ASK, OTHER_BID, BID],
        [SHORT_CHEAP_ASK, ASK, *sealed(6_000, LOW_BID, OTHER_BID, BID)],
        "replayed",
    ),
    "both are sealed after the close": ([ASK, BID], sealed(9_000, ASK, BID), "market-closed"),
    "taker is sealed after the close": ([ASK, BID], [ASK, *sealed(9_000, BID)], "market-closed"),
    "rejected order is sealed after the opening": (
        [EARLY_ASK, ASK, BID],
        sealed(1_500, EARLY_ASK, ASK, BID),
        "replayed",
    ),
    "proceeds are gone": (
        [HIGH_BID, BEN_SELLS, ASK, BEN_BUYS],
        [HIGH_BID, LATE_SALE, BEN_SELLS, ASK, BEN_BUYS],
        "insufficient-funds",
    ),
    "maker is voided": ([ASK, BID], [LOW_BID, BID], "author-ended"),
    "taker is voided": ([ASK, BID], [ASK], "author-ended"),
    "another order is voided": (
        [CHEAP_ASK, ASK, OTHER_BID, BID],
        [ASK, OTHER_BID, BID],
        "author-ended",
    ),
    "maker's log is closed": ([ASK, BID], [ASK, CLOSING, BID], "author-ended"),
    "another branch is sealed": ([ASK, BID], [order(ANN, SELL, 9), BID], "author-ended"),
}


@pytest.mark.parametrize(("old", "new", "reason"), CASES.values(), ids=CASES)
def test_last_trade_is_rolled_back_for_the_change_before_it(old, new, reason) -> None:
    old_events, new_events = events_of(old), events_of(new)
    undone, _ = net_change(old_events, new_events)
    *_, last = find_reasons(undone, old_events, new_events, MARKET.closes).values()
    assert last == reason


def test_every_reason_has_an_explanation() -> None:
    assert [*EXPLANATIONS] == [*get_args(Reason)]


def events_of(commands):
    engine = MatchingEngine(MARKET)
    for command in commands:
        engine.apply(*command)
    return emitted_events(engine, 0)
