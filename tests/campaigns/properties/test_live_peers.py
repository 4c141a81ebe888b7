"""Property test of trio peers from ``open_peers``, on a network that loses messages."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.scenario import GENESIS, limit
from support.virtual_time import run_in_virtual_time

import gossipbook as gb
from gossipbook.peer.open_peers import open_peers


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 2), st.sampled_from(("buy", "sell"))), max_size=6))
@settings(max_examples=10, deadline=None)
def test_positions_of_live_peers_sum_to_zero(orders: list[tuple[int, gb.Side]]) -> None:
    async def main() -> None:
        async with open_peers(GENESIS, 3, link=gb.Link(loss=0.1)) as peers:
            for index, side in orders:
                await peers[index].submit(limit(side))
            await gb.wait_until_equal(peers)
            bought = [peer.position("ONE").quantity for peer in peers]
            assert sum(bought) == 0, "every purchase has a matching sale"

    run_in_virtual_time(main)
