"""``schedules`` draws the selected fault kinds, stays within the fault model, and finds bugs."""

from collections import Counter
from contextlib import suppress
from functools import partial
from math import inf

import pytest
import trio
from hypothesis import HealthCheck, Phase, find, given, settings
from support.geneses import with_witness_terms
from support.planted_bugs import find_bug, rate
from support.repetition import soak_except
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.schedule import Downtime, FaultState
from gossipbook.sim.strategies import run_schedule
from gossipbook.testing import Begin, CancelNth, End, ReplaceNth, RunFor

SEARCH = settings(max_examples=100, suppress_health_check=list(HealthCheck))
FINEST = "1e-18"


def drawn(count, genesis=GENESIS, **options):
    schedules = []

    @settings(SEARCH, max_examples=count)
    @given(schedule=testing.schedules(genesis, **options))
    def collect(schedule):
        schedules.append(schedule)

    collect()
    return schedules


def wipes(fault):
    return isinstance(fault, testing.KeyLoss) or getattr(fault, "store", "kept") != "kept"


@pytest.mark.parametrize(
    ("kind", "types"),
    [
        ("partition", {"Partition"}),
        ("loss", {"LinkQuality"}),
        ("crash", {"Crash"}),
        ("restart", {"Leave"}),
        ("lost_store", {"Crash"}),
        ("disk_full", {"DiskFull"}),
        ("clock", {"ClockOffset"}),
        ("absence", {"Absence"}),
        ("membership", {"Admission", "KeyLoss"}),
        ("listing", {"MarketListing"}),
        ("nat", {"Undialable"}),
        ("bandwidth", {"LinkQuality"}),
        ("latency", {"LinkQuality"}),
    ],
)
@pytest.mark.long
def test_only_the_selected_fault_kind_is_drawn(kind, types):
    schedules = drawn(15, witnesses=4, faults=[kind], orders=False)
    faults = [fault for schedule in schedules for fault in schedule.faults]
    assert {type(fault).__name__ for fault in faults} == types
    assert any(map(wipes, faults)) == (kind in ("lost_store", "membership"))
    assert not any(schedule.order_count for schedule in schedules)


@pytest.mark.long
@pytest.mark.parametrize(
    ("witnesses", "quorum", "tolerated"),
    [(1, "two-thirds", 0), (3, "two-thirds", 0), (4, "two-thirds", 1), (5, "majority", 2)],
)
def test_no_more_witnesses_lose_their_stores_than_consensus_tolerates(witnesses, quorum, tolerated):
    genesis, kinds = with_witness_terms(GENESIS, quorum=quorum), ["lost_store", "membership"]
    counts = [
        len({fault.peer for fault in schedule.faults if wipes(fault) and fault.peer < witnesses})
        for schedule in drawn(40, genesis, peers=5, witnesses=witnesses, faults=kinds, orders=False)
    ]
    assert max(counts) == tolerated


@pytest.mark.long
def test_default_schedules_end_every_fault_and_protect_program_peers():
    for schedule in drawn(50, witnesses=4):
        state = FaultState(schedule.peers)
        for step in schedule.steps:
            if isinstance(step, Begin):
                assert not (isinstance(step.fault, Downtime) and step.fault.peer in state.down)
                state.begin(step.fault)
            elif isinstance(step, End):
                state.end(step.number)
        assert not state.open_faults and schedule.spare_programs
        assert "reaction_ms=5000" in repr(schedule)


@pytest.mark.long
def test_drawn_listings_add_a_market_or_make_its_tick_and_lot_size_finer():
    revision_counts = Counter()
    for schedule in drawn(25, witnesses=4, faults=["listing"], max_episodes=4, orders=False):
        markets = {market.symbol: market for market in GENESIS.markets}
        for market in [fault.market for fault in schedule.faults]:
            if (old := markets.get(market.symbol)) is not None:
                assert market != old and market.self_trade == old.self_trade
                assert old.tick_size % market.tick_size == 0 == old.lot_size % market.lot_size
                revision_counts[market.symbol] += 1
            markets[market.symbol] = market
    assert revision_counts["ONE"] and revision_counts["LISTED-1"]


def test_drawn_listings_respect_the_minimum_tick_and_lot_size():
    genesis = GENESIS.changed(markets=[gb.Market("DUST", FINEST, FINEST)])
    schedules = drawn(15, genesis, witnesses=4, faults=["listing"], orders=False)
    symbols = {fault.market.symbol for schedule in schedules for fault in schedule.faults}
    assert symbols == {"LISTED-1", "LISTED-2"}


