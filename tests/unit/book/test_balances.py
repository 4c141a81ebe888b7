"""The matching engine's checks of funds and trading hours, with hand-computed amounts."""

from dataclasses import replace

import pytest

from gossipbook.book.events import Rejected
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import FOK, GTC, IOC, POST_ONLY
from gossipbook.book.payload import (
    BUY,
    SELL,
    Cancellation,
    Instruction,
    OversizedPlacement,
    Placement,
    Replacement,
)
from gossipbook.genesis import Funds, Market, time_at
from gossipbook.identity import Keypair, PeerId

A, B, C = (Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2, 3))
FUNDED = Market("X", funds=Funds(quantity=5, cash=100))
WITH_HOURS = replace(FUNDED, opens=time_at(1_000), closes=time_at(9_000))
UNCOVERED, CLOSED = "insufficient-funds", "market-closed"


class Desk:
    """A test wrapper around an engine. Its methods apply a command and return the rejection reason,
    or None. A command's `seq` is its position.
    """

    def __init__(self, market: Market = FUNDED) -> None:
        self.engine = MatchingEngine(market)
        self.time_ms, self.not_before_ms = 2_000, 0

    def apply(self, author: PeerId, command: Instruction) -> str | None:
        key: Key = author, self.engine.position, 0
        self.engine.apply(key, command, self.time_ms, self.not_before_ms)
        outcome = self.engine.outcome(key)
        return outcome.reason if isinstance(outcome, Rejected) else None

    def buy(self, author: PeerId, lots: int, at: int, kind: int = GTC, expires_ms: int = 0):
        return self.apply(
            author,
            Placement(0, BUY, price=at, quantity=lots, order_type=kind, expires_ms=expires_ms),
        )

    def sell(self, author: PeerId, lots: int, at: int, kind: int = GTC, expires_ms: int = 0):
        return self.apply(
            author,
            Placement(0, SELL, price=at, quantity=lots, order_type=kind, expires_ms=expires_ms),
        )

    def change(self, author: PeerId, seq: int, *, at=0, lots=0, reduce_by=0, expires_ms=0):
        return self.apply(
            author,
            Replacement(
                0,
                target_seq=seq,
                target_index=0,
                price=at,
                quantity=lots,
                reduce_by=reduce_by,
                expires_ms=expires_ms,
            ),
        )

    def left(self, *authors: PeerId) -> list[Funds | None]:
        return [self.engine.available(author, self.time_ms) for author in authors]


def test_open_buy_reserves_cash_and_open_sell_reserves_lots() -> None:
    desk = Desk()
    desk.sell(A, 2, at=30)
    desk.buy(A, 3, at=20)
    assert desk.left(A, B) == [Funds(3, 40), Funds(5, 100)]


def test_unlisted_key_gets_the_default_funds_if_there_are_any() -> None:
    rows = {A: Funds(quantity=1), B: Funds()}
    assert Desk(Market("X", funds=rows)).left(A, C) == [Funds(1, 0), Funds(0, 0)]
    with_default = Desk(Market("X", funds=rows | {None: Funds(cash=7)}))
    assert with_default.left(A, B, C) == [Funds(1, 0), Funds(0, 0), Funds(0, 7)]
    assert Desk(Market("X")).left(A) == [None]


def test_partly_filled_buy_pays_maker_price_and_reserves_the_rest() -> None:
    desk = Desk()
    desk.sell(A, 2, at=10)
    desk.buy(B, 3, at=25)
    assert desk.left(A, B) == [Funds(3, 120), Funds(7, 100 - 20 - 25)]
    desk.sell(C, 1, at=5)
    assert desk.left(B, C) == [Funds(8, 55), Funds(4, 125)]
    desk.engine.rewind(1)
    assert desk.left(A, B, C) == [Funds(3, 100), Funds(5, 100), Funds(5, 100)]


def test_closed_and_expired_orders_reserve_nothing() -> None:
    desk = Desk()
    desk.buy(A, 1, at=10)
    desk.buy(A, 1, at=20, kind=IOC)
    desk.buy(A, 1, at=90, expires_ms=3_000)
    assert desk.left(A) == [Funds(5, 0)]
    desk.apply(A, Cancellation(0, target_seq=0, target_index=0))
    assert desk.left(A) == [Funds(5, 10)]
    desk.time_ms = 3_000
    assert desk.left(A) == [Funds(5, 100)]
    assert desk.buy(A, 1, at=100) is None  # this same command removes the expired order


@pytest.mark.parametrize("kind", [GTC, IOC, FOK, POST_ONLY])
def test_buy_must_be_affordable_at_its_limit_price(
    kind: int,
) -> None:
    desk = Desk()
    desk.sell(A, 1, at=1)
    assert desk.buy(B, 1, at=101, kind=kind) == UNCOVERED
    assert desk.sell(B, 6, at=50, kind=kind) == UNCOVERED
    assert desk.left(B) == [Funds(5, 100)] and desk.engine.totals.trades == 0
    assert desk.buy(B, 1, at=100, kind=kind) != UNCOVERED


def test_market_buy_must_afford_the_cheapest_asks_of_others() -> None:
    desk = Desk()
    desk.sell(A, 2, at=41)
    desk.sell(C, 2, at=30)
    assert desk.buy(B, 3, at=0, kind=IOC) == UNCOVERED  # 30 + 30 + 41
    desk.change(A, 0, at=40)
    assert desk.buy(B, 3, at=0, kind=IOC) is None
    assert desk.left(B) == [Funds(8, 0)]


def test_market_buy_needs_cash_only_for_the_lots_on_offer() -> None:
    desk = Desk()
    desk.sell(A, 1, at=60)
    assert desk.buy(B, 1_000, at=0, kind=IOC) is None
    assert desk.left(B) == [Funds(6, 40)]


