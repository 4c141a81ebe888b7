"""Traders that submit once a second, for `lockstep.toml`."""

import random

import trio

import gossipbook as gb


def market(peers):
    return gb.Genesis("shop", [gb.Market("TEA")])


def programs(peers, spread_s):
    async def trade(peer):
        await trio.sleep(random.uniform(0, spread_s))
        while True:
            side = random.choice(["buy", "sell"])
            await peer.submit(gb.LimitOrder("TEA", side, price=100, quantity=1), retry=True)
            await trio.sleep(1)

    return dict.fromkeys(range(peers), trade)
