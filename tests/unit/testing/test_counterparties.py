"""Counterparties trade with programs at the programs' prices, and race their commands."""

from dataclasses import replace
from datetime import timedelta
from decimal import Decimal

import pytest
import trio
from support.repetition import soak_except
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.strategies import run_schedule
from gossipbook.testing import (
    Begin,
    CancelNth,
    Crash,
    End,
    Partition,
    RaceProgram,
    RunFor,
    Submit,
    SubmitAtCounterparty,
    TradeWithProgram,
    peer_key,
)

COIN = gb.Market("COIN", tick_size="0.01", lot_size="0.001")
COIN_ASK = gb.LimitOrder("COIN", "sell", price="64000.10", quantity="0.010")


def schedule_of(*steps):
    return testing.Schedule(3, gb.Link(), (0.001, 0.001), (0, 0), steps, witnesses=1)


def run(program, *steps, genesis=GENESIS, **options):
    """Run a program at peer 0. Return the converged peers."""
    peers = []
    testing.run_programs(
        schedule_of(*steps), genesis, {0: program}, check=peers.extend, grace=1, **options
    )
    return peers


def placing(*orders, after_s=0):
    async def program(peer):
        await trio.sleep(after_s)
        await peer.submit(orders)

    return program


def subscribed(order):
    """Return a program whose peer matches each entry at once."""

    async def program(peer):
        await peer.submit(order)
        async with peer.subscribe(order.market) as updates:
            async for _ in updates:
                pass

    return program


def fills(peer, market="ONE"):
    return [(fill.side, fill.price, fill.quantity) for fill in peer.fills(market)]


@pytest.mark.parametrize(("percent", "quantity"), [(100, "0.010"), (25, "0.003")])
def test_trade_waits_for_a_quote_and_takes_it_in_the_markets_units(percent, quantity):
    genesis = GENESIS.changed(markets=[gb.Market("ONE"), COIN])
    peers = run(placing(COIN_ASK, after_s=0.5), TradeWithProgram(percent=percent), genesis=genesis)
    assert fills(peers[0], "COIN") == [("sell", Decimal("64000.10"), Decimal(quantity))]


@pytest.mark.parametrize(
    ("nth", "expected"),
    [
        (0, [("buy", 9, 1)]),
        (1, [("sell", 11, 1)]),
        (2, [("buy", 9, 1), ("buy", 8, 1)]),
        (3, [("buy", 9, 1)]),
    ],
)
def test_trade_selects_best_prices_first_and_sweeps_to_a_deeper_order(nth, expected):
    ladder = placing(limit("buy", 8), limit("buy", 9), limit("sell", 11))
    assert fills(run(ladder, TradeWithProgram(nth=nth))[0]) == expected


def test_all_pending_trades_are_played_after_the_program_has_returned():
    asks = [limit("sell", price) for price in (11, 12, 13, 14)]
    peers = run(placing(*asks), *[TradeWithProgram(optional=True)] * 8)
    assert len(fills(peers[0])) == 4


def test_trade_passes_other_orders_and_cancels_the_counterpartys_own():
    others = Submit(1, (limit("sell", 5, 2),)), Submit(2, (limit("sell", 6, 3),)), RunFor(300)
    peers = run(placing(limit("sell", 7)), *others, TradeWithProgram())
    assert fills(peers[1]) == [("buy", 6, 3), ("buy", 7, 1)]


def test_trade_ignores_an_expired_quote():
    fleeting = gb.LimitOrder("ONE", "buy", price=9, quantity=1, expires=timedelta(seconds=0.2))
    peers = run(placing(fleeting, limit("sell", 11)), RunFor(400), TradeWithProgram())
    assert fills(peers[0]) == [("sell", 11, 1)]


def test_trade_ignores_a_market_that_has_closed():
    halt = Begin(testing.MarketListing(gb.Market("ONE", closes=gb.HALTED)))
    quotes = placing(limit(), limit(market="TWO"))
    peers = run(quotes, RunFor(200), halt, RunFor(1000), TradeWithProgram())
    assert fills(peers[0], "TWO") == [("buy", 100, 1)]


@pytest.mark.parametrize(("side", "quantity"), [("sell", 3), ("buy", 2)])
def test_trade_uses_a_counterparty_with_funds_and_stays_within_them(side, quantity):
    funds = {peer_key(0): gb.Funds(9, 900), peer_key(2): gb.Funds(quantity=2, cash=350)}
    genesis = GENESIS.changed(markets=[gb.Market("ONE", funds=funds)])
    peers = run(placing(limit(side, 100, 9)), TradeWithProgram(), genesis=genesis)
    assert fills(peers[0]) == [(side, 100, quantity)]


