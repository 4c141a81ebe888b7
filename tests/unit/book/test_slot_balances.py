"""Each slot behaves as a fixed market with its own hours and funds."""

from datetime import timedelta

import pytest
from support.family_streams import START_MS, FixedMarkets, apply_with_rollbacks, labelled_stream

from gossipbook.book import slot_balances
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import BUY, SELL, Placement, Replacement
from gossipbook.book.slot_totals import decode_slots, encode_slots, with_key_replaced
from gossipbook.book.snapshot import decode_market
from gossipbook.errors import EncodingError
from gossipbook.genesis import Funds, Market
from gossipbook.randomness import SeededRandom

ANN, BOB = b"A" * 32, b"B" * 32
EVERY_MS = 120_000
CPU = Market("CPU/*", every=timedelta(milliseconds=EVERY_MS), ahead=2, funds=Funds(12, 45))
"""It keeps the accounts of four slots."""


def slot(number):
    """Return the suffix of a slot. Number 0 is the first to close after the start."""
    return CPU._family.slot_symbol(START_MS, number).removeprefix("CPU/").encode()


def close_ms(number):
    return START_MS + (number + 1) * EVERY_MS


def near(time_ms):
    """Return the two open slots, and more rarely a closed and an unopened one."""
    first = (time_ms - START_MS) // EVERY_MS
    return [slot(first + later) for later in (-1, 0, 0, 0, 1, 1, 1, 2)]


def order(side, number, **changes):
    return Placement(0, side, 3, 1, GTC, close_ms(number), label=slot(number))._replace(**changes)


def trade_in(engine, number, time_ms):
    seq = engine.totals.commands
    engine.apply((ANN, seq, 0), order(SELL, number), time_ms)
    engine.apply((BOB, seq, 0), order(BUY, number), time_ms)


def outcome_of(engine, command, time_ms):
    engine.apply((ANN, engine.totals.commands, 0), command, time_ms)
    return getattr(engine.events(engine.position - 1)[0], "reason", None)


def with_four_kept_slots():
    engine = MatchingEngine(CPU)
    for number in range(4):
        trade_in(engine, number, close_ms(number) - 1)
    return engine


def test_scrub_of_intact_slots_hashes_nothing(monkeypatch):
    engine = with_four_kept_slots()
    root = engine.digest().root
    monkeypatch.delattr(slot_balances, "account_digest")
    monkeypatch.delattr(slot_balances, "hash_bytes")
    for _ in range(3):
        engine.scrub(1)
        assert engine.digest().root == root


@pytest.mark.parametrize("number", range(4))
def test_one_pass_of_scrubs_exposes_a_corrupt_account_in_any_slot(number):
    engine = with_four_kept_slots()
    root = engine.digest().root
    engine._slots._traded[slot(number)][BOB] = (2, 0, 3, 0)
    for _ in range(2):  # each covers four of the eight accounts
        engine.scrub(1)
    assert engine.digest().root != root


@pytest.mark.parametrize("seed", range(3))
def test_slots_equal_fixed_markets_through_rollbacks_and_checkpoints(seed):
    stream = labelled_stream(seed, 400, near, step_ms=3_000, family=CPU._family)
    engine, fixed, random = MatchingEngine(CPU), FixedMarkets(CPU), SeededRandom(seed)
    trades, authors = [], sorted({key[0] for key, _, _ in stream})
    for start in range(0, len(stream), 80):
        part, decoded = stream[start : start + 80], MatchingEngine(CPU, begin=engine.snapshot())
        apply_with_rollbacks(engine, part, random)
        for command in part:
            fixed.apply(*command), decoded.apply(*command)
        assert engine.digest() == decoded.digest() and engine.snapshot() == decoded.snapshot()
        now_ms = part[-1][2] + 5_000
        for suffix in filter(engine.keeps_accounts_of, fixed):
            funds_of = engine.funds_snapshot(now_ms, suffix)
            for author in authors:
                wanted = fixed[suffix].available(author, now_ms)
                assert engine.available(author, now_ms, suffix) == funds_of(author) == wanted
                traded = fixed[suffix].totals_of(author, final=False)
                assert engine.totals_in(suffix, author) == traded
        trades += engine.trades()
        _, engine = engine.rotate()
    for model in fixed.values():
        assert [trade for trade in trades if trade.market == model.market.symbol] == model.trades()
    outcomes = [record.outcome for model in fixed.values() for record in model.commands()]
    reasons = {getattr(outcome, "reason", None) for outcome in outcomes}
    assert {"insufficient-funds", "market-closed"} <= reasons and len(trades) > 20


