"""``Peer.bill`` against a reference model, across keys, units, restarts and state sync."""

from dataclasses import replace
from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.classroom import classroom
from support.repetition import example_counts
from support.virtual_time import run_in_virtual_time

import gossipbook as gb

MEMBERS = st.sampled_from(["ann", "bob"])
STEPS = st.one_of(
    st.tuples(MEMBERS, MEMBERS, st.integers(1, 9), st.integers(1, 99)),
    st.sampled_from(["replace", "refine", "prune", "restart"]),
)


@pytest.mark.long
@example_counts(in_ci=4, in_soaks=10)
@given(st.lists(STEPS, min_size=4, max_size=10))
def test_bills_equal_the_sums_of_the_trades_that_were_made(steps):
    run_in_virtual_time(play_and_check, steps)


async def play_and_check(steps):
    """Cat is absent throughout, so she learns the trades and the keys by state sync."""
    async with classroom("ann", "bob") as (room, ann, _):
        names, spare = {"ann": "ann", "bob": "bob"}, ["new bob", "newer bob"]
        market, made = ann.genesis.market("ONE"), []
        for step in steps:
            match step:
                case (buyer, seller, lots, ticks):
                    quantity, price = lots * market.lot_size, ticks * market.tick_size
                    await room.trade(names[buyer], quantity, price, names[seller])
                    made.append((buyer, seller, Fraction(quantity), Fraction(quantity * price)))
                case "replace" if spare:
                    await room.replace_key(names["bob"], spare[0])
                    names["bob"] = spare.pop(0)
                case "refine":
                    tick_size, lot_size = market.tick_size / 2, market.lot_size / 5
                    market = replace(market, tick_size=tick_size, lot_size=lot_size)
                    await room.approve(gb.ListMarket(market))
                case "prune":
                    await room.prune()
                case "restart":
                    await room.close(names["bob"])
                    await room.start(names["bob"])
            await room.running[names["bob"]].wait_until_caught_up()
        await room.start("cat")
        for peer in list(room.running.values()):
            for start in range(len(made) + 1):
                for member in names:
                    purchases = [trade for trade in made[start:] if trade[0] == member]
                    sales = [trade for trade in made[start:] if trade[1] == member]
                    sums = [
                        sum(t[at] for t in side) for at in (2, 3) for side in (purchases, sales)
                    ]
                    assert [*map(Fraction, await peer.bill("ONE", start, member=member))] == sums