def test_consecutive_trades_take_different_quotes():
    quotes = placing(limit("sell", 7), limit("sell", 8))
    peers = run(quotes, RunFor(200), Begin(Crash(2)), *[TradeWithProgram()] * 2, RunFor(300))
    assert fills(peers[0]) == [("sell", 7, 1), ("sell", 8, 1)]


def test_trade_provides_one_resting_order_for_a_program_that_only_takes():
    async def taker(peer):
        while True:
            await peer.submit(gb.LimitOrder("ONE", "buy", price=7, quantity=2, time_in_force="ioc"))
            await trio.sleep(0.2)

    assert fills(run(taker, TradeWithProgram())[0]) == [("buy", 7, 2)]


def test_trade_provides_for_a_market_order_at_the_latest_price():
    async def taker(peer):
        while True:
            await peer.submit(gb.MarketOrder("ONE", "sell", quantity=2))
            await trio.sleep(0.2)

    peers = run(taker, Submit(1, (limit("buy", 7),)), TradeWithProgram())
    assert fills(peers[0]) == [("sell", 7, 1), ("sell", 7, 2)]


@pytest.mark.parametrize(
    "amend", [gb.CancelOrder, lambda order_id: gb.ReplaceOrder(order_id, price=999)]
)
def test_race_fills_orders_that_the_program_saw_cancelled_or_replaced(amend):
    seen = []

    async def maker(peer):
        for price in (7, 8, 9):
            receipt = await peer.submit(limit("sell", price))
            await trio.sleep(0.2)
            await peer.submit(amend(receipt.order_id))
            seen.append(peer.order(receipt.order_id).filled)

    peers = run(maker, RaceProgram(times=2))
    assert seen == [0, 0, 0] and fills(peers[0]) == [("sell", 7, 1), ("sell", 8, 1)]


def test_race_fills_an_immediate_order_that_seemed_to_miss_after_a_restart():
    seen = []

    async def taker(peer):
        await trio.sleep(0.5)
        await peer.wait_until_caught_up()
        order = gb.LimitOrder("ONE", "buy", price=7, quantity=2, time_in_force="ioc")
        seen.append(peer.order((await peer.submit(order)).order_id).filled)

    peers = run(taker, Begin(Crash(0)), End(0), RaceProgram(), RunFor(2000))
    assert seen == [0] and fills(peers[0]) == [("buy", 7, 2)]


@pytest.mark.parametrize(("side", "price"), [("sell", "64000.09"), ("buy", "64000.11")])
@pytest.mark.parametrize(
    ("percent", "kept", "taken"), [(25, "0.007", "0.003"), (100, "0", "0.010")]
)
def test_rival_takes_its_share_at_a_price_one_tick_better(side, price, percent, kept, taken):
    order = gb.LimitOrder("COIN", side, price="64000.10", quantity="0.010")
    step = TradeWithProgram(rival_percent=percent)
    peers = run(placing(order), step, genesis=GENESIS.changed(markets=[COIN]))
    assert abs(peers[0].position("COIN").quantity) == Decimal(kept)
    assert fills(peers[2], "COIN") == [(side, Decimal(price), Decimal(taken))]


@pytest.mark.long
@pytest.mark.parametrize("side", ["sell", "buy"])
@pytest.mark.parametrize("witnesses", soak_except([0, 1, 4], 0, 4))
def test_rival_takes_away_a_fill_that_the_program_has_seen(side, witnesses):
    def loses_its_fill(seed):
        peers, steps = [], (TradeWithProgram(rival_percent=100), RunFor(300))
        timeline = testing.run_programs(
            testing.Schedule(4, steps=steps, witnesses=witnesses),
            GENESIS,
            {0: subscribed(limit(side))},
            check=peers.extend,
            seed=seed,
            grace=0,
        )
        assert "peer 2: gets ahead of an order of a program" in timeline
        return "peer 0: ROLLBACK (late-order)" in timeline and not fills(peers[0])

    assert any(map(loses_its_fill, range(10)))


