"""Streaming replay gives the same results as an engine that keeps the whole history."""

from collections.abc import Iterable
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.family_streams import labelled_stream
from support.repetition import distinct, example_counts

from gossipbook.book.events import Trade
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import SELL, Cancellation, Instruction, Placement, Replacement
from gossipbook.book.repeats import with_call_ids
from gossipbook.book.streaming import StreamingMarket
from gossipbook.genesis import SELF_TRADE_POLICIES, Funds, Market
from gossipbook.identity import PeerId

AUTHORS = [PeerId(bytes([number]) * 32) for number in range(3)]


class ClosedOrders:
    """Stores closed orders in a dict, and counts the successful lookups."""

    def __init__(self) -> None:
        self.ended: dict[Key, int] = {}
        self.found = 0

    def put(self, ended: Iterable[tuple[Key, int]]) -> None:
        self.ended.update(ended)

    def get(self, key: Key) -> int | None:
        known = self.ended.get(key)
        self.found += known is not None
        return known


SIDE, LOTS, EARLIER = st.integers(0, 1), st.integers(1, 9), st.integers(0, 39)
PRICE, NEW_PRICE = st.integers(97, 103), st.integers(98, 102)
NONE, END = st.just(0), st.integers(1, 60)
NO_LABEL, REF = st.just(b""), st.sampled_from([b"", b" job-17"])
INSTRUCTIONS = st.one_of(
    st.builds(Placement, NONE, SIDE, PRICE, LOTS, st.integers(0, 3), NONE, NONE, REF),
    st.builds(Placement, NONE, SIDE, PRICE, LOTS, NONE, NONE, NONE, REF),
    st.builds(Placement, NONE, SIDE, PRICE, LOTS, NONE, END, NONE, REF),
    st.builds(Placement, NONE, SIDE, NONE, LOTS, st.just(IOC), NONE, NONE, REF),
    st.builds(Cancellation, NONE, EARLIER, NONE, NO_LABEL),
    st.builds(Replacement, NONE, EARLIER, NONE, NEW_PRICE, LOTS, NONE, NONE, NONE, NO_LABEL),
    st.builds(Replacement, NONE, EARLIER, NONE, NONE, NONE, LOTS, NONE, NONE, NO_LABEL),
    st.builds(Replacement, NONE, EARLIER, NONE, NONE, NONE, NONE, END, NONE, NO_LABEL),
)
STEPS = st.tuples(st.sampled_from(AUTHORS), INSTRUCTIONS)
FLOWS = st.integers(0, 60).flatmap(lambda size: st.lists(STEPS, min_size=size, max_size=size))


@pytest.mark.long
@pytest.mark.parametrize("policy", distinct(SELF_TRADE_POLICIES, in_ci=1))
@example_counts(in_ci=15, in_soaks=60)
@given(flow=FLOWS, batch_size=st.integers(1, 12))
def test_streaming_market_matches_engine_trades_totals_and_root(
    policy: str, flow: list[tuple[PeerId, Instruction]], batch_size: int
) -> None:
    market = Market("ONE", self_trade=policy)  # type: ignore[arg-type]
    engine, trades = MatchingEngine(market), list[Trade]()
    streaming = StreamingMarket(market, ClosedOrders(), trades.extend, batch_size=batch_size)
    for seq, (author, instruction) in enumerate(flow):
        engine.apply((author, seq, 0), instruction, seq)
        streaming.apply((author, seq, 0), instruction, seq)
    assert streaming.totals == engine.totals
    assert streaming.finish().root == engine.digest().root
    assert trades == engine.trades()


@pytest.mark.parametrize("has_slots", [False, True], ids=["items", "slots"])
def test_streaming_family_keeps_labels_and_slot_accounts_across_batches(has_slots: bool) -> None:
    slots = {"every": timedelta(seconds=1), "ahead": 2, "funds": Funds(60, 6_000)}
    market = Market("F/*", family=True, **(slots if has_slots else {}))
    family = market._family if has_slots else None

    def suffixes_at(time_ms: int) -> list[bytes]:
        if family is None:
            return [b"a", b"b"]
        return [family.suffix_of(family.slot_symbol(time_ms, later)) for later in (0, 1)]

    engine, trades = MatchingEngine(market), list[Trade]()
    streaming = StreamingMarket(market, ClosedOrders(), trades.extend, batch_size=7)
    for command in labelled_stream(1, 300, suffixes_at, step_ms=20, family=family):
        engine.apply(*command)
        streaming.apply(*command)
    assert streaming.finish().root == engine.digest().root
    assert trades == engine.trades() and any(trade.maker_ref for trade in trades)
    assert streaming.book().orders == engine.book().orders


def test_closed_order_state_is_kept_across_batches() -> None:
    closed, a = ClosedOrders(), AUTHORS[0]
    streaming = StreamingMarket(Market("ONE"), closed, batch_size=2)
    streaming.apply((a, 0, 0), Placement(0, SELL, price=100, quantity=5, order_type=GTC), 0)
    streaming.apply((a, 1, 0), Cancellation(0, target_seq=0, target_index=0), 1)
    streaming.apply((a, 2, 0), Placement(0, SELL, price=100, quantity=5, order_type=GTC), 2)
    streaming.apply(
        (a, 3, 0), Cancellation(0, target_seq=0, target_index=0), 3
    )  # too late: rejected
    assert streaming.totals.rejections == 1 and closed.found == 1


@pytest.mark.parametrize("batch_size", [1, 2, 3])
def test_calls_and_originals_are_kept_across_batches(batch_size: int) -> None:
    a, further = AUTHORS[0], 2**62
    order = Placement(0, SELL, price=100, quantity=5, order_type=GTC)
    reductions = [Replacement(0, seq, 0, 0, 0, reduce_by=1) for seq in (further, 0)]
    calls = [(0, 7, order), (1, 7, order), (further, 7, order)]
    calls += [(2, 8, reductions[0]), (further + 1, 8, reductions[1])]
    engine = MatchingEngine(Market("ONE"))
    streaming = StreamingMarket(Market("ONE"), ClosedOrders(), batch_size=batch_size)
    for seq, client_id, command in calls:
        for market in (engine, streaming):
            market.apply((a, seq, 0), *with_call_ids(a, [command], [client_id]), 0)
    assert streaming.totals.rejections == 2
    assert streaming.finish().root == engine.digest().root
