"""Incrementally updated market data equals market data computed from the final history."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import ROUND_UP, Context, Decimal, localcontext
from fractions import Fraction

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from support.repetition import repeated
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.genesis import EPOCH
from gossipbook.market_data import Aggregate, Candle, Candles, Depth, Positions, Windows
from gossipbook.replica.market import CLOCK_STEP_MS
from gossipbook.sim.strategies import Schedule, ScheduleRun, fault_schedules, make_genesis

GENESIS = make_genesis(1)
MARKET = GENESIS.markets[0].symbol
LENGTH = timedelta(milliseconds=200)
SECOND, DAY = timedelta(seconds=1), timedelta(days=1)


def naive_candles(trades: list[gb.Trade]) -> list[Candle]:
    """Compute candles from scratch, as a reference model."""
    windows: dict[int, list[gb.Trade]] = {}
    for trade in trades:
        ms = round(trade.time.timestamp() * 1000)
        windows.setdefault(ms - ms % 200, []).append(trade)
    candles = []
    for begin, found in sorted(windows.items()):
        prices = [float(trade.price) for trade in found]
        volume = float(sum(trade.quantity for trade in found))
        candles.append(Candle(begin, prices[0], max(prices), min(prices), prices[-1], volume))
    return candles


def naive_holdings(trades: list[gb.Trade]) -> dict[gb.PeerId, tuple[Decimal, Decimal]]:
    """Return (quantity, cash) of each author, as a reference model."""
    held: dict[gb.PeerId, list[Decimal]] = {}
    for trade in trades:
        buyer, seller = trade.taker.author, trade.maker.author
        if trade.taker_side == "sell":
            buyer, seller = seller, buyer
        for author, sign in ((buyer, 1), (seller, -1)):
            holding = held.setdefault(author, [Decimal(0), Decimal(0)])
            holding[0] += sign * trade.quantity
            holding[1] -= sign * trade.quantity * trade.price
    return {author: (quantity, cash) for author, (quantity, cash) in held.items()}


def check_followed(peer: gb.sim.SimulatedPeer) -> int:
    """Check the aggregates that result from a peer's updates. Return how many trades were rolled
    back.
    """
    candles, depth, positions = Candles(LENGTH), Depth(), Positions()
    shown: dict[int, Candle] = {}
    ladder: tuple[dict[Decimal, Decimal], dict[Decimal, Decimal]] = {}, {}
    number = 0
    trades, alive = peer.trades(MARKET), peer.depth(MARKET, 10_000)  # also emits due expiries
    for update in peer.updates:
        shown |= {candle.ms: candle for candle in candles.feed(update) or []}
        change = depth.feed(update)
        if change is not None:
            number += 1
            assert change.number == number
            for side, changed in zip(ladder, change[1:], strict=True):
                side |= changed
        positions.feed(update)
    expected = naive_candles(trades)
    assert candles.rows == expected
    assert [shown[ms] for ms in sorted(shown) if shown[ms].volume] == expected
    for side, levels, whole in zip(ladder, alive, depth.snapshot()[1:], strict=True):
        assert {price: left for price, left in side.items() if left} == whole
        assert whole == {level.price: level.quantity for level in levels}
    depth.set_time(EPOCH + timedelta(milliseconds=peer.running.local_ms))
    for whole, levels in zip(depth.snapshot()[1:], alive, strict=True):
        assert whole == {level.price: level.quantity for level in levels}
    holdings = naive_holdings(trades)
    held = {
        author: (position.quantity, position.cash)
        for author, position in positions.items()
        if position.bought or position.sold
    }
    assert held == holdings
    return sum(isinstance(event, gb.Trade) for update in peer.updates for event in update.undone)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("shard", repeated(range(7), in_ci=1))
def test_incremental_aggregates_equal_those_of_the_final_history(shard: int) -> None:
    busted = 0

    @settings(max_examples=40)
    @given(fault_schedules(min_peers=3, markets=1, min_orders=25, min_faults=2), st.integers(0, 99))
    def follow(schedule: Schedule, seed: int) -> None:
        nonlocal busted
        run = ScheduleRun(schedule, GENESIS, 100 * shard + seed)
        run.cluster.watched = True
        for peer in run.cluster.peers:
            peer.replica.watched = True
        run.play()
        # After a small step back of the clock, reads are that much behind the reported expiries.
        run.cluster.run_for(CLOCK_STEP_MS / 1000)
        # A restarted peer reports all events again, and corrupt memory reports false ones.
        steady = [peer for peer in run.cluster.correct_peers if not peer.incarnation]
        busted += sum(check_followed(peer) for peer in steady if not peer.corrupted)

    follow()
    assert busted > 40


# ---------------------------------------------------------------- worked examples

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
START = datetime(2026, 3, 1, tzinfo=UTC)


def trade(seq: int, price: int, *, after_s: float = 0, quantity: int = 1) -> gb.Trade:
    """Return a trade in which Bob buys from Alice."""
    bid, ask = gb.OrderId("TEA", BOB, seq, 0), gb.OrderId("TEA", ALICE, seq, 0)
    amount, time = Decimal(quantity), START + timedelta(seconds=after_s)
    return gb.Trade(bid, bid, ask, Decimal(price), amount, "buy", "TEA", None, time)


def update(*events: gb.Event, undone: tuple[gb.Event, ...] = ()) -> gb.Update:
    return gb.Update("TEA", 0, undone, events)


def test_candle_is_corrected_when_its_trade_is_rolled_back() -> None:
    candles, ms = Candles(SECOND), int(START.timestamp() * 1000)
    first, high = trade(1, 10, after_s=0.1), trade(2, 13, after_s=0.5, quantity=2)
    late = trade(3, 9, after_s=0.05)
    assert candles.feed(update(first, high)) == [(ms, 10, 13, 10, 13, 3)]
    assert candles.feed(update(late, undone=(high,))) == [(ms, 9, 10, 9, 10, 2)]
    assert candles.feed(update(undone=(first, late))) == [(ms, None, None, None, None, 0)]
    assert candles.rows == []
    assert candles.feed(update()) is None


def test_rollback_in_a_large_window_resumes_from_a_saved_summary() -> None:
    read = 0

    class Count:
        def __init__(self) -> None:
            self.trades: list[int] = []

        def add(self, trade: gb.Trade) -> None:
            nonlocal read
            read += 1
            self.trades.append(trade.command_id.seq)

    windows = Windows(timedelta(days=1), Count)
    trades = [trade(seq, 10, after_s=seq) for seq in range(5_000)]
    windows.feed(update(*trades))
    assert read == 5_000
    (changed,) = (windows.feed(update(undone=(trades[4_500],))) or {}).values()
    assert changed.trades == [seq for seq in range(5_000) if seq != 4_500]
    assert read < 6_000


def test_custom_function_can_define_the_time_windows() -> None:
    months = Candles(lambda time: time.replace(day=1, hour=0, minute=0, second=0, microsecond=0))
    months.feed(
        update(trade(1, 10), trade(2, 11, after_s=20 * 86_400), trade(3, 9, after_s=31 * 86_400))
    )
    assert [candle[1:] for candle in months.rows] == [(10, 11, 10, 11, 2), (9, 9, 9, 9, 1)]
    with pytest.raises(gb.UsageError, match="give a positive duration"):
        Candles(timedelta(0))


def test_weeks_align_to_mondays_and_other_windows_to_the_epoch() -> None:
    sunday = datetime(2026, 3, 1, 23, 59, 59, tzinfo=UTC)
    monday = sunday + SECOND
    assert (sunday.weekday(), monday.weekday()) == (6, 0)
    for days in (7, 14):
        candles = Candles(days * DAY)
        candles.feed(update(*[trade(seq, 10, after_s=86_399 + seq) for seq in (0, 1)]))
        begins = [EPOCH + timedelta(milliseconds=candle.ms) for candle in candles.rows]
        assert begins == [monday - days * DAY, monday]
    in_1970 = replace(trade(1, 10), time=EPOCH)
    for length, begin in ((7 * DAY, EPOCH - 3 * DAY), (5 * DAY, EPOCH), (8 * DAY, EPOCH)):
        candles = Candles(length)
        candles.feed(update(in_1970))
        assert EPOCH + timedelta(milliseconds=candles.rows[0].ms) == begin


class Volume:
    """A user-written window summary that ignores the decimal context."""

    def __init__(self) -> None:
        self.quantity = self.money = Decimal(0)

    def add(self, event: gb.Event) -> None:
        assert isinstance(event, gb.Trade)
        self.quantity += event.quantity
        self.money += event.quantity * event.price


@pytest.mark.parametrize("digits", [8, 28])
def test_no_sum_depends_on_the_decimal_context(digits: int) -> None:
    """Sums are exact for an asset with 18 decimal places, at any precision set by the program."""
    tick, lots = Decimal("1E-18"), [1_234_567_890_123_456_789, 7, 10**18 + 1]
    market = gb.Market("TOKEN", tick, tick)
    price = market.ticks_to_price(3_456_123_456_789_012_345)
    with localcontext(Context(prec=digits, rounding=ROUND_UP)):
        cluster = gb.sim.Cluster(gb.Genesis("exact", [market]), peers=1, seed=1, watched=True)
        for side in ("buy", "sell"):
            for count in lots:
                quantity = market.lots_to_quantity(count)
                order = gb.LimitOrder("TOKEN", side, price=price, quantity=quantity)  # type: ignore[arg-type]
                cluster.submit(0, order)
            cluster.run_for(0.1)
            if side == "buy":
                resting = cluster.peers[0].book("TOKEN").bids[0].quantity
        depth, candles, windows = Depth(), Candles(DAY), Windows(DAY, Volume)
        reported = []
        for received in cluster.peers[0].updates:
            reported += [change.bids[price] for change in [depth.feed(received)] if change]
            candles.feed(received)
            windows.feed(received)
        ((_, volume),) = windows.items()
    assert resting == max(reported) and reported[-1] == 0
    assert Fraction(volume.quantity) == Fraction(sum(lots), 10**18)
    assert Fraction(volume.money) == Fraction(sum(lots) * 3_456_123_456_789_012_345, 10**36)
    assert candles.rows[0].volume == float(volume.quantity) == sum(lots) / 10**18


def test_candle_of_a_sweep_opens_at_the_best_price_at_any_precision() -> None:
    best, worse = Decimal("64000.00000002"), Decimal("64000.00000001")
    sale = replace(trade(1, 1), taker_side="sell", price=best)
    second = replace(sale, price=worse, maker=gb.OrderId("TEA", ALICE, 0, 0))
    with localcontext(Context(prec=8)):
        candles = Candles(DAY)
        candles.feed(update(second, sale))
    assert candles.rows[0][1:5] == (float(best), float(best), float(worse), float(worse))


def test_position_has_average_prices_and_profit() -> None:
    positions = Positions()
    changed = positions.feed(update(trade(1, 10, quantity=3), trade(2, 14)))
    assert changed is not None and changed.keys() == {ALICE, BOB}
    bob = positions[BOB]
    assert (bob.quantity, bob.cash, bob.average_buy_price) == (4, -44, 11)
    assert (bob.average_sell_price, bob.profit(Decimal(12))) == (None, 4)
    assert positions[ALICE].average_sell_price == 11
    assert positions[gb.Keypair.from_seed(bytes(32)).peer_id].quantity == 0


def test_custom_aggregate_needs_only_three_methods() -> None:
    class Volume(Aggregate[Decimal]):
        total = Decimal(0)

        def add(self, event: gb.Event) -> None:
            self.total += event.quantity if isinstance(event, gb.Trade) else 0

        def take_back(self, event: gb.Event) -> None:
            self.total -= event.quantity if isinstance(event, gb.Trade) else 0

        def changes(self) -> Decimal:
            return self.total

    volume = Volume()
    assert volume.feed(update(trade(1, 10), trade(2, 10, quantity=5))) == 6
    assert volume.feed(update(undone=(trade(1, 10),))) == 5


# ---------------------------------------------------------------- on a live peer


def orders() -> Iterator[gb.LimitOrder]:
    for price in (10, 12, 11):
        yield gb.LimitOrder("TEA", "sell", price=price, quantity=1)
        yield gb.LimitOrder("TEA", "buy", price=price, quantity=1)


@virtual_time
async def test_subscription_streams_the_changes_of_an_aggregate() -> None:
    genesis = gb.Genesis("tea", [gb.Market("TEA")])
    async with gb.open_peer(genesis, gb.Keypair.generate()) as peer:
        await peer.submit(list(orders()))
        async with peer.subscribe("TEA", aggregate=Candles(timedelta(days=1))) as candles:
            (candle,) = await anext(candles)
            assert candle[1:] == (10, 12, 10, 11, 3)
            await peer.submit(gb.LimitOrder("TEA", "sell", price=9, quantity=2))  # no trade
            await peer.submit(gb.LimitOrder("TEA", "buy", price=9, quantity=2))
            (candle,) = await anext(candles)
            assert candle[1:] == (10, 12, 9, 9, 5)
        with pytest.raises(gb.UsageError, match="pass a market"):
            async with peer.subscribe(aggregate=Depth()):  # type: ignore[call-overload]
                pass


@virtual_time
async def test_depth_drops_an_expired_order_before_the_next_command() -> None:
    genesis = gb.Genesis("tea", [gb.Market("TEA")])
    async with (
        gb.open_peer(genesis, gb.Keypair.generate()) as peer,
        peer.subscribe("TEA", aggregate=Depth()) as changes,
    ):
        started_s = trio.current_time()
        for quantity, lifetime_s in ((1, 10), (2, 20), (4, None)):
            expires = None if lifetime_s is None else timedelta(seconds=lifetime_s)
            order = gb.LimitOrder("TEA", "buy", price=9, quantity=quantity, expires=expires)
            await peer.submit(order)
        quantity = Decimal(0)
        for left, after_s in ((7, 0), (6, 10), (4, 20)):
            while quantity != left:
                (quantity,) = (await anext(changes)).bids.values()
            assert trio.current_time() - started_s == pytest.approx(after_s, abs=0.1)
            assert [level.quantity for level in peer.depth("TEA")[0]] == [left]
        assert len(peer._replicated_book("TEA").orders) == 3, "no command has come since"
        await peer.submit(gb.LimitOrder("TEA", "sell", price=9, quantity=5))
        assert [trade.quantity for trade in peer.trades("TEA")] == [4]
        (order,) = peer.book("TEA").orders
        assert (order.side, order.quantity) == ("sell", 1)
        assert (await anext(changes)).bids == {9: 0}
