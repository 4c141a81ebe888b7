"""Two peers make one trade, and each computes the same book independently.

    python examples/two_peers.py

Alice offers tea and Bob buys some. There is no central exchange: each peer matches the two orders
itself, and their equal Merkle roots show that they hold the same book.
"""

import trio

import gossipbook as gb

ALICE, BOB = gb.Keypair.generate(), gb.Keypair.generate()
GENESIS = gb.Genesis("two peers", [gb.Market("TEA", tick_size="0.05")])


async def main() -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.005, 0.05)))
    at_alice, at_bob = network.transport("alice"), network.transport("bob")
    async with (
        gb.open_peer(GENESIS, ALICE, transport=at_alice) as alice,
        gb.open_peer(GENESIS, BOB, transport=at_bob, bootstrap=["alice"]) as bob,
    ):
        with trio.fail_after(10):
            offer = await alice.submit(gb.LimitOrder("TEA", "sell", price="9.50", quantity=10))
            await gb.wait_until_equal([alice, bob])
            print(f"alice: {alice.order(offer.order_id)}")
            bid = await bob.submit(gb.LimitOrder("TEA", "buy", price="9.60", quantity=4))
            await gb.wait_until_equal([alice, bob])
            print(f"bob:   {bob.order(bid.order_id)}")

        for name, peer in (("alice", alice), ("bob", bob)):
            (trade,), (left,) = peer.trades("TEA"), peer.book("TEA").asks
            print(
                f"{name:<5} sees {trade.quantity} traded at {trade.price}, "
                f"{left.quantity} still offered, root {peer.root.hex()[:16]}"
            )


if __name__ == "__main__":
    trio.run(main)
