"""Two peers trade in an asyncio program, and one subscribes to the trades.

    python examples/beside_asyncio.py

``gossipbook.aio`` runs the peers on trio, in a separate thread. A cancelled call may still have
placed its order, so Bob gives his order a ``client_id`` (idempotency key). After a timeout he can
look up its receipts, and repeat the call safely.
"""

import asyncio

import gossipbook as gb
from gossipbook import aio

ALICE, BOB = gb.Keypair.generate(), gb.Keypair.generate()
GENESIS = gb.Genesis(
    "beside asyncio",
    [gb.Market("TEA", tick_size="0.05")],
    members={"alice": ALICE.peer_id, "bob": BOB.peer_id},
    witnesses=[ALICE.peer_id, BOB.peer_id],
)


async def main() -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.005, 0.05)))
    at_alice, at_bob = network.transport("alice"), network.transport("bob")
    async with (
        asyncio.timeout(20),
        aio.open_peer(GENESIS, ALICE, transport=at_alice) as alice,
        aio.open_peer(GENESIS, BOB, transport=at_bob, bootstrap=["alice"]) as bob,
        asyncio.TaskGroup() as tasks,
    ):
        tasks.create_task(listen(alice))
        offer = gb.LimitOrder("TEA", "sell", price="9.50", quantity=10)
        print("alice places:", await alice.place(offer, retry=True))
        await buy(bob)
    print("both peers are closed, and the thread has ended")


async def listen(alice: aio.Peer) -> None:
    async with alice.subscribe("TEA") as updates:
        async for update in updates:
            for event in update.events:
                if isinstance(event, gb.Trade):
                    print(f"alice receives: {event.quantity} traded at {event.price}")
                    return


async def buy(bob: aio.Peer) -> None:
    bid = gb.LimitOrder("TEA", "buy", price="9.55", quantity=4)
    try:
        async with asyncio.timeout(0.001):  # far too short
            await bob.place(bid, client_id=1, retry=True)
    except TimeoutError:
        receipts = await bob.receipts(1)
        print(f"bob has timed out; orders placed anyway: {len(receipts)}")
    print("bob places:", await bob.place(bid, client_id=1, retry=True))  # never placed twice
    book = await bob.book("TEA")
    print(f"remaining in bob's book: {book.asks[0].quantity}")


if __name__ == "__main__":
    asyncio.run(main())