@pytest.mark.parametrize(
    ("kinds", "inner", "outer"),
    [
        (["listing", "partition"], testing.MarketListing, testing.Partition),
        (["listing", "crash"], testing.MarketListing, testing.Crash),
        (["listing", "absence"], testing.MarketListing, testing.Absence),
        (["listing", "membership"], testing.MarketListing, testing.Admission),
        (["absence", "partition"], testing.Absence, testing.Partition),
    ],
)
def test_schedules_contain_overlapping_faults(kinds, inner, outer):
    assert set(kinds) <= set(testing.DEFAULT_FAULTS)

    def overlaps(schedule):
        state = FaultState(schedule.peers)
        for step in schedule.steps:
            if isinstance(step, Begin):
                if isinstance(step.fault, inner) and state.has(outer):
                    return True
                state.begin(step.fault)
            elif isinstance(step, End):
                state.end(step.number)
        return False

    strategy = testing.schedules(GENESIS, witnesses=4, faults=kinds, orders=False)
    assert overlaps(find(strategy, overlaps, settings=settings(SEARCH, phases=[Phase.generate])))


@pytest.mark.parametrize(
    ("kind", "peers", "witnesses"),
    [
        ("lost_store", 3, 3),
        ("absence", 4, 0),
        ("membership", 4, 0),
        ("listing", 4, 0),
        ("partition", 1, 1),
    ],
)
def test_kind_that_cannot_occur_is_refused_only_if_it_was_chosen(kind, peers, witnesses):
    schedules = partial(testing.schedules, GENESIS, peers=peers, witnesses=witnesses)
    schedules()
    schedules(faults=testing.FAULT_KINDS)
    with pytest.raises(gb.UsageError, match=rf"\['{kind}'\] are never drawn"):
        schedules(faults=["crash", kind])


@pytest.mark.long
def test_counterparties_trade_before_during_and_after_faults():
    moments = Counter()
    for schedule in drawn(60, faults=["partition"]):
        assert isinstance(schedule.steps[0], testing.TradeWithProgram)
        moment = "before"
        for step in schedule.steps:
            moment = {Begin: "during", End: "after"}.get(type(step), moment)
            moments[type(step), moment] += 1
    for kind in (testing.TradeWithProgram, testing.RaceProgram, testing.SubmitAtCounterparty):
        assert moments[kind, "before"] and moments[kind, "during"] and moments[kind, "after"]


@pytest.mark.long
def test_rival_contests_all_trades_of_some_schedules_and_none_of_the_others():
    percents = {
        frozenset(step.rival_percent for step in schedule.steps if hasattr(step, "rival_percent"))
        for schedule in drawn(30, faults=[])
    }
    assert percents == {frozenset({0}), frozenset({75})}


@pytest.mark.long
def test_some_schedules_open_with_a_full_disk_at_all_peers():
    full = {Begin(testing.DiskFull(index)) for index in range(4)}
    # One in twelve does, but Hypothesis draws in runs of similar examples, so 100 may miss it.
    search = settings(SEARCH, max_examples=1_000, phases=[Phase.generate])
    schedules = testing.schedules(GENESIS, orders=False)
    assert find(schedules, lambda schedule: full <= set(schedule.steps[:5]), settings=search)


@pytest.mark.long
def test_schedules_without_orders_have_only_faults_and_pauses():
    kinds = {type(step) for schedule in drawn(15, orders=False) for step in schedule.steps}
    assert kinds == {Begin, End, RunFor}


@pytest.mark.long
def test_drawn_cancels_and_replaces_follow_an_order_of_their_counterparty():
    amendments = 0
    for schedule in drawn(25, faults=[], max_episodes=3):
        with_orders = set()
        for step in schedule.steps:
            match step:
                case testing.SubmitAtCounterparty(number, (gb.LimitOrder(),)):
                    with_orders.add(number)
                case testing.SubmitAtCounterparty(number, (CancelNth() | ReplaceNth(),)):
                    assert number in with_orders
                    amendments += 1
    assert amendments


@pytest.mark.long
def test_failure_shrinks_to_the_needed_steps_in_few_runs():
    """Each run of a real test takes a large part of a second."""
    sizes = []

    def fails(schedule):
        is_failure = any(isinstance(fault, testing.DiskFull) for fault in schedule.faults)
        if sizes or (is_failure and len(schedule.steps) >= 40):
            sizes.append(len(schedule.steps) if is_failure else inf)
        return is_failure and bool(sizes)

    shrinking = settings(SEARCH, max_examples=300, phases=[Phase.generate, Phase.shrink])
    find(testing.schedules(GENESIS, witnesses=4), fails, settings=shrinking)
    assert min(sizes[:40]) <= 20 and min(sizes) <= 6 and len(sizes) <= 150, sizes


