"""The end of a long partition, at real peers on a memory network.

From the heal on, the virtual clock advances by each peer's share of the CPU time. So pauses and
timeouts act as if each peer had a core of this machine.
"""

import logging
import time
from random import Random
from typing import Any

import trio
import trio.testing

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import crossing_order
from bench.worlds._phase import random_phase_s

SETTINGS: dict[str, Any] = {
    "case": "",
    "orders": 10_000,
    "peers": 2,
    "witnesses": 0,
    "reader": "subscriber",
    "newcomer": False,
    "relayed": False,
}
"""The first peer has the ``reader``: "subscriber", "poller" or "none". A ``newcomer`` is alone on
its side, and writes nothing. If ``relayed``, the first peer can reach only the second.
"""

LINK = gb.Link(latency=(0.01, 0.012), bandwidth=2e6, tcp=True)
APART_S = 20  # long enough for the links to close
POLL_S = 0.1
LIMIT_S = 600


def run(settings: dict[str, Any], seed: int) -> Measures:
    if settings["reader"] not in ("subscriber", "poller", "none"):
        raise gb.UsageError(
            f"invalid reader={settings['reader']!r}; use subscriber, poller or none"
        )
    logging.disable(logging.WARNING)
    try:
        return trio.run(_run, settings, seed, clock=trio.testing.MockClock(autojump_threshold=0))
    finally:
        logging.disable(logging.NOTSET)


async def _run(settings: dict[str, Any], seed: int) -> Measures:
    random, order_count = Random(seed), settings["orders"]
    network = gb.MemoryNetwork(link=LINK, seed=seed)
    genesis = gb.Genesis("heal", [gb.Market("TEA")])
    opening = gb.open_peers(
        genesis, settings["peers"], network=network, witnesses=settings["witnesses"], seed=seed
    )
    async with opening as peers, trio.open_nursery() as nursery:
        first = peers[0]
        split = 1 if settings["newcomer"] else (len(peers) + 1) // 2
        network.partition(peers[:split], peers[split:])
        await trio.sleep(APART_S)
        await _trade(peers[1:] if settings["newcomer"] else peers, order_count, random)
        await gb.wait_until_equal(peers[:split])
        await gb.wait_until_equal(peers[split:])
        nursery.start_soon(_read, first, settings["reader"])
        await trio.sleep(1 + random_phase_s(seed))
        before, began_s = first.statistics(), time.process_time()
        cores = _Cores(len(peers))
        trio.lowlevel.add_instrument(cores)
        if settings["relayed"]:
            network.partition(peers[:2], peers[1:])
        else:
            network.heal()
        with trio.fail_after(LIMIT_S):
            await _converge(peers, order_count)
        cpu_s, after = time.process_time() - began_s, first.statistics()
        nursery.cancel_scope.cancel()
    return {
        "heal_cpu_us": 1e6 * cpu_s / order_count,
        "matched_times": (after.applied_commands - before.applied_commands) / order_count,
        "longest_step_s": cores.longest_step_s,
    }


async def _trade(authors: list[gb.Peer], order_count: int, random: Random) -> None:
    """Submit single orders. The authors' rates differ, so their chunks span different times."""
    for number in range(order_count):
        (author,) = random.choices(authors, [2 + index % 2 for index in range(len(authors))])
        await author.submit(crossing_order(random))
        if number % 50 == 0:
            await trio.sleep(0.05)


async def _read(peer: gb.Peer, reader: str) -> None:
    if reader == "subscriber":
        async with peer.subscribe("TEA", history=False) as updates:
            async for _ in updates:
                pass
    while reader == "poller":
        peer.depth("TEA")
        await trio.sleep(POLL_S)


async def _converge(peers: list[gb.Peer], order_count: int) -> None:
    """Wait for equal books, and with witnesses for their finality, without reading them sooner."""
    while any(peer.replica.entry_count < order_count for peer in peers):
        await trio.sleep(POLL_S)
    finalities = [peer.running.finality for peer in peers if peer.running.finality is not None]
    while any(finality.replica.unsealed_authors() for finality in finalities):
        await trio.sleep(POLL_S)
    await gb.wait_until_equal(peers)


class _Cores(trio.abc.Instrument):
    """Advances the virtual clock by the CPU time of each step, divided among ``count`` cores."""

    def __init__(self, count: int) -> None:
        self.longest_step_s = 0.0
        self._count = count
        self._began_s = time.process_time()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._began_s = time.process_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        clock, step_s = trio.lowlevel.current_clock(), time.process_time() - self._began_s
        assert isinstance(clock, trio.testing.MockClock)
        clock.jump(step_s / self._count)
        self.longest_step_s = max(self.longest_step_s, step_s)
