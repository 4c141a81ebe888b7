"""A program that embeds a peer and trades on a signal: the order book's imbalance.

    python examples/signal_trader.py

A maker quotes around a drifting price. It bids for more than it offers while the price is rising,
and the reverse while it is falling. The trader is a separate peer, linked over TLS, that watches
the book. When bids far outweigh asks at the best levels, it buys, and offers the same quantity
at a higher price. If the imbalance reverses before that offer is filled, it cancels the offer and
sells at the bid.

The trader keeps no state: it reads its position and open orders from its peer. It acts only on
final trades, which can no longer be rolled back. This needs a witness (validator), which is the
maker's peer.
"""

import random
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
PAUSE_S = 0.2  # between decisions, so that rejected orders cannot flood the market
VALID_S = 2  # a signal that could not be acted on for this long is too old


# ---------------------------------------------------------------- the trader


def imbalance(peer: gb.Peer) -> Decimal:
    """Return the imbalance of the best levels, from -1 (only asks) to +1 (only bids)."""
    bids, asks = (sum(level.quantity for level in side) for side in peer.depth("TEA", LEVELS))
    return Decimal(bids - asks) / (bids + asks) if bids + asks else Decimal(0)


async def trade_on_signal(peer: gb.Peer) -> None:
    """Evaluate the signal several times a second, and trade on it."""
    while True:
        await peer.wait_until_caught_up()
        (bids, asks), signal = peer.depth("TEA", 1), imbalance(peer)
        buying = peer.exposure("TEA")["buy"]  # an order from before a restart
        held = peer.position("TEA", final=True).quantity
        if held + buying <= 0 and signal > THRESHOLD and asks:
            await buy(peer, asks[0].price, signal)
        elif held > 0 and signal < -THRESHOLD and bids:
            with trio.move_on_after(VALID_S):
                await close_position(peer, bids[0].price, signal)
        await trio.sleep(PAUSE_S)


async def buy(peer: gb.Peer, price: Decimal, signal: Decimal) -> None:
    """Buy at ``price`` or less, then offer the quantity bought at a higher price."""
    with trio.move_on_after(VALID_S) as timeout:
        bid = await peer.submit(limit("buy", price, SIZE, "ioc"), retry=True)
    if timeout.cancelled_caught:  # nothing was placed
        return
    await peer.wait_until_final(bid)
    if (bought := await left_to_sell(peer)) > 0:  # otherwise the bid was too late, or rejected
        print(f"{signal:+.2f}   buys {bought} at {price}, offers at {price + PROFIT}")
        await peer.submit(limit("sell", price + PROFIT, bought), retry=True)


async def close_position(peer: gb.Peer, price: Decimal, signal: Decimal) -> None:
    """Cancel the offer, and sell the remaining position at the bid."""
    for offer in peer.orders("TEA"):
        await peer.wait_until_final(await peer.submit(gb.CancelOrder(offer.order_id), retry=True))
    if (held := await left_to_sell(peer)) > 0:  # otherwise the offer was filled before the cancel
        await peer.submit(limit("sell", price, held, "ioc"), retry=True)
        print(f"{signal:+.2f}   cancels the offer, sells {held} at {price}")


async def left_to_sell(peer: gb.Peer) -> Decimal:
    """Return the part of the final position that no earlier order can still sell."""
    await peer.wait_until_caught_up()
    selling = peer.exposure("TEA")["sell"]
    return peer.position("TEA", final=True).quantity - selling


# ---------------------------------------------------------------- the maker


async def make_market(peer: gb.Peer, rng: random.Random) -> None:
    """Quote around a price that drifts, and reverses its direction at random."""
    middle, direction = Decimal("10.00"), 1
    while True:
        if rng.random() < 0.15:
            direction = -direction
        if rng.random() < 0.4:
            middle = max(middle + direction * TICK, 4 * TICK)  # all bids stay positive
        # One entry is atomic, so no peer ever sees the market without quotes.
        commands: list[gb.Command] = [
            gb.CancelOrder(order.order_id) for order in peer.orders("TEA")
        ]
        for side, sign in (("buy", -1), ("sell", 1)):
            for level in (1, 2, 3):
                # The book is thinner on the side towards which the price moves.
                quantity = rng.randint(8, 12) * (1 if sign == direction else 3)
                commands.append(limit(side, middle + sign * level * TICK, quantity))
        await peer.submit(commands, retry=True)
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
