"""Runs real peers on a memory network in virtual time. One peer is a server, and the others may be
behind NAT.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import Any

import trio
import trio.testing

import gossipbook as gb
from bench.worlds import Measures

TIMEOUT_S = 900


@dataclass
class Group:
    """The running peers and their network. All bootstrap from peer 0, the server."""

    network: gb.MemoryNetwork
    peers: list[gb.Peer]
    open: Callable[[int], Awaitable[gb.Peer]]


def in_virtual_time(main: Callable[..., Awaitable[Measures]], *arguments: Any) -> Measures:
    """Run a measurement under trio's autojump clock."""
    return trio.run(main, *arguments, clock=trio.testing.MockClock(autojump_threshold=0))


def link_of(round_trip_ms: float, kbit_per_s: float | None = None) -> gb.Link:
    """Return a link model with this round-trip time and bandwidth, and no jitter."""
    bandwidth = None if kbit_per_s is None else kbit_per_s * 125
    return gb.Link(latency=(round_trip_ms / 2_000,) * 2, bandwidth=bandwidth)


@asynccontextmanager
async def open_group(
    peers: int, witnesses: int, link: gb.Link, seed: int, *, nat: bool, absent: int = 0
) -> AsyncIterator[Group]:
    """Start the members, except for the last ``absent`` ones. Then place an order, and wait until
    it is final.
    """
    keys = [gb.Keypair.from_seed(f"{seed} {index}".encode().ljust(32)) for index in range(peers)]
    ids = [key.peer_id for key in keys]
    genesis = gb.Genesis("homes", [gb.Market("TEA")], members=ids, witnesses=ids[:witnesses])
    network = gb.MemoryNetwork(seed=seed, link=link)
    async with AsyncExitStack() as stack:

        async def open_peer(index: int) -> gb.Peer:
            opening = gb.open_peer(
                genesis,
                keys[index],
                transport=network.transport(str(index), dialable=not (nat and index)),
                bootstrap=["0"] if index else [],
                alone=index == 0,
                seed=seed * 1_000 + index,
            )
            return await stack.enter_async_context(opening)

        group = Group(network, [await open_peer(at) for at in range(peers - absent)], open_peer)
        await trio.sleep(20)
        await time_to_finality(group.peers[-1], 0)
        yield group


async def time_to_finality(peer: gb.Peer, number: int) -> float:
    """Place a buy (even ``number``) or a matching sell, and return the seconds to finality."""
    began_s = trio.current_time()
    with trio.fail_after(TIMEOUT_S):
        await peer.place(gb.LimitOrder("TEA", "sell" if number % 2 else "buy", price=9, quantity=1))
    return trio.current_time() - began_s
