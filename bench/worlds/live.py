"""Throughput and latency of peer processes over TLS, or of a baseline under the same load.

All trading peers are members and witnesses. Two loads can run in sequence, and both call ``place``:

- ``steady``, an open loop: the peers place single orders in round-robin order, at a fixed rate.
- ``flood``, a closed loop: each peer keeps ``in_flight`` requests of ``batch`` orders pending. A
  request completes when it is final at its author, and the next starts immediately.

``_rivals.py`` describes how PySyncObj is configured, and when its requests complete.
``_floor_node.py`` describes the floor: the same signatures, syncs and matching, and nothing else.
"""

import tempfile
from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from time import monotonic, process_time
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._floor_system import measure_floor
from bench.worlds._loads import (
    MARKET,
    PREPARED_ORDERS,
    START_DELAY_S,
    Flood,
    flood_measures,
    steady_measures,
)
from bench.worlds._peer_processes import open_processes
from bench.worlds._requests import (
    POLL_S,
    Answer,
    ask_all,
    gather,
    keypair_of,
    open_linked,
    random_orders,
    wait_until_converged,
)
from bench.worlds._rivals import measure_rival

OURS = "gossipbook"
IDLE_ROLES = "none", "member", "witness"
LINKING_S = 4
STALL_WARNING = "no trade becomes final"

