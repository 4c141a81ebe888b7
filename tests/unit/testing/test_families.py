"""The test kit in a network with families."""

from datetime import timedelta

import pytest
import trio
from hypothesis import HealthCheck, Phase, find, given, settings

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import RunFor, Schedule, SubmitAtCounterparty, TradeWithProgram

SLOTS = gb.Market("CPU/*", every=timedelta(seconds=5), ahead=6)
GENESIS = gb.Genesis("families", [SLOTS, gb.Market("*", family=True), gb.Market("TEA/USD")])
QUICK = settings(
    database=None,
    deadline=None,
    derandomize=True,
    phases=[Phase.generate],
    suppress_health_check=[*HealthCheck],
)


def seller(*symbols, ref=None):
    async def program(peer):
        for symbol in symbols:
            await peer.submit(gb.LimitOrder(symbol, "sell", price=7, quantity=1, ref=ref))
        await trio.sleep_forever()

    return program


def test_counterparties_find_a_programs_orders_in_any_symbol():
    symbols = "CPU/2026-01-01T00:00:25", "sword", "TEA/USD"

    def check(peers):
        fills = [(fill.order_id.market, fill.other_ref) for fill in peers[0].fills()]
        assert fills == [*zip(symbols, ["job-1", None, None], strict=True)]

    schedule = Schedule(2, steps=(RunFor(1_000), *(TradeWithProgram(), RunFor(200)) * 3))
    timeline = testing.run_programs(schedule, GENESIS, {0: seller(*symbols)}, check=check, grace=0)
    assert ", other_ref='job-1'" in timeline


def test_timeline_escapes_a_reference():
    schedule = Schedule(2, steps=(TradeWithProgram(), RunFor(1_000)))
    programs = {0: seller("TEA/USD", ref="\u202eab")}
    timeline = testing.run_programs(schedule, GENESIS, programs, grace=0)
    assert r", ref='\u202eab', other_ref='job-1'" in timeline
    assert "\u202e" not in timeline


def test_counterparties_place_their_own_orders_in_the_given_items():
    def has_sword(schedule):
        steps = [step for step in schedule.steps if isinstance(step, SubmitAtCounterparty)]
        return any(getattr(step.intents[0], "market", None) == "sword" for step in steps)

    find(testing.schedules(GENESIS, items=["sword"]), has_sword, settings=QUICK)


@pytest.mark.parametrize("items", ["sword", ["TEA/USD"], ["CPU/2026-01-01T00:00:25"], ["*"], [1]])
def test_items_must_be_in_a_family_of_items(items):
    with pytest.raises(gb.UsageError, match="give a list of full symbols"):
        testing.schedules(GENESIS, items=items)


@pytest.mark.long
@settings(QUICK, max_examples=3)
@given(testing.schedules(GENESIS, peers=3, witnesses=1, faults=["listing", "absence"]))
def test_drawn_listings_and_absences_can_be_played_beside_families(schedule):
    testing.run_programs(schedule, GENESIS, {1: seller("sword")}, allow_idle=True)


@pytest.mark.long
def test_sweeps_move_the_prices_of_the_slot_that_a_reactive_program_watches():
    slots = gb.Market("CPU/*", every=timedelta(minutes=15))
    genesis, refs = gb.Genesis("slots", [slots]), set()

    async def taker(peer):
        while not peer.book(slot := slots.slot(peer.now())).best_ask:
            await trio.sleep(0.2)
        await peer.submit(gb.MarketOrder(slot, "buy", quantity=1, ref="job-17"), retry=True)

    @settings(QUICK, max_examples=6)
    @testing.given_schedules(testing.schedules(genesis, peers=2, faults=["disk_full"]))
    def search(schedule):
        def check(peers):
            refs.update(fill.other_ref for fill in peers[1].fills())

        testing.run_programs(schedule, genesis, {0: taker}, check=check, rest=True)

    search()
    assert "job-17" in refs