@pytest.mark.long
def test_explaining_a_failure_does_not_vary_each_part_of_an_episode():
    runs = []

    @given(testing.schedules(GENESIS, faults=["loss"], orders=False))
    def holds(schedule):
        runs.append(schedule)
        assert not schedule.faults

    with pytest.raises(AssertionError):
        holds()
    assert len(runs) < 100


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"faults": "crash"}, "give a list with some of partition"),
        ({"faults": ["fire"]}, "give a list with some of partition"),
        ({"peers": 0}, "give a number of peers"),
        ({"witnesses": 5}, "witnesses=5 of 4 peers"),
        ({"dialable": [4]}, "one or more of the peers 0 to 3"),
        ({"max_episodes": 0}, "max_episodes=0"),
        ({"ticks": (103, 97)}, r"ticks=\(103, 97\); give the least and the greatest"),
        ({"lots": (0.5, 2)}, "whole number of lots"),
    ],
)
def test_schedules_strategy_rejects_invalid_arguments(options, message):
    with pytest.raises(gb.UsageError, match=message):
        testing.schedules(GENESIS, **options)


@pytest.mark.long
@pytest.mark.release
def test_simulator_can_play_schedules_drawn_for_real_peers():
    genesis, kinds = with_witness_terms(GENESIS, checkpoint_every=64), Counter()
    for faults in (testing.DEFAULT_FAULTS, ["absence", "membership", "crash"]):
        for schedule in drawn(40, genesis, peers=5, witnesses=4, faults=faults):
            cluster = run_schedule(schedule, genesis)
            assert len(cluster.correct_peers) == 5
            kinds.update(type(fault) for fault in schedule.faults)
    assert kinds[testing.Absence] and kinds[testing.Admission] and kinds[testing.KeyLoss]


# ------------------------------------------------------------------ a bot with planted bugs

TEA = gb.Genesis("tea", [gb.Market("TEA")])
BUDGET = 5


async def seller(peer):
    while True:
        with suppress(*gb.RETRYABLE_ERRORS):
            await peer.submit(gb.LimitOrder("TEA", "sell", price=100, quantity=50), client_id=1)
            return
        await trio.sleep(0.5)


async def buyer(peer, bug):
    """Buy BUDGET lots. With the bug "restart", ignore tentative orders from before a restart. With
    the bug "timeout", also treat a timeout as a refusal.
    """
    await peer.wait_until_caught_up()
    timeout_s = 3 if bug == "timeout" else float("inf")
    while True:
        await trio.sleep(0.5)
        has_tentative = any(not order.final for order in peer.orders("TEA", closed=True))
        missing = BUDGET - peer.position("TEA", final=True).quantity
        if missing > 0 and (bug or not has_tentative):
            order = gb.LimitOrder(
                "TEA", "buy", price=100, quantity=min(2, missing), time_in_force="ioc"
            )
            with suppress(*gb.RETRYABLE_ERRORS), trio.move_on_after(timeout_s):
                await peer.place(order)


WITHOUT_COUNTERPARTIES = testing.schedules(TEA, peers=4, witnesses=4, orders=False)
"""They would take the seller's only offer."""


def never_overbuys(bug, schedule):
    def within_budget(peer):
        if peer.position("TEA").quantity > BUDGET:
            raise OverflowError

    programs = {0: partial(buyer, bug=bug), 1: seller}
    testing.run_programs(schedule, TEA, programs, invariant=within_budget)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize("bug", ["restart", "timeout"])
@pytest.mark.power
def test_planted_bug_is_found_with_nine_of_ten_seeds_and_shrinks_to_three_faults(bug):
    findings = rate(partial(never_overbuys, bug), WITHOUT_COUNTERPARTIES, OverflowError)
    assert len(findings) >= 9 and len(findings[0].reported.faults) <= 3


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("examples", soak_except([20, 100], 20))
def test_correct_bot_never_exceeds_its_budget(examples):
    play = partial(never_overbuys, None)
    assert find_bug(play, WITHOUT_COUNTERPARTIES, OverflowError, examples=examples) is None


def loses_no_order(schedule, *, retry):
    """Raise OverflowError if a program, which acts for 3 s, loses one of its orders."""

    async def bidder(peer):
        order = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
        for number in range(1, 7):
            with suppress(gb.ClientIdTooOld, *gb.RETRYABLE_ERRORS):
                await peer.submit(order, client_id=number, retry=retry)
            await trio.sleep(0.5)

    def check(peers):
        if peers[0].position("TEA").quantity + peers[0].exposure("TEA")["buy"] != 6:
            raise OverflowError

    testing.run_programs(schedule, TEA, {0: bidder}, check=check)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
def test_short_program_that_does_not_retry_is_caught_with_nine_of_ten_seeds():
    play = partial(loses_no_order, retry=False)
    assert len(rate(play, testing.schedules(TEA, witnesses=4), OverflowError)) >= 9


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("examples", soak_except([20, 100], 20))
def test_short_program_that_retries_passes(examples):
    play = partial(loses_no_order, retry=True)
    schedules = testing.schedules(TEA, witnesses=4)
    assert find_bug(play, schedules, OverflowError, examples=examples) is None
