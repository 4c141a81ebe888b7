"""A property test of the trader, under partitions, crashes, full disks and more.

    pytest test_traders.py

It needs the extra `testing`. Give the traders `constrained=False`, and it fails.
"""

from functools import partial

from hypothesis import settings
from traders import SYMBOL, UNITS, limits_of, market, side_of, trader

from gossipbook import testing

PROGRAMS = {0: partial(trader, index=0), 1: partial(trader, index=1)}  # a buyer and a seller


def within_units(peer):
    assert abs(peer.position(SYMBOL).quantity) <= UNITS


async def within_limits(peers):
    for index in PROGRAMS:
        trades = await peers[index].ledger(SYMBOL, author=peers[index].peer_id)
        for trade, limit in zip(trades, limits_of(index), strict=False):
            assert trade.price <= limit if side_of(index) == "buy" else trade.price >= limit


@settings(deadline=None, max_examples=20)
@testing.given_schedules(testing.schedules(market(4), peers=4, witnesses=4))
def test_traders_trade_at_most_their_units_and_none_at_a_loss(schedule):
    testing.run_programs(schedule, market(4), PROGRAMS, invariant=within_units, check=within_limits)
