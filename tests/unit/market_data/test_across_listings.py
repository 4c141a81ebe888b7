"""Aggregates stay correct when a market changes to finer tick and lot sizes. The tests cover a live
subscription, an aggregate resumed from a pickle, and state sync.
"""

import pickle
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from decimal import Decimal
from typing import Any

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.market_data import Candles, Depth, Position, Positions

pytestmark = virtual_time

CENTURY = "5200w"
"""A window long enough for one candle to hold all trades."""

# The member's result of both rounds: it buys 2 at 10.00, then 1.5 at 10.005 and 0.5 at 10.00.
POSITION = Position(bought=Decimal(4), spent=Decimal("40.0075"))
BIDS, ASKS = {Decimal(10): Decimal("2.5")}, {Decimal(11): Decimal(3)}
CANDLE = 10, 10.005, 10, 10, 4


@asynccontextmanager
async def after_first_round(
    network: gb.MemoryNetwork | None = None,
) -> AsyncIterator[list[gb.Peer]]:
    """Yield a witness and a member that have traded in the original units."""
    async with gb.open_peers(CO_OP, 2, witnesses=1, network=network) as (witness, member):
        await member.place(tea("buy", "10.00", 5))
        await witness.place([tea("sell", "10.00", 2), tea("sell", "11.00", 3)])
        await trio.sleep(1)
        yield [witness, member]


async def second_round(witness: gb.Peer, member: gb.Peer) -> None:
    """Make further trades, in finer tick and lot sizes."""
    await witness.approve(gb.ListMarket(FINER_TEA))
    await trio.sleep(1)
    await member.place(tea("buy", "10.005", "1.5"))
    await witness.place(tea("sell", "10.000", 2))
    await trio.sleep(1)


@asynccontextmanager
async def following(
    peer: gb.Peer, aggregates: list[Any], **options: Any
) -> AsyncIterator[list[Any]]:
    """Subscribe each aggregate to TEA, and drain the subscriptions when the ``with`` block ends."""
    async with AsyncExitStack() as stack:
        subscriptions = [
            await stack.enter_async_context(peer.subscribe("TEA", aggregate=aggregate, **options))
            for aggregate in aggregates
        ]
        yield subscriptions
        for subscription in subscriptions:
            while subscription.read_nowait() is not None:
                pass


@pytest.mark.parametrize("final", [False, True])
async def test_subscribed_aggregates_stay_correct_after_units_become_finer(
    final: bool,
) -> None:
    candles, depth, positions = aggregates = [Candles(CENTURY), Depth(), Positions()]
    async with after_first_round() as (witness, member), following(member, aggregates, final=final):
        await second_round(witness, member)
    assert [candle[1:] for candle in candles.rows] == [CANDLE]
    assert depth.snapshot()[1:] == (BIDS, ASKS)
    assert positions[member.peer_id] == POSITION


async def test_pickled_aggregates_resume_in_finer_units_at_another_peer() -> None:
    aggregates = [Candles(CENTURY), Depth(), Positions()]
    async with after_first_round() as (witness, member):
        async with following(member, aggregates, final=True) as subscriptions:
            pass
        saved, position = pickle.dumps(aggregates), subscriptions[0].final_position
        await second_round(witness, member)
        candles, depth, positions = aggregates = pickle.loads(saved)
        async with following(witness, aggregates, final=True, since=position):
            pass
    assert [candle[1:] for candle in candles.rows] == [CANDLE]
    assert depth.snapshot()[1:] == (BIDS, ASKS)
    assert positions[member.peer_id] == POSITION


async def test_new_aggregates_include_pruned_trades_in_old_and_new_units() -> None:
    candles, depth, positions = aggregates = [Candles(CENTURY), Depth(), Positions()]
    async with after_first_round() as (witness, member):
        await second_round(witness, member)
        await pass_live_checkpoints(witness)
        async with following(witness, aggregates):
            pass
    assert candles.rows == []
    assert depth.snapshot()[1:] == (BIDS, ASKS)
    assert positions[member.peer_id] == POSITION


async def test_resumed_aggregates_read_pruned_trades_from_the_ledger() -> None:
    candles, positions = aggregates = [Candles(CENTURY), Positions()]
    async with after_first_round() as (witness, member):
        async with following(member, aggregates, final=True) as subscriptions:
            pass
        position = subscriptions[0].final_position
        await second_round(witness, member)
        await pass_live_checkpoints(witness)
        with pytest.raises(gb.HistoryForgotten, match=r"ledger\(since="):
            async with following(witness, aggregates, final=True, since=position):
                pass
        for trade in await witness.ledger("TEA", since=position):
            candles.add(trade)
            positions.add(trade)
    assert [candle[1:] for candle in candles.rows] == [CANDLE]
    assert positions[member.peer_id] == POSITION


@pytest.mark.parametrize("final", [False, True])
async def test_aggregates_stay_correct_if_state_sync_skips_a_unit_change(
    final: bool,
) -> None:
    network, completed = gb.MemoryNetwork(), Candles(CENTURY)
    candles, depth, positions = aggregates = [Candles(CENTURY), Depth(), Positions()]
    async with (
        after_first_round(network) as (witness, member),
        following(member, aggregates, final=final),
        member.subscribe("TEA", final=True) as updates,
    ):
        network.partition([member])
        await member.submit(tea("buy", "11.00", 1))  # trades until the partition heals
        await witness.approve(gb.ListMarket(FINER_TEA))
        await trio.sleep(1)
        await witness.place([tea("sell", "10.000", "0.5"), tea("buy", "11.000", 3)])
        await pass_live_checkpoints(witness)
        network.heal()
        await gb.wait_until_equal([witness, member])
        await trio.sleep(1)

        while (update := updates.read_nowait()) is not None:
            if update.forgotten is not None:
                missed = update.forgotten.trades
                for trade in await member.ledger("TEA", missed.start, limit=len(missed)):
                    completed.add(trade)
            completed.feed(replace(update, forgotten=None))
    assert candles.rows == [], "the only candle lacks trades"
    assert [candle[1:] for candle in completed.rows] == [(10, 11, 10, 11, 5.5)]
    assert depth.snapshot()[1:] == ({11: 1, 10: Decimal("2.5")}, {})
    assert positions[member.peer_id] == Position(bought=Decimal("2.5"), spent=Decimal(25))
    assert positions[witness.peer_id] == Position(*map(Decimal, ("3", "5.5", "33", "58")))
