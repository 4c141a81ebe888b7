"""The default schedules take tentative fills away from a program that only rests an order."""

from contextlib import suppress
from functools import partial

import pytest
from hypothesis import Phase, given, seed, settings
from support.planted_bugs import rate
from support.repetition import distinct

import gossipbook as gb
from gossipbook import testing

GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
SETUPS = [("sell", 4), ("buy", 1)]
"""The side of the order, and the number of witnesses."""


class Overdelivered(Exception):
    """The trader has delivered more than it has traded in the end."""


def play(schedule, side, *, waits_for_finality):
    """Run a trader that rests one order, and ships or pays for each fill."""
    delivered = 0

    async def trader(peer):
        nonlocal delivered
        order = gb.LimitOrder("TEA", side, price=100, quantity=4)
        await peer.submit(order, client_id=1, retry=True)
        async with peer.subscribe("TEA") as updates:
            async for _ in updates:
                traded = abs(peer.position("TEA", final=waits_for_finality).quantity)
                delivered = max(delivered, traded)

    def check(peers):
        if delivered > abs(peers[0].position("TEA").quantity):
            raise Overdelivered

    testing.run_programs(schedule, GENESIS, {0: trader}, check=check, grace=1)


def fails(side, witnesses, draw_seed, *, waits_for_finality=False, examples=100, **options):
    @seed(draw_seed)
    @settings(max_examples=examples, phases=[Phase.generate])
    @given(testing.schedules(GENESIS, witnesses=witnesses, **options))
    def holds(schedule):
        play(schedule, side, waits_for_finality=waits_for_finality)

    with suppress(Overdelivered):
        holds()
        return False
    return True


@pytest.mark.long
@pytest.mark.parametrize(("side", "witnesses"), distinct(SETUPS, in_ci=1))
def test_delivery_on_tentative_fills_is_found(side, witnesses):
    assert fails(side, witnesses, 0, examples=40, faults=["partition"], max_episodes=1)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
@pytest.mark.parametrize(("side", "witnesses"), SETUPS)
def test_delivery_on_tentative_fills_is_found_with_nine_of_ten_seeds(side, witnesses):
    hasty = partial(play, side=side, waits_for_finality=False)
    assert len(rate(hasty, testing.schedules(GENESIS, witnesses=witnesses), Overdelivered)) >= 9


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize(("side", "witnesses"), SETUPS)
def test_delivery_on_final_fills_passes(side, witnesses):
    assert not fails(side, witnesses, 0, waits_for_finality=True, examples=30)
