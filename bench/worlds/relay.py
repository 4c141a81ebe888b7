"""Traffic of a server that relays every frame, because all other members are behind NAT."""

from typing import Any

import trio

from bench.worlds import Measures
from bench.worlds._homes import Group, in_virtual_time, link_of, open_group, time_to_finality

SETTINGS: dict[str, Any] = {"peers": 5, "witnesses": 5, "seconds": 20}

HEADER_BYTES = 130
"""Overhead per frame, at one packet each: 4 for framing, 22 for TLS, 52 for TCP/IP, and an ACK."""
MONTH_S = 30 * 86_400
WARM_UP_S = 30  # until all links rest
IDLE_S = 60  # several pings at rest


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the network traffic, first while the market is idle, and then at one order per
    second.
    """
    return in_virtual_time(_measure, settings, seed)


async def _measure(settings: dict[str, Any], seed: int) -> Measures:
    peers, seconds = settings["peers"], settings["seconds"]
    async with open_group(peers, settings["witnesses"], link_of(50), seed, nat=True) as group:
        await trio.sleep(WARM_UP_S)
        before_bytes = _traffic_bytes(group)
        await trio.sleep(IDLE_S)
        idle_bytes = _traffic_bytes(group) - before_bytes
        for number in range(seconds):
            next_s = trio.current_time() + 1
            await time_to_finality(group.peers[1 + number % (peers - 1)], number)
            await trio.sleep_until(next_s)
        order_bytes = _traffic_bytes(group) - before_bytes - idle_bytes
    month_gb, order_kb = idle_bytes / IDLE_S * MONTH_S / 1e9, order_bytes / seconds / 1e3
    return {
        "server_idle_gb": month_gb,
        "server_order_kb": order_kb,
        "home_idle_gb": month_gb / (peers - 1),
        "home_order_kb": order_kb / (peers - 1),
    }


def _traffic_bytes(group: Group) -> int:
    counters = group.network.counters
    return counters.message_bytes + HEADER_BYTES * counters.messages
