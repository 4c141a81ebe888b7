"""Both sides of a partition keep trading, and one trade is busted (rolled back) when it heals.

    python examples/healed_partition.py

Alice bids for five. Then Bob is partitioned from the others, and he and Carol both sell to that
bid. Each side sees only its own trade. Bob's order is the earlier one, so Carol's trade is
busted when the partition heals. Her subscription reports this, and her order rests in the book
instead.
"""

import trio

import gossipbook as gb

ALICE, BOB, CAROL = (gb.Keypair.generate() for _ in range(3))
NAMES = {ALICE.peer_id: "alice", BOB.peer_id: "bob", CAROL.peer_id: "carol"}


async def main() -> None:
    market = gb.Market("TEA", tick_size="0.05")
    genesis = gb.Genesis("healed partition", [market])
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.005, 0.05)))
    at_alice, at_bob, at_carol = (network.transport(name) for name in NAMES.values())
    async with (
        gb.open_peer(genesis, ALICE, transport=at_alice) as alice,
        gb.open_peer(genesis, BOB, transport=at_bob, bootstrap=["alice"]) as bob,
        gb.open_peer(genesis, CAROL, transport=at_carol, bootstrap=["alice"]) as carol,
    ):
        with trio.fail_after(20):
            await trade_through_a_partition(network, alice, bob, carol)


async def trade_through_a_partition(
    network: gb.MemoryNetwork, alice: gb.Peer, bob: gb.Peer, carol: gb.Peer
) -> None:
    await alice.submit(gb.LimitOrder("TEA", "buy", price="9.50", quantity=5))
    await gb.wait_until_equal([alice, bob, carol])
    print("alice bids for 5 TEA at 9.50, and all peers have the order")

    async with trio.open_nursery() as nursery:  # ends when Carol's trade is busted
        network.partition(["bob"])
        print("\npartition: bob is cut off from alice and carol")
        offer = gb.LimitOrder("TEA", "sell", price="9.50", quantity=5)
        await bob.submit(offer)
        await trio.sleep(0.1)
        await carol.submit(offer)
        for seller in (bob, carol):
            (trade,) = seller.trades("TEA")
            print(f"  {NAMES[seller.peer_id]} sells, and sees: {describe(trade)}")

        nursery.start_soon(print_until_busted, carol)
        await trio.sleep(0.2)
        network.heal()
        print("\nthe partition heals")

    await gb.wait_until_equal([alice, bob, carol])
    (trade,), (resting,) = alice.trades("TEA"), alice.book("TEA").orders
    print(f"\nall three agree: {describe(trade)}")
    print(f"{NAMES[resting.order_id.author]} still offers {resting.quantity} at {resting.price}")


async def print_until_busted(peer: gb.Peer) -> None:
    """Print new and busted trades, until the first one is busted."""
    name = NAMES[peer.peer_id]
    async with peer.subscribe("TEA") as updates:
        async for update in updates:
            busted = [event for event in update.undone if isinstance(event, gb.Trade)]
            for trade in busted:
                print(f"  {name} receives: busted, {describe(trade)}")
            for event in update.events:
                if isinstance(event, gb.Trade):
                    print(f"  {name} receives: traded, {describe(event)}")
            if busted:
                return


def describe(trade: gb.Trade) -> str:
    return f"{NAMES[trade.seller]} to {NAMES[trade.buyer]}, {trade.quantity} at {trade.price}"


if __name__ == "__main__":
    trio.run(main)
