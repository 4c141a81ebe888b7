"""The deterministic workloads of the scenario ``work``.

Each takes a size and a seed. They use only public names of gossipbook, so that they also run on
other commits.
"""

import json
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import MissingFeature, _bytecodes
from bench.worlds._bytecodes import Meter
from gossipbook.sim import Cluster

ROOT = Path(__file__).resolve().parents[2]
GENESIS = gb.Genesis("work", [gb.Market("TEA")])
LINKING_S = 5
SETTLING_S = 40  # until the links have their idle rate of pings
PAUSE_S = 0.05  # long enough for every peer to finish with an order
BATCH = 16
START = """
import json, runpy, sys
import trio.testing

_, meter_file, store, seed = sys.argv
meter = runpy.run_path(meter_file)["Meter"]()  # importing its package would import gossipbook


async def main():
    with meter:
        import gossipbook as gb

        genesis = gb.Genesis("work", [gb.Market("TEA")])
        key = gb.Keypair.from_seed(bytes(32))
        async with gb.open_peer(genesis, key, store=store, seed=int(seed)) as peer:
            await peer.submit(gb.LimitOrder("TEA", "buy", price=100, quantity=1))


trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True
trio._core._run._r.seed(seed)
trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
print(json.dumps(meter.by_function()))
"""


class Work(NamedTuple):
    """The bytecodes of each function, and the number of operations that they were spent on."""

    by_function: dict[str, int]
    operations: int


def _in_virtual_time(workload: Callable[[int, int], Awaitable[Work]]) -> Callable[[int, int], Work]:
    """Make a workload run in trio, with a seeded scheduler, for which trio has no public API.

    The test kit's runner would replace the timers that a real peer uses.
    """

    def run(size: int, seed: int) -> Work:
        with patch.multiple(trio._core._run, _ALLOW_DETERMINISTIC_SCHEDULING=True, _r=Random(seed)):
            return trio.run(workload, size, seed, clock=MockClock(autojump_threshold=0))

    return run


@_in_virtual_time
async def idle(seconds: int, seed: int) -> Work:
    """Count a second of one of nine idle peers, with four witnesses and 20 resting orders."""
    meter = Meter()
    async with _open_network(9, witnesses=4, seed=seed, on_disk=False) as peers:
        for number in range(20):
            order = gb.LimitOrder("TEA", "buy", price=100 + number, quantity=1)
            await peers[number % len(peers)].submit(order)
        await trio.sleep(SETTLING_S)
        with meter:
            await trio.sleep(seconds)
    return Work(meter.by_function(), len(peers) * seconds)


@_in_virtual_time
async def lone(orders: int, seed: int) -> Work:
    """Count an order with a seal of its own, summed over three witnesses."""
    meter = Meter()
    async with _open_network(3, witnesses=3, seed=seed) as peers:
        await _place_in_turn(peers, 15)
        with meter:
            await _place_in_turn(peers, orders)
    return Work(meter.by_function(), orders)


@_in_virtual_time
async def guests(orders: int, seed: int) -> Work:
    """Count an order with a seal of its own, summed over a host and eight guests behind NAT."""
    meter = Meter()
    async with _open_network(9, witnesses=1, seed=seed, is_star=True) as (_, *traders):
        await _place_in_turn(traders, 16)
        with meter:
            await _place_in_turn(traders, orders)
    return Work(meter.by_function(), orders)


@_in_virtual_time
async def batches(in_flight: int, seed: int) -> Work:
    """Count an order, summed over three witnesses that each keep batches in flight."""
    meter = Meter()
    calls = 2

    async def place_batches(peer: gb.Peer, first: int) -> None:
        for number in range(first, first + calls):
            await peer.place([_order(number * BATCH + index) for index in range(BATCH)])

    async with _open_network(3, witnesses=3, seed=seed) as peers:
        await _place_in_turn(peers, 15)
        with meter:
            async with trio.open_nursery() as nursery:
                for first, peer in enumerate(peers * in_flight):
                    nursery.start_soon(place_batches, peer, first)
    return Work(meter.by_function(), len(peers) * in_flight * calls * BATCH)


@_in_virtual_time
async def gossip(count: int, seed: int) -> Work:
    """Count an order at one of ``count`` peers without witnesses, at one order a second."""
    meter = Meter()
    orders = 3
    async with _open_network(count, witnesses=0, seed=seed, on_disk=False) as peers:
        await _submit_in_turn(peers, 3, pause_s=4)
        with meter:
            await _submit_in_turn(peers, orders, pause_s=1)
    return Work(meter.by_function(), count * orders)


