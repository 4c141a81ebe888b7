"""Sweeps find bugs that need one fault at one moment of a program, and pass its correct twin."""

from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import pytest
import trio
from support.planted_bugs import find_bug, rate, timeline_of
from support.repetition import distinct, soak_except

import gossipbook as gb
from gossipbook import testing

GENESIS = gb.Genesis("grocer", [gb.Market("TEA")])
PEER, STOCK = 2, 4
BUGS = {
    "numbers an order anew after a crash": "crash",
    "takes a cancelled call for a refusal": "restart",
    "takes a timeout for a refusal": "partition",
    "drops an order on a full disk": "disk_full",
    "drops an order on a wrong clock": "clock crash",
    "books only the sales after its start": "crash",
    "offers its whole stock again after an expiry": "listing",
}
"""Each bug, and kinds of fault whose sweeps find it."""


class GrocerBug(Exception):
    """The grocer has broken one of its own rules."""


@dataclass
class Grocer:
    """Sells its stock, books the sales, and bids for one lot twice. The object survives crashes."""

    bug: str | None
    client_id: int = 1
    bid_count: int = 0
    booked: int = 0

    async def run(self, peer):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.book_sales, peer)
            await peer.wait_until_caught_up()
            while self.bid_count < 2:
                await self.bid(peer)
                await trio.sleep(0.3)
            await self.sell(peer)

    async def book_sales(self, peer):
        is_wrong = self.bug == "books only the sales after its start" and peer.caught_up
        missed = peer.position("TEA", final=True).sold - self.booked if is_wrong else 0
        while True:
            self.booked = peer.position("TEA", final=True).sold - missed
            await trio.sleep(0.1)

    async def bid(self, peer):
        if self.bug == "numbers an order anew after a crash":
            self.client_id += 1
        try:
            with trio.fail_after(10):
                order = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
                await peer.place(order, client_id=self.client_id)
        except trio.Cancelled:
            self.give_up_if("takes a cancelled call for a refusal")
            raise
        except trio.TooSlowError:
            self.give_up_if("takes a timeout for a refusal")
            return
        except gb.WriteRolledBack:
            if self.bug != "drops an order on a full disk":
                return
        except gb.ClockError:
            if self.bug != "drops an order on a wrong clock":
                return
        except gb.RETRYABLE_ERRORS:
            return
        self.client_id += 1
        self.bid_count += 1

    def give_up_if(self, bug):
        if self.bug == bug:
            self.client_id += 1

    async def sell(self, peer):
        lifetime = timedelta(seconds=10)
        while (left := STOCK - peer.position("TEA", final=True).sold) > 0:
            size = STOCK if self.bug == "offers its whole stock again after an expiry" else left
            offer = gb.LimitOrder("TEA", "sell", price=200, quantity=size, expires=lifetime)
            if not peer.exposure("TEA")["sell"]:
                with suppress(*gb.RETRYABLE_ERRORS):
                    await peer.submit(offer)
            await trio.sleep(0.5)

    def check(self, peers):
        position = peers[PEER].position("TEA")
        bid_lots = position.bought + peers[PEER].exposure("TEA")["buy"]
        if not (self.bid_count <= bid_lots <= 2 and self.booked == position.sold <= STOCK):
            raise GrocerBug(f"{self} has bid for {bid_lots}, and sold {position.sold}")


def play(bug, schedule):
    grocer = Grocer(bug)
    testing.run_programs(schedule, GENESIS, {PEER: grocer.run}, check=grocer.check)


def schedules(**options):
    return testing.schedules(GENESIS, peers=3, witnesses=1, **options)


@pytest.mark.long
@pytest.mark.parametrize("bug", distinct([*BUGS], in_ci=2))
def test_bug_is_found_and_its_schedule_passes_the_correct_twin(bug):
    found = find_bug(partial(play, bug), schedules(faults=BUGS[bug].split()), GrocerBug)
    with pytest.raises(GrocerBug):
        play(bug, found.reported)
    play(None, found.reported)


@pytest.mark.long
def test_without_witnesses_a_sweep_finds_the_program_and_names_its_line():
    async def program(peer):
        await trio.sleep(0.777)
        await peer.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))

    def is_sweep(schedule):
        return any(getattr(step, "until", None) for step in schedule.steps[:2])

    drawn = testing.schedules(GENESIS, peers=2, faults=["disk_full"], orders=False).filter(is_sweep)
    run = partial(testing.run_programs, genesis=GENESIS, programs={1: program})
    found = find_bug(run, drawn, gb.WriteRolledBack)
    assert found.reported.faults == [testing.DiskFull(1)]
    line = f"submits in program ({__file__}:{program.__code__.co_firstlineno + 2})"
    assert any(line in text for text in timeline_of(found.error))


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
@pytest.mark.parametrize("bug", BUGS)
def test_bug_is_found_with_nine_of_ten_seeds(bug):
    assert len(rate(partial(play, bug), schedules(), GrocerBug, shrunk_count=1)) >= 9


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("examples", soak_except([30, 300], 30))
def test_correct_grocer_passes(examples):
    assert find_bug(partial(play, None), schedules(), (), examples=examples) is None