@pytest.mark.long
@pytest.mark.parametrize(("rival_percent", "sold"), [(50, 2), (0, 4)])
def test_only_a_trade_without_a_rival_makes_up_for_a_lost_fill(rival_percent, sold):
    """The program is cut off with the taker, so it sees the fill before the rival."""
    again = TradeWithProgram(rival_percent=rival_percent, optional=True)
    loss = Begin(Partition((0, 1))), TradeWithProgram(rival_percent=50), RunFor(300), End(0)
    peers, steps = [], (RunFor(300), *loss, RunFor(3_000), again, RunFor(500))
    timeline = testing.run_programs(
        testing.Schedule(3, steps=steps),
        GENESIS,
        {0: subscribed(limit("sell", 100, 4))},
        check=peers.extend,
        grace=0,
    )
    assert "ROLLBACK" in timeline and peers[0].position("ONE").quantity == -sold


@pytest.mark.long
def test_contested_trade_waits_until_a_tentative_fill_is_final():
    trades = TradeWithProgram(percent=25), RunFor(300), TradeWithProgram(rival_percent=50)
    steps = RunFor(300), Begin(Crash(3)), Begin(Crash(2)), *trades, RunFor(500), End(0), End(1)
    schedule = testing.Schedule(5, steps=steps, witnesses=4)
    timeline = testing.run_programs(schedule, GENESIS, {0: subscribed(limit("sell", 100, 4))})
    assert timeline.index("final fill") < timeline.index("gets ahead")


def test_contested_trade_waits_for_its_busy_rival():
    busy = SubmitAtCounterparty(1, (limit(market="TWO"),))
    peers = run(placing(limit("sell")), RunFor(200), busy, TradeWithProgram(rival_percent=100))
    assert fills(peers[0]) == [] and fills(peers[2]) == [("sell", 99, 1)]


@pytest.mark.parametrize(("side", "price", "taken"), [("sell", 99, 2), ("buy", 101, 1)])
def test_rival_stays_within_its_funds(side, price, taken):
    rich = gb.Funds(quantity=9, cash=900)
    funds = {peer_key(0): rich, peer_key(1): rich, peer_key(2): gb.Funds(quantity=2, cash=200)}
    genesis = GENESIS.changed(markets=[gb.Market("ONE", funds=funds)])
    peers = run(placing(limit(side, 100, 5)), TradeWithProgram(rival_percent=100), genesis=genesis)
    assert fills(peers[2]) == [(side, price, taken)] and fills(peers[0]) == [(side, 100, 5 - taken)]


RICH = gb.Funds(quantity=9, cash=900)
OBSTACLES_TO_A_RIVAL = {
    "lowest price": ([limit("sell", 1)], {}, ()),
    "highest price": ([limit("buy", 2**63 - 1)], {}, ()),
    "spread of one tick": ([limit("buy", 7), limit("sell", 8)], {}, ()),
    "no funds": ([limit()], {"funds": {peer_key(0): RICH, peer_key(1): RICH}}, ()),
    "too many orders": ([limit()], {"max_open_orders": 1}, (Submit(2, (limit("buy", 1),)),)),
    "single counterparty": ([limit()], {}, (Begin(Crash(2)), RunFor(200))),
}


@pytest.mark.parametrize("obstacle", OBSTACLES_TO_A_RIVAL)
def test_program_gets_the_whole_trade_if_no_rival_is_possible(obstacle):
    orders, terms, before = OBSTACLES_TO_A_RIVAL[obstacle]
    genesis = GENESIS.changed(markets=[gb.Market("ONE", **terms)])
    steps = *before, TradeWithProgram(rival_percent=100, optional=True), RunFor(300)
    peers = run(placing(*orders), *steps, genesis=genesis)
    assert fills(peers[0]) == [(orders[0].side, orders[0].price, 1)] and fills(peers[2]) == []


def test_partitioned_counterparty_trades_on_its_stale_book():
    async def maker(peer):
        receipt = await peer.submit(limit("sell", 7))
        await trio.sleep(0.3)
        await peer.submit(gb.CancelOrder(receipt.order_id))

    peers = run(maker, RunFor(200), Begin(Partition((1,))), RunFor(300), TradeWithProgram())
    assert peers[1].entry_count == 3 and fills(peers[0]) == []


def test_race_leaves_an_invalid_command_to_fail_as_usual():
    async def program(peer):
        for invalid in ("text", gb.MarketOrder("NONE", "buy", quantity=1), [limit(), None]):
            with pytest.raises(gb.UsageError):
                await peer.submit(invalid)

    assert run(program, RaceProgram(optional=True), allow_idle=True)[0].entry_count == 0


def test_submit_moves_to_the_next_counterparty_or_waits_for_one():
    order = SubmitAtCounterparty(0, (limit(),))
    steps = Begin(Crash(1)), order, RunFor(200), Begin(Crash(2)), order, End(0), RunFor(3000)
    peers = run(lambda _: trio.sleep(0), *steps)
    assert [len(peer.orders()) for peer in peers] == [0, 1, 1]


