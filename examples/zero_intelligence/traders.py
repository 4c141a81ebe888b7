"""Gode and Sunder's (1993) zero-intelligence traders, which quote at random in a double auction.

Each trader has four units to buy or sell, one at a time, and a limit for each: a buyer's value,
or a seller's cost. A *constrained* trader never quotes beyond its limit. That alone is commonly
reported to realize 97 to 100 % of the possible gains from trade, the market's *efficiency*.

study.toml measures `trader`, test_traders.py property-tests it, and this file deploys it. The last
argument is the trader's index: even ones buy, and odd ones sell. Use three terminals:

    ann$ gossipbook start --as ann --market UNIT
    bob$ python traders.py INVITATION bob 0
    eve$ python traders.py INVITATION eve 1

When Ann types `halt UNIT`, each trader prints its profit.
"""

import argparse
import logging
import random
from contextlib import suppress
from functools import partial
from math import ceil

import trio

import gossipbook as gb

SYMBOL, UNITS, QUOTES_PER_S = "UNIT", 4, 10
LOWEST, EQUILIBRIUM, HIGHEST = 1, 100, 200


async def trader(peer, index, constrained=True):
    """Quote until cancelled. The peer holds all that matters, so a restart continues the period."""
    await peer.wait_until_caught_up()
    latest = None
    while True:
        await trio.sleep(random.expovariate(QUOTES_PER_S))
        # Skip the turn if its price gets old, or if cancel_orders or a read fails for now.
        with trio.move_on_after(1), suppress(*gb.RETRYABLE_ERRORS):
            trades = [trade.id for trade in peer.trades(SYMBOL, last=1)]
            if trades != latest:
                await peer.cancel_orders(SYMBOL)  # a trade ends all quotes
                latest = trades
            await quote(peer, index, constrained)


async def quote(peer, index, constrained):
    """Draw a price for the current unit, and quote it if it improves on the best quote."""
    side = side_of(index)
    exposure, resting = peer.exposure(SYMBOL)[side], peer.orders(SYMBOL)
    unit = ceil(abs(peer.position(SYMBOL, final=True).quantity))
    if unit >= UNITS:
        return

    limit = limits_of(index)[unit]
    bids, asks = peer.depth(SYMBOL, 1)
    if side == "buy":
        price = random.randint(LOWEST, limit if constrained else HIGHEST)
        improves = not bids or price > bids[0].price
    else:
        price = random.randint(limit if constrained else LOWEST, HIGHEST)
        improves = not asks or price < asks[0].price

    if improves and resting:
        await peer.submit(gb.ReplaceOrder(resting[0].order_id, price=price), retry=True)
    elif improves and not exposure:  # until a fill or a cancel is final, it can be rolled back
        await peer.submit(gb.LimitOrder(SYMBOL, side, price=price, quantity=1), retry=True)


def side_of(index):
    return "sell" if index % 2 else "buy"


def limits_of(index):
    """Return a trader's limits, best first. Three units are profitable at the equilibrium."""
    margins = [70 - 24 * unit - 6 * (index // 2 % 4) for unit in range(UNITS)]
    if side_of(index) == "buy":
        return [EQUILIBRIUM + margin for margin in margins]
    return [EQUILIBRIUM - margin for margin in margins]


def profit(peer, index):
    position = peer.position(SYMBOL)
    worth = sum(limits_of(index)[: int(abs(position.quantity))])
    return position.cash + (worth if side_of(index) == "buy" else -worth)


# The functions of the study


def market(peers):
    return gb.Genesis("zero intelligence", [gb.Market(SYMBOL)])


def traders(peers, constrained=True):
    return {index: partial(trader, index=index, constrained=constrained) for index in range(peers)}


def efficiency(cluster):
    """Return the traders' total profit, in per cent of what it is at the equilibrium."""
    indices = range(len(cluster.peers))
    realized = sum(profit(cluster.peers[index], index) for index in indices)
    values = [limit for index in indices[0::2] for limit in limits_of(index)]
    costs = [limit for index in indices[1::2] for limit in limits_of(index)]
    pairs = zip(sorted(values, reverse=True), sorted(costs), strict=False)
    possible = sum(value - cost for value, cost in pairs if value > cost)
    return {"efficiency": 100 * float(realized) / possible}


async def main(invitation, folder, index):
    async with gb.join_market(invitation, folder) as peer:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trader, peer, index)
            await peer.wait_until_closed(SYMBOL)
            nursery.cancel_scope.cancel()
        print(f"{abs(peer.position(SYMBOL).quantity)} units, profit {profit(peer, index)}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=f"Trade {SYMBOL} at random, until it closes.")
    parser.add_argument("invitation", help="as the host prints it")
    parser.add_argument("folder", help="holds the trader's key and store, and is its name")
    parser.add_argument("index", type=int, help="even for a buyer, odd for a seller")
    options = parser.parse_args()
    logging.basicConfig(format="%(message)s")
    with suppress(KeyboardInterrupt):
        trio.run(main, options.invitation, options.folder, options.index)
