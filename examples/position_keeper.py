"""A position keeper: each member's position and profit, corrected when a trade is busted.

    python examples/position_keeper.py

Bob is partitioned from the others and sells to Alice's bid; a little later, Carol sells to the same
bid. Bob is the sole witness (validator), so his trade is final at once. Carol's is busted (rolled
back) when the partition heals, and her position returns to zero. A program that acts on positions
should read only final ones: ``subscribe("TEA", aggregate=Positions(), final=True)``.
"""

from contextlib import AsyncExitStack
from decimal import Decimal

import trio

import gossipbook as gb
from gossipbook.market_data import Positions

KEYS = {name: gb.Keypair.generate() for name in ("alice", "bob", "carol")}
MEMBERS = {name: key.peer_id for name, key in KEYS.items()}
TEA = gb.Market("TEA", tick_size="0.05")
GENESIS = gb.Genesis("positions", [TEA], members=MEMBERS, witnesses=[MEMBERS["bob"]])


async def keep_positions(peer: gb.Peer, value: Decimal) -> None:
    """Print every position that changes, until the peer is closed."""
    positions = Positions()
    async with peer.subscribe("TEA", aggregate=positions) as changes:
        async for changed in changes:
            for author in changed:
                by_key = [positions[key] for key in peer.keys_of(author)]  # also replaced keys
                held = sum(position.quantity for position in by_key)
                gain = sum(position.profit(value) for position in by_key)
                name = peer.all_names.get(author, author.hex()[:8])  # names are optional
                print(f"{name:<5} holds {held:+}, gain {gain:+.2f}")


async def main() -> None:
    network = gb.MemoryNetwork()
    async with trio.open_nursery() as nursery, AsyncExitStack() as stack:
        peers = []
        for name, key in KEYS.items():
            at_name = network.transport(name)
            opening = gb.open_peer(GENESIS, key, transport=at_name, bootstrap=["alice"], alone=True)
            peers.append(await stack.enter_async_context(opening))
        alice, bob, carol = peers
        nursery.start_soon(keep_positions, carol, Decimal("9.80"))
        await alice.place(gb.LimitOrder("TEA", "buy", price="9.50", quantity=5))
        await gb.wait_until_equal(peers)
        network.partition(["bob"])
        for seller in (bob, carol):
            await seller.submit(gb.LimitOrder("TEA", "sell", price="9.50", quantity=5))
            await trio.sleep(0.2)
        network.heal()
        await gb.wait_until_equal(peers)


if __name__ == "__main__":
    trio.run(main)
