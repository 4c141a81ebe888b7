"""Sweeps find the bugs of a bot that submits only when the market moves, and pass its twin."""

from dataclasses import dataclass
from functools import partial

import pytest
import trio
from support.planted_bugs import find_bug, rate

import gossipbook as gb
from gossipbook import testing

GENESIS = gb.Genesis("grocer", [gb.Market("TEA")])
PEER, STOP_PRICE = 1, 98
BUGS = {
    "does not retry its exit": ("disk_full", gb.RETRYABLE_ERRORS),
    "takes a new id after a crash within submit": ("crash", AssertionError),
}
"""Each bug, a kind of fault whose sweeps find it, and how it shows."""


@dataclass
class StopLoss:
    """Bids for one lot, and sells it if the best bid falls. The object survives crashes."""

    bug: str | None
    entry_id: int = 1
    has_bid: bool = False
    has_exited: bool = False

    async def run(self, peer):
        await peer.wait_until_caught_up()
        if not self.has_bid:
            if self.bug == "takes a new id after a crash within submit":
                self.entry_id += 1
            bid = gb.LimitOrder("TEA", "buy", price=103, quantity=1)
            await peer.submit(bid, client_id=self.entry_id, retry=True)
            self.has_bid = True
        while not self.has_exited:
            await trio.sleep(0.25)
            best = peer.book("TEA").best_bid
            if peer.position("TEA").bought and best and best.price <= STOP_PRICE:
                sale = gb.MarketOrder("TEA", "sell", quantity=1)
                await peer.submit(sale, client_id=100, retry=self.bug != "does not retry its exit")
                self.has_exited = True


def has_bid_once(peers):
    assert peers[PEER].position("TEA").bought + peers[PEER].exposure("TEA")["buy"] <= 1


def play(bug, schedule):
    testing.run_programs(schedule, GENESIS, {PEER: StopLoss(bug).run}, check=has_bid_once)


def schedules(**options):
    return testing.schedules(GENESIS, peers=2, witnesses=1, **options)


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_bug_is_found_and_its_schedule_passes_the_correct_twin(bug):
    kind, error_type = BUGS[bug]
    found = find_bug(partial(play, bug), schedules(faults=[kind]), error_type)
    play(None, found.reported)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
@pytest.mark.parametrize("bug", BUGS)
def test_bug_is_found_with_nine_of_ten_seeds(bug):
    _, error_type = BUGS[bug]
    assert len(rate(partial(play, bug), schedules(), error_type, shrunk_count=1)) >= 9
