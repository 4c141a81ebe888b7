"""The error of a likely wrong call names the right call."""

from collections.abc import AsyncIterable, Awaitable

import pytest
from support.scenario import GENESIS, limit
from support.virtual_time import virtual_time

import gossipbook as gb


@virtual_time
async def test_cancel_orders_with_an_order_names_the_command():
    async with gb.open_peers(GENESIS, 1) as (peer,):
        bid = await peer.submit(limit())
        for order in bid, bid.order_id, str(bid.order_id), [bid.order_id]:
            with pytest.raises(gb.UnknownMarket, match=r"is not in the genesis.*CancelOrder"):
                await peer.cancel_orders(order)


@virtual_time
async def test_context_that_was_not_entered_names_async_with():
    async with gb.open_peers(GENESIS, 1) as (peer,):
        for context in peer.subscribe("ONE"), peer.events():
            assert not isinstance(context, AsyncIterable | Awaitable)
            with pytest.raises(TypeError, match="async with"):
                async for _ in context:
                    pass
            with pytest.raises(TypeError, match="async with"):
                await context


@pytest.mark.parametrize("argument", ["members", "witnesses"])
def test_genesis_with_a_count_names_keys_and_open_peers(argument):
    with pytest.raises(TypeError, match=rf"{argument}=\[keypair.peer_id\].*open_peers"):
        gb.Genesis("shop", GENESIS.markets, **{argument: 3})
