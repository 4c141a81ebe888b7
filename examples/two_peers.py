"""Two peers make one trade, and each computes the same book independently.

    python examples/two_peers.py

Alice offers tea and Bob buys some. There is no central exchange: each peer matches the two orders
itself. Both are witnesses (validators), so once they agree, the trade is final and can never be
rolled back.
"""

import trio

import gossipbook as gb

ALICE, BOB = gb.Keypair.generate(), gb.Keypair.generate()
GENESIS = gb.Genesis(
    "two peers",
    [gb.Market("TEA", tick_size="0.05")],
    members={"alice": ALICE.peer_id, "bob": BOB.peer_id},
)


async def main() -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.005, 0.05)))
    at_alice, at_bob = network.transport("alice"), network.transport("bob")
    async with (
        gb.open_peer(GENESIS, ALICE, transport=at_alice) as alice,
        gb.open_peer(GENESIS, BOB, transport=at_bob, bootstrap=["alice"]) as bob,
    ):
        with trio.fail_after(10):
            offer = await alice.place(gb.LimitOrder("TEA", "sell", price="9.50", quantity=10))
            print(f"alice: {offer}")
            bought = await bob.place(gb.LimitOrder("TEA", "buy", price="9.60", quantity=4))
            print(f"bob:   {bought}")
            await gb.wait_until_equal([alice, bob])

        for name, peer in (("alice", alice), ("bob", bob)):
            (trade,), (left,) = peer.trades("TEA", final=True), peer.book("TEA").asks
            print(
                f"{name:<5} sees {trade.quantity} traded at {trade.price}, "
                f"{left.quantity} still offered, root {peer.root.hex()[:16]}"
            )


if __name__ == "__main__":
    trio.run(main)
