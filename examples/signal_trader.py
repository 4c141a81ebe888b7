"""A program that embeds a peer and trades on a signal: the order book's imbalance.

    python examples/signal_trader.py

A maker quotes around a drifting price. It bids for more than it offers while the price is rising,
and the reverse while it is falling. The trader is a separate peer, linked over TLS, that follows
`subscribe`. When bids far outweigh asks at the best levels, it buys, and offers the same quantity
at a higher price. If the imbalance reverses before that offer is filled, it cancels the offer and
sells at the bid.

The trader keeps no state: it reads its position and open orders from its peer. It acts only on
final results: ``place`` returns once an order's trades can no longer be rolled back. This needs a
witness (validator), which is the maker's peer.
"""

import random
from contextlib import suppress
from decimal import Decimal

import trio

import gossipbook as gb

MAKER = gb.Keypair.generate()
GENESIS = gb.Genesis(
    "signal trader", [gb.Market("TEA", tick_size="0.05")], witnesses=[MAKER.peer_id]
)
TICK = Decimal("0.05")
SECONDS = 4

LEVELS = 3  # price levels per side that count for the signal
THRESHOLD = Decimal("0.3")  # of the imbalance, which ranges from -1 (only asks) to +1 (only bids)
SIZE = 5
PROFIT = 2 * TICK


# ---------------------------------------------------------------- the trader


def imbalance(peer: gb.Peer) -> Decimal:
    """Return the imbalance of the best levels, from -1 (only asks) to +1 (only bids)."""
    bids, asks = (sum(level.quantity for level in side) for side in peer.depth("TEA", LEVELS))
    return Decimal(bids - asks) / (bids + asks) if bids + asks else Decimal(0)


async def trade_on_signal(peer: gb.Peer) -> None:
    """Evaluate the signal after every market update, and trade on it."""
    async with peer.subscribe("TEA") as updates:
        async for _ in updates:
            with suppress(*gb.RETRYABLE_ERRORS):  # as on a full disk; the next update decides anew
                (bids, asks), signal = peer.depth("TEA", 1), imbalance(peer)
                buying = peer.exposure("TEA")["buy"]  # an order from before a restart
                held = peer.position("TEA", final=True).quantity
                if held + buying <= 0 and signal > THRESHOLD and asks:
                    await buy(peer, asks[0].price, signal)
                elif held > 0 and signal < -THRESHOLD and bids:
                    await close_position(peer, bids[0].price, signal)


async def buy(peer: gb.Peer, price: Decimal, signal: Decimal) -> None:
    """Buy at ``price``, then offer the quantity bought at a higher price."""
    bought = await peer.place(limit("buy", price, SIZE, "ioc"))
    if bought.filled:  # otherwise another order took the ask first
        offer = price + PROFIT
        print(f"{signal:+.2f}   buys {bought.filled} at {bought.average_price}, offers at {offer}")
        await peer.place(limit("sell", offer, bought.filled))


async def close_position(peer: gb.Peer, price: Decimal, signal: Decimal) -> None:
    """Cancel the offer, and sell the remaining position at the bid."""
    for cancelled in await peer.cancel_orders("TEA"):
        await peer.wait_until_final(cancelled)
    selling = peer.exposure("TEA")["sell"]
    held = peer.position("TEA", final=True).quantity - selling
    if held > 0:  # otherwise the offer was filled before the cancel
        print(f"{signal:+.2f}   cancels the offer, sells {held} at {price}")
        await peer.place(limit("sell", price, held, "ioc"))


# ---------------------------------------------------------------- the maker


async def make_market(peer: gb.Peer, rng: random.Random) -> None:
    """Quote around a price that drifts, and reverses its direction at random."""
    middle, direction = Decimal("10.00"), 1
    while True:
        if rng.random() < 0.15:
            direction = -direction
        if rng.random() < 0.4:
            middle += direction * TICK
        # One entry is atomic, so no peer ever sees the market without quotes.
        commands: list[gb.Command] = [
            gb.CancelOrder(order.order_id) for order in peer.orders("TEA")
        ]
        for side, sign in (("buy", -1), ("sell", 1)):
            for level in (1, 2, 3):
                # The book is thinner on the side towards which the price moves.
                quantity = rng.randint(8, 12) * (1 if sign == direction else 3)
                commands.append(limit(side, middle + sign * level * TICK, quantity))
        with suppress(*gb.RETRYABLE_ERRORS):  # the next round quotes afresh
            await peer.submit(commands)
        await trio.sleep(0.05)


def limit(
    side: gb.Side, price: Decimal, quantity: Decimal | int, time_in_force: str = "gtc"
) -> gb.LimitOrder:
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity, time_in_force=time_in_force)


# ---------------------------------------------------------------- running both


async def main() -> None:
    opening_maker = gb.open_peer(GENESIS, MAKER, transport=gb.TlsTransport("127.0.0.1:0"))
    async with opening_maker as maker:
        assert maker.address is not None  # because it listens
        opening_own = gb.open_peer(
            GENESIS,
            gb.Keypair.generate(),
            transport=gb.TlsTransport(),  # outbound connections only
            bootstrap=[maker.address],
        )
        async with opening_own as own:
            await own.wait_until_caught_up()  # before it reads prices
            with trio.move_on_after(SECONDS):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(make_market, maker, random.Random(4))
                    nursery.start_soon(trade_on_signal, own)
            await own.cancel_orders()
            with trio.fail_after(10):
                await gb.wait_until_equal([own, maker])
            position = own.position("TEA")
            print(f"\nholds {position.quantity}, cash {position.cash:+}")
            print(f"both hold the same book, root {own.root.hex()[:16]}")


if __name__ == "__main__":
    trio.run(main)