SETTINGS: dict[str, Any] = {
    "system": OURS,  # or "floor", or a system in _rivals.py: "PySyncObj, tuned"
    "peers": 3,
    "durable": True,  # sync to disk before acknowledging; otherwise run in memory
    "directory": "",  # for the stores; by default the temporary directory
    "batch": 16,  # orders per request of the flood
    "in_flight": 256,  # pending requests per peer
    "coalesce": True,  # whether requests may share an entry; if not, each has ``batch`` orders
    "subscribers": False,  # whether each trading peer has a subscriber that reads every update
    "idle": "none",  # a further peer that runs but never trades: "member" or "witness"
    "guests": 0,  # if any, they replace the peers: one of them trades, and a founder is the witness
    "listening": True,  # whether the guests listen
    "flood": {"seconds": 0.0},
    "steady": {"orders_per_s": 200.0, "seconds": 0.0},
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Run the configured loads on gossipbook or on a baseline, and return the measures."""
    if not (settings["flood.seconds"] or settings["steady.seconds"]):
        raise gb.UsageError("nothing to do: set flood.seconds or steady.seconds")
    if settings["idle"] not in IDLE_ROLES:
        raise gb.UsageError(f"idle = {settings['idle']!r}; use one of {', '.join(IDLE_ROLES)}")
    if settings["idle"] != "none" and settings["system"] != OURS:
        raise gb.UsageError(f"{settings['system']} has no idle peers; set idle = 'none'")
    is_flood = settings["idle"] == "none" and not settings["steady.seconds"]
    if settings["guests"] and not (is_flood and settings["system"] == OURS and settings["durable"]):
        raise gb.UsageError("guests run only a durable flood of gossipbook; set guests = 0")
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        if settings["system"] == OURS:
            return trio.run(
                _measure_class if settings["guests"] else _measure, settings, seed, Path(name)
            )
        if settings["system"] == "floor":
            return trio.run(measure_floor, settings, seed, Path(name))
        return trio.run(measure_rival, settings, Path(name))


async def _measure(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    traders = settings["peers"]
    names = [f"peer-{number}" for number in range(traders + (settings["idle"] != "none"))]
    members = [keypair_of(name).peer_id for name in names]
    witnesses = members if settings["idle"] == "witness" else members[:traders]
    genesis = gb.Genesis("bench live", [MARKET], members=members, witnesses=witnesses)
    options = {"listen": "127.0.0.1:0"} | ({} if settings["durable"] else {"store": None})
    async with open_processes(folder, genesis) as processes:
        peers = await gather([partial(processes.start, name) for name in names])
        await open_linked(peers, [options] * len(peers))
        await ask_all(peers[:traders], "submit", count=32, batch=4, until_final=True)  # to warm up
        await wait_until_converged(peers)
        measures: Measures = {}
        if settings["steady.seconds"]:
            measures |= await _steady(peers[:traders], settings, seed)
            await wait_until_converged(peers)
        if settings["flood.seconds"]:
            measures |= await _flood(peers, settings, seed)
        for peer in peers:  # a flood may stall finality: a warning that shows up as latency
            lines = [line for line in peer.stderr_text.splitlines() if STALL_WARNING not in line]
            assert not lines, f"{peer.name} wrote to stderr:\n{peer.stderr_text}"
        return measures


async def _measure_class(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    """Run the closed loop at one guest, and count the CPU time of all peers."""
    names = [f"peer-{number}" for number in range(settings["guests"] + 1)]
    members = [keypair_of(name).peer_id for name in names]
    genesis = gb.Genesis("bench class", [MARKET], members=members, witnesses=members[-1:])
    async with open_processes(folder, genesis) as processes:
        *guests, founder = peers = await gather([partial(processes.start, name) for name in names])
        address = (await founder.ask("open", listen="127.0.0.1:0"))["address"]
        listen = "127.0.0.1:0" if settings["listening"] else None
        await ask_all(guests, "open", listen=listen, bootstrap=[address])
        await trio.sleep(LINKING_S)
        await guests[0].ask("submit", count=4, until_final=True)  # to warm up
        if settings["subscribers"]:
            await ask_all(peers[1:], "start_reading")
        await wait_until_converged(peers)
        return await _flood(peers, settings | {"peers": 1}, seed)


async def _flood(peers: Sequence[Any], settings: dict[str, Any], seed: int) -> Measures:
    """Measure the rate of final orders, the request latency, and the CPU and memory cost."""
    traders = peers[: settings["peers"]]
    await ask_all(traders, "call", function="live:prepare", seed=seed)
    if settings["subscribers"]:
        await ask_all(traders, "start_reading")
    before, load = await ask_all(peers, "status"), Flood.of(settings)
    answers = await ask_all(
        traders, "call", function="live:flood", load=load, coalesce=settings["coalesce"]
    )
    measures, after = flood_measures(load, answers), await wait_until_converged(peers)
    assert after[0]["commands"] - before[0]["commands"] == measures["orders"]
    if settings["guests"]:
        cpu_s = sum(end["cpu_s"] - start["cpu_s"] for start, end in zip(before, after, strict=True))
        measures["cpu_us_per_order"] = 1e6 * cpu_s / (measures["orders"] * len(peers))
        witness_s = after[-1]["cpu_s"] - before[-1]["cpu_s"]
        measures["witness_cpu_us"] = 1e6 * witness_s / measures["orders"]
    if settings["subscribers"]:
        await _wait_until_subscribers_agree(traders)
    return measures | {"peak_mb": max(answer["peak_memory_bytes"] for answer in after) / 1e6}


async def _wait_until_subscribers_agree(peers: Sequence[Any]) -> None:
    """Check that every subscriber has read all trades and all rollbacks."""
    with trio.fail_after(10):
        while len({Decimal(status["traded"]) for status in await ask_all(peers, "status")}) > 1:
            await trio.sleep(POLL_S)


async def _steady(peers: Sequence[Any], settings: dict[str, Any], seed: int) -> Measures:
    """Run the open-loop load, and measure the CPU time and two latencies from each order's
    scheduled submission. One ends when the order is final at its author. The other needs
    subscribers, and ends when all other peers have emitted the order.
    """
    count = round(settings["steady.seconds"] * settings["steady.orders_per_s"])
    each_s = len(peers) / settings["steady.orders_per_s"]
    if settings["subscribers"]:
        await ask_all(peers, "watch")
    start_s = monotonic() + START_DELAY_S
    submitting = [
        partial(
            peer.ask,
            "submit",
            count=len(range(number, count, len(peers))),
            orders_per_s=1 / each_s,
            start_s=start_s + number * each_s / len(peers),
            until_final=True,
            seed=seed,
        )
        for number, peer in enumerate(peers)
    ]
    submitted = await gather(submitting)
    assert not (failures := [text for answer in submitted for text in answer["failures"]]), failures
    visible_s = await _visible_s(peers, submitted, count) if settings["subscribers"] else []
    return steady_measures(visible_s, submitted)


async def _visible_s(peers: Sequence[Any], submitted: Sequence[Answer], count: int) -> list[float]:
    """Return, for each order, the time until the subscribers of all other peers had it."""
    seen = [answer["seen_s"] for answer in await ask_all(peers, "wait_until_seen", count=count)]
    visible_s = []
    for number, (peer, answer) in enumerate(zip(peers, submitted, strict=True)):
        others = seen[:number] + seen[number + 1 :]
        for seq, index, due_s, _ in answer["submits"]:
            name = f"{peer.peer_id.hex()}:{seq}:{index}"
            visible_s.append(max(times[name] for times in others) - due_s)
    return visible_s


# ==================================================================== in a peer's process

_prepared: list[gb.LimitOrder] = []


async def prepare(peer: gb.Peer, seed: int) -> Answer:
    """Generate the orders of the closed-loop load in advance."""
    _prepared[:] = islice(random_orders(peer, seed), PREPARED_ORDERS)
    return {}


async def flood(peer: gb.Peer, load: Sequence[Any], coalesce: bool) -> Answer:
    """Keep requests in flight until ``load.end_s``, then wait until the last one is final."""
    batch, in_flight, start_s, end_s = load
    orders, latencies_s = cycle(_prepared), []
    one_at_a_time = trio.Lock()

    async def place_in_own_entry(request: list[gb.LimitOrder]) -> None:
        async with one_at_a_time:
            receipts = await peer.submit(request)
        await peer.wait_until_final(receipts[-1])

    place = peer.place if coalesce else place_in_own_entry

    async def request_until_end() -> None:
        while (began_s := monotonic()) < end_s:
            await place(list(islice(orders, batch)))
            latencies_s.append(monotonic() - began_s)

    await trio.sleep(max(0.0, start_s - monotonic()))
    began_cpu_s = process_time()
    async with trio.open_nursery() as nursery:
        for _ in range(in_flight):
            nursery.start_soon(request_until_end)
    cpu_s = process_time() - began_cpu_s
    return {"latencies_s": latencies_s, "done_s": monotonic(), "cpu_s": cpu_s}
