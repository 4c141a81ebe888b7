"""A market's stream messages at a real peer, whose ledger has the trades that were pruned."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from support.co_op import CO_OP, pass_live_checkpoints, tea
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.services.web.subjects import MarketSubject

pytestmark = virtual_time


@asynccontextmanager
async def snapshots_of(peer: gb.Peer) -> AsyncIterator[list[Any]]:
    """Yield a list that receives the traded quantities and daily volumes of each snapshot."""
    snapshots = []

    def publish(message: Any, is_snapshot: bool) -> None:
        if message and message["type"] == "snapshot":
            quantities = [trade["quantity"] for trade in message["trades"]]
            snapshots.append((quantities, [candle.volume for candle in message["candles"]]))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(MarketSubject(peer, "TEA", "1d", poll_s=lambda: 1).run, publish)
        await trio.sleep(1)
        yield snapshots
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_snapshots_have_trades_that_were_pruned_or_skipped_by_state_sync() -> None:
    network = gb.MemoryNetwork()
    opening = gb.open_peers(CO_OP, 2, witnesses=1, network=network)
    async with opening as (witness, member):
        await member.place([tea("sell", "10.00", 9), tea("buy", "10.00", 1)])
        await pass_live_checkpoints(member)
        assert member.trades("TEA") == []
        async with snapshots_of(member) as snapshots:
            network.partition([member])
            await witness.place(tea("buy", "10.00", 2))
            await pass_live_checkpoints(witness)
            network.heal()
            await trio.sleep(30)
        assert snapshots == [(["1"], [1]), (["1", "2"], [3])]
