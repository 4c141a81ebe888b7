"""The loads of ``live`` on the floor (``_floor_node.py``), with one process per node."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._floor_node import Node
from bench.worlds._loads import MARKET, Flood, Steady, flood_measures, steady_measures
from bench.worlds._peer_processes import open_processes
from bench.worlds._requests import Answer, ask_all, gather


async def measure_floor(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    """Run the loads, and check that every node has matched all orders, with equal books."""
    numbers = range(settings["peers"])
    async with open_processes(folder, gb.Genesis("not used", [MARKET])) as processes:
        nodes = await gather([partial(processes.start, f"node-{me}") for me in numbers])

        async def call_all(function: str, **arguments: Any) -> list[Answer]:
            return await ask_all(nodes, "call", function=f"_floor_system:{function}", **arguments)

        options = {"function": "_floor_system:create", "nodes": len(nodes), "seed": seed}
        options["folder"] = str(folder) if settings["durable"] else None
        ports = await gather([partial(nodes[me].ask, "call", me=me, **options) for me in numbers])
        await call_all("connect", ports=ports)
        measures: Measures = {}
        if settings["steady.seconds"]:
            measures |= steady_measures([], await call_all("steady", load=Steady.of(settings)))
        if settings["flood.seconds"]:
            load = Flood.of(settings)
            measures |= flood_measures(load, await call_all("flood", load=load))
        first, *others = await call_all("book")
    assert all(other == first for other in others), "the books differ"
    assert first["orders"] == len(measures.get("final_s", [])) + measures.get("orders", 0)
    return measures


# ==================================================================== in the process of a node
# These calls block the event loop, which has nothing else to do.

_node: Node


async def create(_: None, me: int, nodes: int, folder: str | None, seed: int) -> int:
    """Create this process's node, and return its port."""
    global _node
    _node = Node(me, nodes, Path(folder, f"node-{me}.journal") if folder else None, seed)
    return _node.port


async def connect(_: None, ports: list[int]) -> None:
    _node.connect(ports)


async def steady(_: None, load: Sequence[Any]) -> Answer:
    """Place this node's share of single orders on schedule."""
    schedule = Steady(*load)
    due_s = [schedule.due_s(_node.me, number) for number in range(schedule.share)]
    answer = _node.trade(due_s, batch=1)
    return {"final_s": answer["latencies_s"], "cpu_s": answer["cpu_s"]}


async def flood(_: None, load: Sequence[Any]) -> Answer:
    """Keep requests in flight until ``load.end_s``, then wait until the last one is final."""
    batch, in_flight, start_s, end_s = load
    return _node.trade([start_s] * in_flight, batch=batch, repeat_until_s=end_s)


async def book(_: None) -> Answer:
    """Return the number of matched orders, and the root of the book."""
    return {"orders": _node.engine.position, "root": _node.engine.digest().root.hex()}
