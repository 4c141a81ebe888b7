"""A market maker that quotes around a fair value, and skews its quotes against its inventory.

    python examples/market_maker.py

New quotes replace the old ones atomically, in one entry, so the market always has quotes. They
expire after 30 s, in case the maker crashes. The more the maker has bought, the lower it quotes.
Its position never exceeds a limit, even if an old quote fills before its cancel is final. The time
to compute a quote does not grow with the trading history. The customer is another peer that buys
and sells at random, and waits for each final result.
"""

import random
from datetime import timedelta

import trio

import gossipbook as gb

MAKER, CUSTOMER = gb.Keypair.generate(), gb.Keypair.generate()
TEA = gb.Market("TEA", tick_size="0.05")
MEMBERS = {"maker": MAKER.peer_id, "customer": CUSTOMER.peer_id}
GENESIS = gb.Genesis("market maker", [TEA], members=MEMBERS, witnesses=MEMBERS.values())
SIZE, LIMIT = 10, 40
LIFETIME = timedelta(seconds=30)
VALID_S = 5  # a value that could not be quoted for this long is too old


async def quote(maker: gb.Peer, value: float) -> None:
    """Replace the maker's quotes with a bid and an ask around ``value``.

    This waits while the peer cannot sign. If it is cancelled, it has changed nothing.
    """
    await maker.wait_until_caught_up()
    exposure, held = maker.exposure("TEA"), maker.position("TEA", final=True).quantity
    cancels = [gb.CancelOrder(order.order_id) for order in maker.orders("TEA")]
    quotes = []
    for side, sign in (("buy", 1), ("sell", -1)):
        price = TEA.round_price(value - 0.01 * float(held) - 0.1 * sign, side)
        size = min(SIZE, LIMIT - sign * held - exposure[side])
        if size > 0:
            terms = {"price": price, "quantity": size, "post_only": True, "expires": LIFETIME}
            quotes.append(gb.LimitOrder("TEA", side, **terms))
    if cancels or quotes:
        await maker.submit(cancels + quotes, retry=True)
    shown = ", ".join(f"{order.side} {order.quantity} at {order.price}" for order in quotes)
    print(f"worth {value:5.2f}, {held:3} held: {shown}")


async def main() -> None:
    network, rng, value = gb.MemoryNetwork(), random.Random(1), 10.0
    at_maker, at_customer = network.transport("maker"), network.transport("customer")
    async with (
        gb.open_peer(GENESIS, MAKER, transport=at_maker) as maker,
        gb.open_peer(GENESIS, CUSTOMER, transport=at_customer, bootstrap=["maker"]) as customer,
    ):
        for _ in range(10):
            with trio.move_on_after(VALID_S):
                await quote(maker, value)
            await gb.wait_until_equal([maker, customer])
            side, quantity = rng.choice(["buy", "sell"]), rng.randint(1, 10)
            result = await customer.place(
                gb.MarketOrder("TEA", side, quantity=quantity), retry=True
            )
            print(f"  the customer has placed: {result}")
            await gb.wait_until_equal([maker, customer])
            value += rng.gauss(0, 0.05)
        await maker.cancel_orders("TEA")
        await gb.wait_until_equal([maker, customer])  # the customer closes first
        print(f"{len(maker.fills('TEA'))} fills, {len(maker.orders())} orders left")


if __name__ == "__main__":
    trio.run(main)