def example(examples: int, seed: int) -> Work:
    """Count an example of a bot's property test, with a fixed schedule of two crashes."""
    if find_spec("hypothesis") is None:
        raise MissingFeature("Hypothesis, which gossipbook.testing needs")
    from gossipbook.testing import Begin, Crash, End, RunFor, Schedule, Submit, run_programs

    async def buyer(peer: gb.Peer) -> None:
        order = gb.LimitOrder("TEA", "buy", price=100, quantity=1)
        await peer.submit(order, client_id=1, retry=True)

    def ordered_once(peers: Sequence[gb.Peer]) -> None:
        assert peers[0].position("TEA").quantity + peers[0].exposure("TEA")["buy"] == 1

    first_crash = RunFor(20), Begin(Crash(0)), Submit(1, (_order(0),)), RunFor(2_000), End(0)
    calm = Submit(2, (_order(1),)), RunFor(1_000)
    second_crash = Begin(Crash(3)), Submit(1, (_order(2),)), RunFor(3_000)
    schedule = Schedule(peers=4, witnesses=4, steps=(*first_crash, *calm, *second_crash))
    run = partial(run_programs, schedule, GENESIS, {0: buyer}, check=ordered_once)
    run(seed=0)  # completes the imports, which with a seed include NumPy
    meter = Meter()
    with meter:
        for own_seed in range(seed * examples, (seed + 1) * examples):
            run(seed=own_seed)
    return Work(meter.by_function(), examples)


def converge(count: int, seed: int) -> Work:
    """Count one of ``count`` simulated peers, which link and then converge on four orders."""

    def simulate(peers: int) -> None:
        cluster = Cluster(GENESIS, peers=peers, seed=seed)
        cluster.run_for(0.25)
        for number in range(4):
            cluster.submit(number % peers, _order(number))
        cluster.run_until_converged()

    simulate(2)  # completes the imports
    meter = Meter()
    with meter:
        simulate(count)
    return Work(meter.by_function(), count)


def start(size: int, seed: int) -> Work:
    """Count a program that imports gossipbook after trio, and submits one order. It has no size."""
    with TemporaryDirectory() as folder:
        for store in ("compiling.db", "counted.db"):  # the first run caches the compiled modules
            arguments = _bytecodes.__file__, f"{folder}/{store}", str(seed)
            output = subprocess.check_output([sys.executable, "-c", START, *arguments], cwd=ROOT)
    return Work(json.loads(output), 1)


@asynccontextmanager
async def _open_network(
    count: int, *, witnesses: int, seed: int, on_disk: bool = True, is_star: bool = False
) -> AsyncIterator[list[gb.Peer]]:
    """Open peers on a memory network. Unlike with ``open_peers``, each verifies every entry."""
    network = gb.MemoryNetwork(seed=seed, link=gb.Link(latency=(0.0002, 0.001)))
    keys = [gb.Keypair.from_seed(index.to_bytes(32)) for index in range(count)]
    ids = [key.peer_id for key in keys]
    genesis = gb.Genesis("work", GENESIS.markets, members=ids, witnesses=ids[:witnesses])
    peers: list[gb.Peer] = []
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(TemporaryDirectory())
        for index, key in enumerate(keys):
            contacts = peers[:witnesses] or peers
            opening = gb.open_peer(
                genesis,
                key,
                transport=network.transport(dialable=index == 0 or not is_star),
                bootstrap=[str(peer.address) for peer in contacts],
                store=f"{folder}/{index}.db" if on_disk else None,
                alone=True,
                seed=seed * count + index,
            )
            peers.append(await stack.enter_async_context(opening))
        await trio.sleep(LINKING_S)
        yield peers


async def _place_in_turn(peers: list[gb.Peer], orders: int) -> None:
    for number in range(orders):
        await peers[number % len(peers)].place(_order(number))
        await trio.sleep(PAUSE_S)


async def _submit_in_turn(peers: list[gb.Peer], orders: int, *, pause_s: float) -> None:
    for number in range(orders):
        await peers[number % len(peers)].submit(_order(number))
        await trio.sleep(pause_s)


def _order(number: int) -> gb.LimitOrder:
    """Return an order of a fixed flow, in which most orders trade."""
    price, quantity = 98 + number * 7 % 5, 1 + number % 3
    return gb.LimitOrder("TEA", "buy" if number % 2 else "sell", price=price, quantity=quantity)
