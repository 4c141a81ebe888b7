"""A live price ladder, built only from the incremental updates of ``Depth``.

    python examples/live_ladder.py

Three peers trade at random. Ann, the sole witness (validator), is partitioned for a while, so the
others' trades stay tentative. A fourth peer only watches. Its ladder never reads the book: it sets
the new quantity at each price that changes, also when the partition heals and trades are busted
(rolled back). At the end, the ladder is compared with the book, level by level.
"""

import random
from contextlib import AsyncExitStack
from decimal import Decimal

import trio

import gossipbook as gb
from gossipbook.market_data import Depth

KEYS = {name: gb.Keypair.generate() for name in ("watcher", "ann", "ben", "cat")}
GENESIS = gb.Genesis(
    "live ladder", [gb.Market("TEA", tick_size="0.05")], witnesses=[KEYS["ann"].peer_id]
)
MIDDLE, TICK = Decimal("10.00"), Decimal("0.05")
COMMANDS_PER_PHASE = 25

Quantities = dict[Decimal, Decimal]  # by price


async def follow(peer: gb.Peer, bids: Quantities, asks: Quantities) -> None:
    """Keep both sides of the ladder up to date until the peer is closed."""
    async with peer.subscribe("TEA", aggregate=Depth()) as changes:
        async for change in changes:
            for side, changed in ((bids, change.bids), (asks, change.asks)):
                side.update(changed)
                for price in [price for price, quantity in changed.items() if not quantity]:
                    del side[price]


def show(title: str, bids: Quantities, asks: Quantities, levels: int = 5) -> None:
    """Print the best levels as bars."""
    best = [("ask", price, asks[price]) for price in sorted(asks)[:levels]][::-1]
    best += [("bid", price, bids[price]) for price in sorted(bids, reverse=True)[:levels]]
    print(f"\n{title}")
    for label, price, quantity in best:
        print(f"  {label} {price:>6}  {'#' * (1 + int(quantity) // 3)} {quantity}")


async def main() -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.005, 0.05)))
    async with AsyncExitStack() as stack:
        peers: list[gb.Peer] = []
        for name, key in KEYS.items():
            opening = gb.open_peer(
                GENESIS,
                key,
                transport=network.transport(name),
                bootstrap=["watcher"] if peers else [],
            )
            peers.append(await stack.enter_async_context(opening))
        with trio.fail_after(30):
            await watch_a_market(network, *peers)


async def watch_a_market(network: gb.MemoryNetwork, watcher: gb.Peer, *traders: gb.Peer) -> None:
    bids: Quantities = {}
    asks: Quantities = {}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow, watcher, bids, asks)

        await everybody_trades(traders, seed=1)
        show("everybody trades", bids, asks)

        network.partition(["ann"])
        await everybody_trades(traders, seed=2)
        show("ann is cut off, and keeps trading", bids, asks)

        network.heal()
        await gb.wait_until_equal([watcher, *traders])
        book = watcher.book("TEA")
        while (bids, asks) != tuple(
            {level.price: level.quantity for level in side} for side in (book.bids, book.asks)
        ):
            await trio.sleep(0.01)  # the last updates are still being read
        show("the network has healed, and the ladder equals the book", bids, asks)
        nursery.cancel_scope.cancel()

    counts = watcher.statistics()
    print(f"\n{counts.trades} trades stand, {counts.busted_trades} were busted")


async def everybody_trades(traders: tuple[gb.Peer, ...], seed: int) -> None:
    async with trio.open_nursery() as nursery:
        for number, trader in enumerate(traders):
            nursery.start_soon(trade, trader, random.Random(10 * seed + number))


async def trade(trader: gb.Peer, rng: random.Random) -> None:
    """Place orders around the mid price, and amend or cancel some of them."""
    for _ in range(COMMANDS_PER_PHASE):
        await trio.sleep(rng.uniform(0.005, 0.025))
        resting, quantity, draw = trader.orders("TEA"), rng.randint(1, 9), rng.random()
        if resting and draw < 0.15:
            await trader.submit(gb.CancelOrder(rng.choice(resting).order_id), retry=True)
        elif resting and draw < 0.3:
            order_id = rng.choice(resting).order_id
            await trader.submit(gb.ReplaceOrder(order_id, quantity=quantity), retry=True)
        else:
            side, sign = rng.choice([("buy", -1), ("sell", 1)])
            price = MIDDLE + sign * rng.randint(-3, 5) * TICK
            order = gb.LimitOrder("TEA", side, price=price, quantity=quantity)
            await trader.submit(order, retry=True)


if __name__ == "__main__":
    trio.run(main)
