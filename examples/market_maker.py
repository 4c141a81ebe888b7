"""A market maker that quotes around a fair value, and skews its quotes against its inventory.

    python examples/market_maker.py

New quotes replace the old ones atomically, in one entry, so the market always has quotes. They
expire after 30 s, in case the maker crashes. The more the maker has bought, the lower it quotes.
The time to compute a quote does not grow with the trading history. The customer is another peer
that buys and sells at random, and waits for each final result.
"""

import random
from datetime import timedelta

import trio

import gossipbook as gb

MAKER, CUSTOMER = gb.Keypair.generate(), gb.Keypair.generate()
TEA = gb.Market("TEA", tick_size="0.05")
GENESIS = gb.Genesis(
    "market maker", [TEA], members={"maker": MAKER.peer_id, "customer": CUSTOMER.peer_id}
)


async def quote(maker: gb.Peer, value: float) -> None:
    """Replace the maker's quotes with a bid and an ask of ten units each, around ``value``."""
    held = maker.position("TEA").quantity
    quotes: list[gb.Command] = [gb.CancelOrder(order.order_id) for order in maker.orders("TEA")]
    for side, distance in (("buy", -0.1), ("sell", 0.1)):
        price = TEA.round_price(value - 0.01 * float(held) + distance, side)
        quotes.append(
            gb.LimitOrder(
                "TEA", side, price=price, quantity=10, post_only=True, expires=timedelta(seconds=30)
            )
        )
    await maker.submit(quotes)
    print(f"worth {value:5.2f}, {held:3} held: bids {quotes[-2].price}, offers {quotes[-1].price}")


async def main() -> None:
    network, rng, value = gb.MemoryNetwork(), random.Random(1), 10.0
    at_maker, at_customer = network.transport("maker"), network.transport("customer")
    async with (
        gb.open_peer(GENESIS, MAKER, transport=at_maker) as maker,
        gb.open_peer(GENESIS, CUSTOMER, transport=at_customer, bootstrap=["maker"]) as customer,
    ):
        for _ in range(10):
            await quote(maker, value)
            await gb.wait_until_equal([maker, customer])
            side, quantity = rng.choice(["buy", "sell"]), rng.randint(1, 10)
            result = await customer.place(gb.MarketOrder("TEA", side, quantity=quantity))
            print(f"  the customer has placed: {result}")
            await gb.wait_until_equal([maker, customer])
            value += rng.gauss(0, 0.05)
        await maker.cancel_orders("TEA")
        print(f"{len(maker.fills('TEA'))} fills, {len(maker.orders())} orders left")


if __name__ == "__main__":
    trio.run(main)
