"""State sync of a large book by a new peer behind NAT, over a slow link."""

from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._homes import TIMEOUT_S, in_virtual_time, link_of, open_group
from gossipbook.finality.replica.replica import as_sealed

SETTINGS: dict[str, Any] = {"resting": 32_768, "kbit_per_s": 256, "round_trip_ms": 300}

OFFERS = [gb.LimitOrder("TEA", "sell", price=100 + step, quantity=1) for step in range(256)]


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the state sync of a new peer. Compare the bytes transferred with the checkpoint size,
    and the time with the minimum that the link's bandwidth allows.
    """
    return in_virtual_time(_measure, settings, seed)


async def _measure(settings: dict[str, Any], seed: int) -> Measures:
    link = link_of(settings["round_trip_ms"], settings["kbit_per_s"])
    async with open_group(2, 1, link, seed, nat=True, absent=1) as group:
        (server,) = group.peers
        for _ in range(settings["resting"] // len(OFFERS)):
            await server.place(OFFERS)
        await trio.sleep(5)
        size_bytes = sum(map(len, as_sealed(server.running.replica).checkpoints[-1].parts))
        began_s = trio.current_time()
        newcomer = await group.open(1)
        with trio.fail_after(TIMEOUT_S):
            await newcomer.wait_until_caught_up()
        took_s = trio.current_time() - began_s
        assert newcomer.root == server.root, "the new peer caught up with a different book"
        received_bytes = sum(newcomer.statistics().gossip.received_bytes.values())
    return {
        "checkpoint_mb": size_bytes / 1e6,
        "joined_s": took_s,
        "times_checkpoint": received_bytes / size_bytes,
        "times_line": took_s / (size_bytes / (settings["kbit_per_s"] * 125)),
    }
