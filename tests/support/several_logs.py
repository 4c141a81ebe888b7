"""Gives one key several logs, whose numbers do not follow time."""

from contextlib import asynccontextmanager

import trio

import gossipbook as gb

ANN, BOB = 1, 2
TEA = gb.Genesis("several logs", [gb.Market("TEA")])
EPOCH_S = 1_800_000_000


def bid(price):
    return gb.LimitOrder("TEA", "buy", price=price, quantity=1)


def opening(network, number, address, *contacts, **options):
    """Open a peer that signs at once. Its key is as if loaded, so it has no pen of its own."""
    key = gb.Keypair.from_seed(bytes([number]) * 32)
    options |= {"transport": network.transport(address), "bootstrap": contacts, "alone": True}
    return gb.open_peer(TEA, key, clock=lambda: EPOCH_S + trio.current_time(), **options)


@asynccontextmanager
async def ann_after_lost_stores(*runs, **options):
    """Yield Ann's peer and Bob's, after she has bid each run's prices from an empty store, a second
    apart. So the first order of every run is her #1. ``options`` are for her last start.
    """
    network = gb.MemoryNetwork(link=gb.Link(latency=0.001))
    async with opening(network, BOB, "bob") as bob:
        for number, prices in enumerate(runs):
            async with opening(network, ANN, f"ann {number}") as ann:
                for price in prices:
                    await ann.submit(bid(price))
                    await trio.sleep(1)
                ann.join("bob")
                await gb.wait_until_equal([ann, bob])
        async with opening(network, ANN, "ann", "bob", **options) as ann:
            await gb.wait_until_equal([ann, bob])
            yield ann, bob


@asynccontextmanager
async def overlapping_ann(network):
    """Yield Ann's peer and Cat's, which are not linked. Cat holds a log that overlaps Ann's."""
    async with opening(network, ANN, "ann") as ann:
        await ann.submit(bid(1))
        await trio.sleep(1)
        async with opening(network, ANN, "laptop") as laptop, opening(network, 3, "cat") as cat:
            await laptop.submit(bid(2))
            await trio.sleep(1)
            await ann.submit(bid(3))
            laptop.join("cat")
            await gb.wait_until_equal([laptop, cat])
            yield ann, cat