def test_funds_check_of_market_buy_ignores_buyers_own_offers() -> None:
    """The self-trade policy cancels the buyer's own offer, so only the expensive one can match."""
    desk = Desk(replace(FUNDED, self_trade="cancel-resting"))
    desk.sell(B, 1, at=1)
    desk.sell(A, 1, at=101)
    assert desk.buy(B, 1, at=0, kind=IOC) == UNCOVERED


def test_replacement_needs_only_the_additional_funds() -> None:
    desk = Desk()
    desk.buy(A, 4, at=20)
    desk.sell(A, 4, at=90)
    before = desk.engine.book().orders
    assert desk.change(A, 0, at=26) == desk.change(A, 0, lots=6) == UNCOVERED
    assert desk.change(A, 1, lots=6) == UNCOVERED
    assert desk.engine.book().orders == before
    assert desk.change(A, 0, at=25) is desk.change(A, 1, at=900, lots=5) is None
    assert desk.left(A) == [Funds(0, 0)]
    assert desk.change(A, 0, at=50, reduce_by=2) is desk.change(A, 0, at=10) is None
    assert desk.left(A) == [Funds(0, 80)]


def test_overdrawn_author_can_reduce_an_order() -> None:
    """An author can be overdrawn temporarily. When a market's funds are revised, the check for
    overdrafts ignores orders that have expired by the seal's time.
    """
    desk = Desk()
    desk.buy(A, 4, at=20)
    desk.engine = MatchingEngine(Market("X", funds=Funds(cash=10)), begin=desk.engine.snapshot())
    assert desk.change(A, 0, reduce_by=1) is None
    assert desk.left(A) == [Funds(0, -50)]
    assert desk.change(A, 0, at=30, lots=2) is None, "it costs the same"
    assert desk.change(A, 0, at=31) == UNCOVERED


@pytest.mark.parametrize(
    ("time_ms", "not_before_ms", "reason"),
    [(999, 0, CLOSED), (1_000, 0, None), (8_999, 0, None), (9_000, 0, CLOSED),
     (999, 1_000, None), (8_999, 9_000, CLOSED)],
)  # fmt: skip
def test_market_is_open_at_opening_time_but_not_at_closing_time(
    time_ms: int, not_before_ms: int, reason: str | None
) -> None:
    desk = Desk(WITH_HOURS)
    desk.buy(A, 1, at=10)
    desk.time_ms, desk.not_before_ms = time_ms, not_before_ms
    assert desk.change(A, 0, at=11) == desk.buy(B, 1, at=10) == reason


def test_cancel_is_accepted_outside_trading_hours() -> None:
    desk = Desk(WITH_HOURS)
    desk.buy(A, 1, at=10)
    desk.time_ms = 999
    assert desk.apply(A, Cancellation(0, target_seq=0, target_index=0)) is None


def test_rejection_reasons_have_a_fixed_precedence() -> None:
    desk, oversized = Desk(WITH_HOURS), OversizedPlacement(0, BUY, 1 << 63, 1, GTC)
    assert desk.buy(A, 1, at=100, expires_ms=1_500) == "expired"
    assert desk.buy(A, 1, at=101, expires_ms=1_500) == UNCOVERED
    assert desk.apply(A, oversized) == "out-of-range"
    desk.time_ms = 9_000
    assert desk.apply(A, oversized) == desk.buy(A, 1, at=101) == desk.change(A, 0, at=1) == CLOSED


def test_resting_orders_expire_no_later_than_the_market_close() -> None:
    desk = Desk(WITH_HOURS)
    for expires_ms in (0, 9_001, 8_000, 8_000):
        desk.buy(A, 1, at=10, kind=POST_ONLY if expires_ms else GTC, expires_ms=expires_ms)
    desk.change(A, 3, expires_ms=20_000)
    expiries = [desk.engine.order((A, seq, 0)).expires for seq in range(4)]
    assert expiries == [time_at(ms) for ms in (9_000, 9_000, 8_000, 9_000)]
    assert [len(desk.engine.expiry_events(ms)) for ms in (8_999, 9_000)] == [1, 4]
    assert desk.engine.next_expiry(9_000) is None


def test_self_trade_requires_funds_but_leaves_them_unchanged() -> None:
    desk = Desk()
    desk.sell(A, 5, at=25)
    assert desk.buy(A, 5, at=25) == UNCOVERED
    assert desk.buy(A, 4, at=25) is None
    assert desk.engine.totals.lots == 4 and desk.left(A) == [Funds(4, 100)]


@pytest.mark.parametrize(
    ("policy", "left"),
    [("cancel-resting", Funds(5, 70)), ("cancel-incoming", Funds(3, 100)),
     ("cancel-both", Funds(5, 100))],
)  # fmt: skip
def test_self_trade_cancellation_frees_the_reserved_funds(policy: str, left: Funds) -> None:
    desk = Desk(replace(FUNDED, self_trade=policy))
    desk.sell(A, 2, at=25)
    desk.buy(A, 1, at=30)
    assert desk.left(A) == [left]


def test_expiries_in_trade_columns_are_capped_at_market_close() -> None:
    desk = Desk(WITH_HOURS)
    desk.sell(A, 2, at=10)
    desk.buy(B, 1, at=10)
    desk.buy(B, 1, at=10, kind=IOC)
    columns = desk.engine.trade_columns(desk.engine.trade_records(0, 3), offset=0)
    assert [*columns.taker_expiries_ms] == [9_000, 0]
    assert [*columns.maker_expiries_ms] == [9_000, 9_000]
