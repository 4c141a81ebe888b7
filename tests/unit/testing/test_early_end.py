"""A drawn schedule drops the faults and pauses that no program can meet."""

from datetime import timedelta

import pytest
import trio
from hypothesis import Phase, find, settings
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import Begin, Crash, End, Partition, RunFor, TradeWithProgram
from gossipbook.testing.early_end import DrawnSteps

pytestmark = pytest.mark.long

EARLY = "no program will run again"
FIRST = Begin(testing.Undialable(2)), RunFor(1_000)
TRADE = TradeWithProgram(optional=True)
LATER = Begin(Crash(1)), RunFor(500), TRADE, End(1), End(0)


async def seller(peer):
    await peer.submit(limit("sell"), client_id=1)


def run(steps, program=seller, **options):
    schedule = testing.Schedule(3, steps=steps, witnesses=1)
    return testing.run_programs(schedule, GENESIS, {0: program}, **options)


def test_drawn_schedule_keeps_its_trades_and_prints_the_steps_that_repeat_the_run():
    def check(peers):
        assert peers[0].position("ONE").quantity == 0

    with pytest.raises(AssertionError) as early:
        run(DrawnSteps(FIRST + LATER), check=check)
    played = *FIRST, End(0), TRADE
    with pytest.raises(AssertionError) as repeated:
        run(played, check=check)
    timeline, advice = early.value.__notes__
    lines = [line for line in timeline.splitlines() if EARLY not in line]
    assert EARLY in timeline
    assert repeated.value.__notes__ == ["\n".join(lines), advice]


async def lingerer(peer):
    await trio.sleep(2)


async def expiring_seller(peer):
    expires = peer.now() + timedelta(seconds=3)
    await peer.submit(gb.LimitOrder("ONE", "sell", price=1, quantity=1, expires=expires))


@pytest.mark.parametrize(
    ("steps", "options"),
    [
        (FIRST + LATER, {}),
        (DrawnSteps(FIRST + LATER), {"grace": 0}),
        (DrawnSteps(FIRST + LATER), {"program": lingerer}),
        (DrawnSteps(FIRST + LATER), {"program": expiring_seller}),
        (DrawnSteps((*FIRST, Begin(Crash(0)))), {}),
        (DrawnSteps((*FIRST, Begin(testing.MarketListing(gb.Market("NEW"))))), {}),
    ],
    ids=["hand-written", "no grace", "running", "expiry", "restart", "listing"],
)
def test_schedule_is_played_in_full(steps, options):
    assert EARLY not in run(steps, **options)


def test_order_that_is_not_final_keeps_the_faults():
    steps = DrawnSteps((Begin(Partition((0,))), RunFor(500), RunFor(500)))
    schedule = testing.Schedule(3, steps=steps, witnesses=3)
    assert EARLY not in testing.run_programs(schedule, GENESIS, {0: seller})


def test_schedules_draws_steps_that_may_end_early():
    first = settings(database=None, phases=[Phase.generate])
    assert type(find(testing.schedules(GENESIS), bool, settings=first).steps) is DrawnSteps


def test_custom_store_meets_all_faults():
    assert EARLY not in run(DrawnSteps(FIRST + LATER), store=gb.MemoryStore)
