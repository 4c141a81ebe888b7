"""Generates the store and ledger of a real witness, in virtual time.

A gateway signs the orders of any number of authors, and sends them over one link. Most orders rest
near the mid price; the others take slightly more than that quantity, so the book stays small and
there is nearly one trade per order.
"""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds._logs import EPOCH_MS, MIDDLE, Log
from bench.worlds._requests import keypair_of, tune_gc
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import Placement
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.log.entry import encode_run
from gossipbook.peer.connections import FRAME_PREFIX
from gossipbook.randomness import SeededRandom

WITNESS = "witness"
SETTINGS: dict[str, Any] = {
    "trades": 10_000,  # minimum number in the ledger file
    "authors": 16,
    "markets": 1,
    "batch": 1,  # orders per entry
    "sweep_size": 1,  # resting orders per taker order
    "expiring": 0.0,  # the share of orders that have an expiry
    "checkpoint_every": 16_384,
    "directory": "",
}
BURSTS = 16  # one-second bursts per checkpoint interval
DAY_MS = 86_400_000


def genesis_of(settings: dict[str, Any]) -> gb.Genesis:
    """Return the genesis of an open network with one witness."""
    symbols = [f"M{number}-USD" for number in range(settings["markets"])]
    return gb.Genesis(
        "bench ledger",
        [gb.Market(symbol, "0.01", "0.0001") for symbol in symbols],
        witnesses=[keypair_of(WITNESS).peer_id],
        checkpoint_every=settings["checkpoint_every"],
    )


def fill_store(folder: Path, settings: dict[str, Any], seed: int) -> int:
    """Write ``witness.db`` and its ledger file, and return the number of trades in the ledger file.

    Trading stops halfway between two checkpoints.
    """
    tune_gc()
    return trio.run(_trade, folder, settings, seed, clock=MockClock(autojump_threshold=0))


def ledger_bytes(folder: Path) -> int:
    """Return the size of a peer's ledger file."""
    return (folder / f"{WITNESS}.db.ledger").stat().st_size


async def _trade(folder: Path, settings: dict[str, Any], seed: int) -> int:
    genesis, network = genesis_of(settings), gb.MemoryNetwork()
    store, transport = folder / f"{WITNESS}.db", network.transport(WITNESS)
    async with (
        gb.open_peer(
            genesis, keypair_of(WITNESS), alone=True, seed=seed, store=store, transport=transport
        ) as peer,
        network.transport("gateway").open(genesis, keypair_of("gateway")) as gateway,
        trio.open_nursery() as nursery,
    ):
        assert peer.running.finality is not None
        link, replica = await gateway.dial(WITNESS.encode(), None), peer.running.finality.replica
        nursery.start_soon(_discard, link)
        bursts, bursts_left = _bursts(genesis, settings, seed), BURSTS // 2
        while bursts_left:
            await trio.sleep(1)
            await link.send([FRAME_PREFIX + encode_message(News((run,))) for run in next(bursts)])
            trades = sum(total.trades for total in replica.checkpoints[-1].totals)
            bursts_left -= trades >= settings["trades"]
        await trio.sleep(2)
        assert replica.oldest_unsealed_ms() is None and not replica.unwritten
        nursery.cancel_scope.cancel()
        return sum(total.trades for total in replica.checkpoints[-1].totals)


async def _discard(link: Any) -> None:
    while True:
        await link.receive()


def _bursts(genesis: gb.Genesis, settings: dict[str, Any], seed: int) -> Iterator[list[bytes]]:
    """Yield one list of encoded entries for each second of virtual time."""
    random, batch = SeededRandom(seed).child("venue"), settings["batch"]
    logs = [Log(keypair_of(f"author-{at}"), genesis) for at in range(settings["authors"])]
    orders, count = _orders(settings, random), max(1, genesis.checkpoint_every // BURSTS // batch)
    for start_ms in range(EPOCH_MS, EPOCH_MS + DAY_MS, 1_000):
        times_ms = [start_ms + 1_000 * number // count for number in range(count)]
        entries = [random.choice(logs).write(at, [*islice(orders, batch)]) for at in times_ms]
        yield [encode_run([entry]) for entry in entries]


def _orders(settings: dict[str, Any], random: SeededRandom) -> Iterator[Placement]:
    """Yield a random mix of maker and taker orders. Maker orders are priced within 300 ticks of the
    mid price. A tenth of the taker orders are market orders.
    """
    size, below = settings["sweep_size"], random.below
    while True:
        market, side, lots = below(settings["markets"]), below(2), 1 + below(9_999)
        inward = -1 if side else 1
        expires = below(100) < 100 * settings["expiring"]
        end_ms = EPOCH_MS + DAY_MS + below(DAY_MS) if expires else 0
        if below(size + 1):
            yield Placement(market, side, MIDDLE - inward * (1 + below(300)), lots, GTC, end_ms)
        else:
            limit = MIDDLE + inward * 300 if below(10) else 0
            yield Placement(market, side, limit, lots * size * 6 // 5, IOC, end_ms)