@pytest.mark.parametrize(
    ("command", "time_ms", "reason"),
    [
        (order(BUY, 0), close_ms(0) - 1, None),
        (order(BUY, 0, order_type=IOC, expires_ms=0), close_ms(0), "market-closed"),
        (order(BUY, 2), close_ms(0), None),
        (order(BUY, 2), close_ms(0) - 1, "market-closed"),
        (order(BUY, 0, expires_ms=0), START_MS, "market-closed"),
        (order(BUY, 0, expires_ms=close_ms(0) + 1), START_MS, "market-closed"),
        (Replacement(0, 0, 0, 0, 0, 0, close_ms(0) + 1, label=slot(0)), START_MS, "market-closed"),
        (order(BUY, 0, label=b"x"), START_MS, "market-closed"),
    ],
)
def test_slot_takes_only_orders_within_its_hours_that_end_with_it(command, time_ms, reason):
    assert outcome_of(MatchingEngine(CPU), command, time_ms) == reason


def test_snapshot_has_only_the_newest_slots_and_older_ones_take_no_order():
    engine = MatchingEngine(CPU)
    for number in range(9):
        trade_in(engine, number, close_ms(number) - 1)
    slots = decode_market(engine.snapshot()).slots
    assert slots == {slot(n): {ANN: (0, 1, 0, 3), BOB: (1, 0, 3, 0)} for n in range(5, 9)}
    for either in (engine.successor(), engine):
        assert either.initial_size == (0 if either is engine else 8)
        assert outcome_of(either, order(BUY, 4), close_ms(4) - 1) == "market-closed"
        assert outcome_of(either, order(BUY, 5), close_ms(5) - 1) is None
    engine.rewind(16)
    assert engine.keeps_accounts_of(slot(4)) and engine.totals_in(slot(4), ANN) == (0, 1, 0, 3)


def test_order_that_is_sealed_after_the_close_of_its_slot_is_rejected():
    engine = MatchingEngine(CPU)
    engine.apply((ANN, 0, 0), order(BUY, 0, order_type=IOC, expires_ms=0), START_MS, close_ms(0))
    assert engine.events(0)[0].reason == "market-closed"


def test_successor_hashes_the_trades_since_the_last_digest():
    trade_in(engine := MatchingEngine(CPU), 0, START_MS)
    engine.digest()
    trade_in(engine, 0, START_MS)
    snapshot, successor = engine.rotate()
    assert successor.digest() == MatchingEngine(CPU, begin=snapshot).digest()


def test_trades_from_a_fast_clock_close_no_open_slot():
    market = Market("CPU/*", every=timedelta(seconds=1), funds=Funds(1, 9))
    engine, family = MatchingEngine(market), market._family

    def self_trade(time_ms):
        label = family.slot_symbol(time_ms).removeprefix("CPU/").encode()
        for side in (BUY, SELL):
            command = Placement(0, side, 1, 1, GTC, family.hours_ms(label).stop, label=label)
            assert outcome_of(engine, command, time_ms) is None

    for ahead_s in range(1, 61):
        self_trade(START_MS + 1_000 * ahead_s)
    self_trade(START_MS)


def test_slots_without_funds_leave_nothing_in_a_snapshot():
    engine = MatchingEngine(Market("CPU/*", every=CPU.every))
    for number in range(9):
        trade_in(engine, number, close_ms(number) - 1)
    assert engine.totals.trades == 9 and len(engine.snapshot()) < 100
    assert not engine.keeps_accounts_of(slot(8))


def test_scrub_exposes_a_corrupt_account():
    trade_in(engine := MatchingEngine(CPU), 0, START_MS)
    root = engine.digest().root
    engine._slots._traded[slot(0)][ANN] = (0, 1, 0, 4)
    engine.scrub(1)
    assert engine.digest().root != root


def test_replacing_key_takes_over_the_totals_of_each_slot():
    slots = {
        b"1": {ANN: (1, 2, 3, 4)},
        b"2": {ANN: (1, 0, 5, 0), BOB: (0, 1, 0, 5)},
        b"3": {BOB: (1, 1, 1, 1)},
    }
    wanted = {b"1": {BOB: (1, 2, 3, 4)}, b"2": {BOB: (1, 1, 5, 5)}, b"3": {BOB: (1, 1, 1, 1)}}
    assert with_key_replaced(slots, old=ANN, new=BOB) == wanted
    assert decode_slots(encode_slots(slots)) == slots


@pytest.mark.parametrize(
    "items",
    [
        b"",
        [b"1"],
        [[b"1", b""]],
        [[b"1", bytes(127)]],
        [[b"1", ANN + bytes(96)]],
        [[b"1", ANN + b"\x80" * 96]],
        [[b"1", b"\1" * 256]],
        [[b"1", BOB + b"\1" * 96 + ANN + b"\1" * 96]],
        [[b"2", b"\1" * 128], [b"1", b"\1" * 128]],
    ],
)
def test_malformed_totals_are_refused(items):
    with pytest.raises(EncodingError):
        decode_slots(items)
