"""Time to finality for a server with members behind NAT, compared with a full mesh."""

from statistics import median
from typing import Any

import trio

from bench.worlds import Measures
from bench.worlds._homes import (
    TIMEOUT_S,
    Group,
    in_virtual_time,
    link_of,
    open_group,
    time_to_finality,
)

SETTINGS: dict[str, Any] = {"peers": 5, "round_trip_ms": 50, "placed_orders": 40, "apart_s": 60}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the time to finality, and to relink and recover after a partition."""
    return in_virtual_time(_compare, settings, seed)


async def _compare(settings: dict[str, Any], seed: int) -> Measures:
    peers, link = settings["peers"], link_of(settings["round_trip_ms"])
    measures: Measures = {}
    for name in "mesh", "nat":
        async with open_group(peers, peers, link, seed, nat=name == "nat") as group:
            measures[f"{name}_final_s"] = await _median_s(group, settings["placed_orders"])
            group.network.partition([str(index) for index in range(peers // 2)])
            await trio.sleep(settings["apart_s"])
            group.network.heal()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_measure_relinking, group, measures, f"{name}_relink_s")
                measures[f"{name}_recovery_s"] = await time_to_finality(group.peers[-1], 0)
    return measures | {"times_mesh": measures["nat_final_s"] / measures["mesh_final_s"]}


async def _measure_relinking(group: Group, measures: Measures, name: str) -> None:
    """Record the seconds until every peer is linked to all others, directly or by a tunnel."""
    began_s = trio.current_time()
    with trio.fail_after(TIMEOUT_S):
        while any(len(peer.peers()) < len(group.peers) - 1 for peer in group.peers):
            await trio.sleep(0.05)
    measures[name] = trio.current_time() - began_s


async def _median_s(group: Group, orders: int) -> float:
    homes, times_s = group.peers[1:], []
    for number in range(orders):
        await trio.sleep(0.37)
        times_s.append(await time_to_finality(homes[number % len(homes)], number))
    return median(times_s)
