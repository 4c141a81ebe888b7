"""Trading programs for drawn scenarios, each with another way to begin and end a submit."""

import random
from contextlib import suppress
from itertools import count

import trio

import gossipbook as gb

REFUSALS = *gb.RETRYABLE_ERRORS, gb.IdentityForked, gb.OrderVoided, gb.HistoryForgotten


def market(peers):
    return gb.Genesis("measures", [gb.Market("TEA")])


def programs(peers, traders):
    """Give the last peers these programs, so that a sole witness may have none."""
    return {peers - 1 - index: TRADERS[name] for index, name in enumerate(traders)}


async def quoting(peer):
    while True:
        await _think()
        await _trade(peer, _order())


async def batching(peer):
    if not peer.can_submit:  # after a restart, so this call waits before it submits
        with suppress(*REFUSALS):
            await peer.cancel_orders()
    while True:
        await _think()
        with suppress(*REFUSALS):
            await peer.submit([_order(), _order()])
            await peer.cancel_orders()


async def impatient(peer):
    while True:
        await _think()
        with trio.move_on_after(random.choice([0.001, 0.4, 1.2])):
            await _trade(peer, _order())


async def concurrent(peer):
    async with trio.open_nursery() as nursery:
        while True:
            await _think()
            nursery.start_soon(_trade, peer, _order())


async def repeating(peer):
    """After a restart, it repeats its calls from the first."""
    for client_id in count(1):
        order = gb.LimitOrder("TEA", "sell", price=2, quantity=client_id)
        await _trade(peer, order, client_id=client_id, retry=True)
        await _think()


async def tidy(peer):
    try:
        await quoting(peer)
    finally:
        with trio.move_on_after(1.5) as cleanup:
            cleanup.shield = True
            await _trade(peer, _order())


TRADERS = {
    trader.__name__: trader
    for trader in (quoting, batching, impatient, concurrent, repeating, tidy)
}


async def _trade(peer, order, **options):
    call = peer.place if peer.genesis.witnesses else peer.submit
    with suppress(*REFUSALS):
        await call(order, **options)


async def _think():
    await trio.sleep(random.uniform(0.05, 0.6))


def _order():
    side = random.choice(["buy", "sell"])
    return gb.LimitOrder("TEA", side, price=random.randint(1, 3), quantity=random.randint(1, 2))
