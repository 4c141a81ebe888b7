"""The host of a trading contest: invites bots, sets the closing time, and prints their bills.

    python examples/contest/host.py host --bots 2 --seconds 20

Start each bot with the line that this prints. The clock starts once all have joined. If the host is
killed, the same command resumes the contest.
"""

import argparse
import logging
from contextlib import suppress
from datetime import timedelta

import trio

import gossipbook as gb

KWH = gb.Market("KWH", funds=gb.Funds(quantity=100, cash=5_000), max_open_orders=10_000)


async def main(folder: str, listen: str, bots: int, seconds: float) -> None:
    async with gb.start_market(folder, KWH, listen=listen) as peer:
        if peer.genesis.market("KWH").closes is None:
            await wait_for_bots(peer, bots)
            closes = peer.now() + timedelta(seconds=seconds)
            await peer.approve(gb.ListMarket(gb.Market("KWH", closes=closes)))
            print(f"the market closes at {closes:%H:%M:%S} UTC", flush=True)
        await peer.wait_until_closed("KWH")
        await print_bills(peer)
        print("serving bots that return for their bills; stop with Ctrl-C", flush=True)
        await trio.sleep_forever()


async def wait_for_bots(peer: gb.Peer, bots: int) -> None:
    invitation = peer.invite(uses=bots)
    print(f"python examples/contest/bot.py {invitation} NAME", flush=True)
    async with peer.events() as events:
        while len(peer.membership.members) < 1 + bots:
            await anext(events)
    peer.revoke(invitation)


async def print_bills(peer: gb.Peer) -> None:
    for key in peer.membership.members:
        if key != peer.peer_id:
            bill = await peer.bill("KWH", member=key)
            print(f"bill of {peer.all_names[key]}: {bill.quantity:+} kWh, cash {bill.cash:+}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Host a trading contest.")
    parser.add_argument("folder", help="holds the host's key and store")
    parser.add_argument("--listen", default="127.0.0.1:7000", help="0.0.0.0:7000 for a LAN")
    parser.add_argument("--bots", type=int, default=2)
    parser.add_argument("--seconds", type=float, default=20)
    options = parser.parse_args()
    logging.basicConfig(format="%(message)s")
    with suppress(KeyboardInterrupt):
        trio.run(main, options.folder, options.listen, options.bots, options.seconds)
