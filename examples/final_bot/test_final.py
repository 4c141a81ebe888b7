"""Tests of a bot that waits for final trades, under generated faults and under chosen ones.

    pytest test_final.py

It needs the extra `testing`, and pytest-trio. docs/guides/testing.md explains the bot. The last two
tests have four witnesses, so that neither half of their partition has a quorum.
"""

import pytest
import trio
from hypothesis import settings

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import RunFor, Schedule, TradeWithProgram

GENESIS = gb.Genesis("shop", markets=[gb.Market("TEA")])
BID = gb.LimitOrder("TEA", "buy", price=100, quantity=1)


async def bot(peer):
    """Buy two lots of tea, one at a time."""
    while True:
        await peer.wait_until_caught_up()
        bidding = peer.exposure("TEA")["buy"]
        if peer.position("TEA", final=True).quantity >= 2:
            return
        if not bidding:  # no earlier bid can still add to that position
            await peer.submit(BID, retry=True)
        await trio.sleep(0.5)


def within_limit(peer):
    assert peer.position("TEA").quantity <= 2


@settings(deadline=None, max_examples=10)
@testing.given_schedules(testing.schedules(GENESIS, peers=3, witnesses=1))
def test_bot_stays_within_its_limit(schedule):
    testing.run_programs(schedule, GENESIS, {1: bot}, invariant=within_limit)


async def ledger_within_limit(peers):
    """An invariant can miss a position that passes its limit and comes back. The ledger cannot."""
    own_id, held = peers[1].peer_id, 0
    for trade in await peers[1].ledger("TEA", author=own_id):
        for fill in trade.fills:
            if fill.order_id.author == own_id:
                held += fill.quantity if fill.side == "buy" else -fill.quantity
        assert held <= 2, trade


# A failure that the first test printed when the bot read its resting orders instead of its
# exposure. No fault remains, because slow disks are enough to delay finality.
schedule = Schedule(
    peers=3,
    store_delay=(0.02, 0.2),
    witnesses=1,
    spare_programs=True,
    seed=182939970,
    reaction_ms=5000,
    steps=(
        TradeWithProgram(counterparty=0, nth=2, optional=True),
        RunFor(milliseconds=1250),
        TradeWithProgram(counterparty=3, nth=3, optional=True),
        RunFor(milliseconds=2000),
        TradeWithProgram(counterparty=1, nth=5, optional=True),
    ),
)


def test_tentative_fill_counts_towards_the_limit():
    testing.run_programs(
        schedule, GENESIS, {1: bot}, invariant=within_limit, check=ledger_within_limit
    )


def test_bot_finishes_after_a_crash_in_a_partition():
    steps = (
        testing.Begin(testing.Partition((0, 1))),  # fault 0: {0, 1} and {2, 3} are separated
        testing.TradeWithProgram(),
        testing.RunFor(2_000),
        testing.Begin(testing.Crash(0)),  # fault 1: the bot's peer loses power
        testing.RunFor(1_000),
        testing.End(1),  # it restarts
        testing.RunFor(2_000),
        testing.End(0),  # the partition heals
        testing.TradeWithProgram(),
    )

    def has_two_lots(peers):
        assert peers[0].position("TEA").quantity == 2

    schedule = testing.Schedule(peers=4, witnesses=4, steps=steps)
    timeline = testing.run_programs(schedule, GENESIS, {0: bot}, check=has_two_lots)
    print(timeline)


@pytest.mark.trio
async def test_nothing_is_final_in_a_partition(autojump_clock):
    async with testing.open_cluster(GENESIS, 4, witnesses=4, programs={0: bot}) as cluster:
        cluster.partition({0, 1})
        await cluster.peers[1].submit(gb.LimitOrder("TEA", "sell", price=100, quantity=5))
        await trio.sleep(3)
        assert cluster.peers[0].position("TEA", final=True).quantity == 0

        await cluster.crash(0)
        cluster.heal()
        peer = await cluster.restart(0, store="kept")  # or "lost", or "stale": an old copy
        await trio.sleep(10)
        await cluster.wait_until_converged()
        assert peer.position("TEA", final=True).quantity == 2, cluster.timeline