def test_pending_steps_end_before_the_programs_clean_up():
    async def maker(peer):
        receipt = await peer.submit(limit())
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await peer.submit([gb.CancelOrder(receipt.order_id), limit("sell")])
                await trio.sleep(0.5)

    pending = TradeWithProgram(optional=True), RaceProgram(optional=True)
    peers = run(maker, TradeWithProgram(), RunFor(500), *pending)
    assert fills(peers[0]) == [("buy", 100, 1)]


def test_cleanup_after_a_crash_starts_no_race():
    async def maker(peer):
        if not peer.entry_count:
            receipt = await peer.submit(limit())
            try:
                await trio.sleep_forever()
            finally:
                await peer.submit(gb.CancelOrder(receipt.order_id))

    assert fills(run(maker, RaceProgram(optional=True), RunFor(300), Begin(Crash(0)))[0]) == []


def test_simulator_plays_submits_at_counterparties_and_has_no_program_to_trade_with():
    orders = SubmitAtCounterparty(4, (limit(), limit(price=7))), RunFor(100)
    trades = TradeWithProgram(optional=True), RaceProgram(optional=True)
    steps = *orders, *trades, SubmitAtCounterparty(4, (CancelNth(0),))
    cluster = run_schedule(schedule_of(*steps, RunFor(100)), GENESIS)
    assert [order.price for order in cluster.peers[1].orders()] == [7]


@pytest.mark.parametrize(
    ("step", "options"),
    [
        (TradeWithProgram, {"percent": 0}),
        (TradeWithProgram, {"percent": 0.5}),
        (TradeWithProgram, {"nth": "buy"}),
        (TradeWithProgram, {"rival_percent": 101}),
        (TradeWithProgram, {"rival_percent": True}),
        (RaceProgram, {"times": 0}),
        (RaceProgram, {"counterparty": -1}),
    ],
)
def test_invalid_step_is_rejected(step, options):
    ((name, value),) = options.items()
    with pytest.raises(gb.UsageError, match=f"{name}={value!r}; give a whole number"):
        step(**options)


def test_pending_trade_searches_an_unchanged_book_once(monkeypatch):
    searched = []
    search = "gossipbook.testing.counterparties.resting_orders"
    monkeypatch.setattr(search, lambda peer, _: searched.append(peer) or [])
    testing.run_programs(schedule_of(TradeWithProgram(optional=True), RunFor(2_000)), GENESIS, {})
    assert len(searched) == len(set(searched)) == 3


@pytest.mark.long
@pytest.mark.parametrize(("new_orders", "bought"), [(False, 0), (True, 1)])
def test_race_trades_its_share_of_a_new_resting_order_only_if_asked(new_orders, bought):
    bid = gb.LimitOrder("ONE", "buy", price=100, quantity=4)
    race = RaceProgram(percent=25, new_orders=new_orders, optional=True)
    peers = run(placing(bid, after_s=0.1), race)
    assert peers[0].position("ONE").bought == bought


@pytest.mark.long
@pytest.mark.parametrize(("reaction_ms", "expected"), [(0, []), (5_000, [1])])
def test_reaction_time_lets_a_program_see_a_late_trade(reaction_ms, expected):
    seen = []

    async def bookkeeper(peer):
        await trio.sleep(0.75)
        await peer.submit(gb.LimitOrder("ONE", "buy", price=100, quantity=1))
        await trio.sleep(0.8)
        seen.append(peer.position("ONE", final=True).bought)

    schedule = replace(schedule_of(TradeWithProgram()), reaction_ms=reaction_ms)
    testing.run_programs(schedule, GENESIS, {0: bookkeeper}, grace=1)
    assert seen == expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("grace", "reaction_ms", "is_named"), [(1, 0, True), (1, 5_000, False), (5, 0, False)]
)
def test_check_that_fails_just_after_a_trade_names_the_reaction_time(grace, reaction_ms, is_named):
    async def bidder(peer):
        await trio.sleep(0.75)
        await peer.submit(gb.LimitOrder("ONE", "buy", price=100, quantity=1))
        await trio.sleep_forever()

    schedule = replace(schedule_of(TradeWithProgram()), reaction_ms=reaction_ms)
    with pytest.raises(AssertionError) as caught:
        testing.run_programs(schedule, GENESIS, {0: bidder}, grace=grace, check=lambda _: False)
    assert any("see every fill" in note for note in caught.value.__notes__) == is_named
