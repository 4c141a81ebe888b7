"""The keys that a peer offers as members."""

import trio
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.core.member_lookup import known_keys


@virtual_time
async def test_members_of_an_open_network_are_those_that_have_signed():
    async with gb.open_peers(gb.Genesis("open", [gb.Market("ONE")]), 3) as (ann, bob, _):
        await bob.submit(gb.LimitOrder("ONE", "buy", price=1, quantity=1))
        await trio.sleep(1)
        assert known_keys(ann) == [bob.peer_id]
