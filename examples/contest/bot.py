"""A bot of the contest: joins by invitation, quotes until the close, and prints its bill.

    python examples/contest/bot.py INVITATION bob

Put your strategy into ``next_order``. If the bot is killed, the same command resumes it.
"""

import argparse
import logging
import random
from contextlib import suppress

import trio

import gossipbook as gb


def next_order(peer: gb.Peer) -> gb.LimitOrder:
    """Return a random order, at a lower price the more this bot has bought."""
    price = 50 - int(peer.position("KWH").quantity) // 5 + random.randint(-2, 2)
    side = random.choice(["buy", "sell"])
    return gb.LimitOrder("KWH", side, price=max(1, price), quantity=random.randint(1, 3))


async def quote(peer: gb.Peer) -> None:
    while peer.genesis.market("KWH").is_open(peer.now()):
        await peer.wait_until_caught_up()
        cancels = [gb.CancelOrder(order.order_id) for order in peer.orders("KWH")]
        await peer.submit([*cancels, next_order(peer)], retry=True)
        await trio.sleep(0.1)


async def main(invitation: str, folder: str) -> None:
    async with gb.join_market(invitation, folder) as peer:
        print("joined", flush=True)
        try:
            await quote(peer)
        finally:
            with trio.move_on_after(5, shield=True):
                try:
                    await peer.cancel_orders()
                except gb.RETRYABLE_ERRORS as error:  # as on a full disk
                    logging.warning("orders may remain open: %s", error)
        await peer.wait_until_closed("KWH")
        name, bill = peer.all_names.get(peer.peer_id, "this bot"), await peer.bill("KWH")
        print(f"bill of {name}: {bill.quantity:+} kWh, cash {bill.cash:+}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Take part in a trading contest.")
    parser.add_argument("invitation", help="as the host prints it")
    parser.add_argument("folder", help="holds the bot's key and store, and is its name")
    options = parser.parse_args()
    logging.basicConfig(format="%(message)s")
    with suppress(KeyboardInterrupt):
        trio.run(main, options.invitation, options.folder)
