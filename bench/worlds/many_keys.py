"""A join after many keys have written, with real peers in virtual time."""

import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from math import inf
from typing import Any

import trio
import trio.testing

import gossipbook as gb
from bench.worlds import Measures
from gossipbook.book.payload import encode_payload, to_instructions
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, Entry, sign_entry
from gossipbook.replica.stored import Write

SETTINGS: dict[str, Any] = {
    "case": "",
    "keys": 400,
    "orders": 1,  # of each key
    "held": 0,  # the orders of each key that the peer has already, because it returns
    "servers": 1,
    "bytes_per_s": 32_000,
    "witness": False,  # the first server is the sole witness
    "pruned": False,  # it has pruned the orders, so that the join is a state sync
    "limit_s": 90.0,
}

ORDERS = [gb.LimitOrder("TEA", side, price=50, quantity=1) for side in ("buy", "sell")]
FIRST_MS = 1_767_000_000_000  # a few days before virtual time begins
CHECKPOINT_EVERY = 256


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure a join, and relate its costs to those with a tenth of the keys."""
    tenth = {**settings, "keys": settings["keys"] // 10}
    measure_join({**settings, "keys": 1}, seed)  # which runs the deferred imports
    few, many = measure_join(tenth, seed), measure_join(settings, seed)
    return {
        **many,
        "key_bytes_times": many["key_bytes"] / few["key_bytes"],
        "key_cpu_times": many["key_cpu_us"] / few["key_cpu_us"],
    }


def measure_join(
    settings: dict[str, Any], seed: int, config: gb.GossipConfig | None = None
) -> dict[str, float]:
    """Measure one join of a peer with this configuration."""
    clock = trio.testing.MockClock(autojump_threshold=0)
    return trio.run(_join, settings, seed, config or gb.GossipConfig(), clock=clock)


async def _join(settings: dict[str, Any], seed: int, config: gb.GossipConfig) -> dict[str, float]:
    genesis, key_count = _genesis(settings), settings["keys"]
    entries = history(genesis, key_count=key_count, order_count=settings["orders"])
    link = gb.Link(latency=(0.025, 0.025), bandwidth=settings["bytes_per_s"], tcp=True)
    network = gb.MemoryNetwork(link=link, seed=seed)
    names: list[str] = []
    async with AsyncExitStack() as stack:

        async def start(store: gb.MemoryStore, **options: Any) -> gb.Peer:
            key, name = _key(len(names)), f"peer{len(names)}"
            options.update(transport=network.transport(name), bootstrap=[*names], alone=not names)
            names.append(name)
            peer = gb.open_peer(genesis, key, store=store, seed=seed + len(names), **options)
            return await stack.enter_async_context(peer)

        servers = [
            await start(await _store(genesis, number, entries))
            for number in range(settings["servers"])
        ]
        if settings["pruned"]:
            for _ in range(3 * CHECKPOINT_EVERY // 64):
                await servers[0].place(ORDERS * 32)
        await trio.sleep(3)
        held = [entry for entry in entries if entry.seq < settings["held"]]
        store = await _store(genesis, len(servers), held)
        began_s, began_cpu_s = trio.current_time(), time.process_time()
        began_bytes = network.counters.message_bytes
        peer = await start(store, config=config)
        with trio.move_on_after(settings["limit_s"]) as limit:
            await peer.wait_until_caught_up()
        return {
            "joined_s": inf if limit.cancelled_caught else trio.current_time() - began_s,
            "missing_entries": servers[0].entry_count - peer.entry_count,
            "key_bytes": (network.counters.message_bytes - began_bytes) / key_count,
            "key_cpu_us": (time.process_time() - began_cpu_s) * 1e6 / key_count,
        }


def history(genesis: gb.Genesis, *, key_count: int, order_count: int) -> list[Entry]:
    """Return the entries of keys that have each placed some orders, one key after another."""
    entries: list[Entry] = []
    for number in range(key_count):
        author, prev = _key(100 + number), NO_ENTRY
        for seq in range(order_count):
            instructions = to_instructions(ORDERS[len(entries) % 2], genesis, author.peer_id)
            entry = sign_entry(
                author,
                network_id=genesis.network_id,
                seq=seq,
                prev=prev,
                hlc=hlc_at(FIRST_MS + len(entries)),
                payload=encode_payload(instructions),
            )
            entries.append(entry)
            prev = entry.id
    return entries


def _genesis(settings: dict[str, Any]) -> gb.Genesis:
    options: dict[str, Any] = {}
    if settings["witness"]:
        options["witnesses"] = [_key(0).peer_id]
    if settings["pruned"]:
        options["checkpoint_every"] = CHECKPOINT_EVERY
    return gb.Genesis("exchange", [gb.Market("TEA")], **options)


async def _store(genesis: gb.Genesis, number: int, entries: Sequence[Entry]) -> gb.MemoryStore:
    store = gb.MemoryStore()
    if entries:
        async with store.open(genesis, _key(number).peer_id) as opened:
            await opened.write(Write(entries=list(entries)))
    return store


def _key(number: int) -> gb.Keypair:
    return gb.Keypair.from_seed(number.to_bytes(32, "big"))
