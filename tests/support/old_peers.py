"""Real peers of a market without witnesses, for tests that run within ``tiny_windows``."""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any
from unittest.mock import patch

import trio
from reference.authors import START_MS
from support.trio_peers import keypair, until

import gossipbook as gb
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.replica.packed.packer import Packer

GENESIS = gb.Genesis("old", [gb.Market("TEA"), gb.Market("RYE")], witnesses=[])
NAMES = "ann", "bob", "cy"
PACE_S = 1.1
"""The time between two calls. It exceeds the tiny window of recent entries."""
HELD_STEP_US = 50_000


def open_named(
    name: str, network: gb.MemoryNetwork | None = None, *, genesis: gb.Genesis = GENESIS, **options
) -> AbstractAsyncContextManager[gb.Peer]:
    """Open a peer whose address is its name, and whose clock is the virtual one."""
    defaults: dict[str, Any] = {"alone": True, "clock": _virtual_clock}
    if network is not None:
        defaults["transport"] = network.transport(name)
    return gb.open_peer(genesis, key_of(name), **defaults | options)


def key_of(name: str) -> gb.Keypair:
    return keypair(NAMES.index(name) + 1)


def _virtual_clock() -> float:
    return START_MS / 1_000 + trio.current_time()


def limit(side: Any, price: int, quantity: int = 1, market: str = "TEA") -> gb.LimitOrder:
    return gb.LimitOrder(market, side, price=price, quantity=quantity)


async def trade(peer: gb.Peer, count: int, *, price: int = 100, market: str = "TEA") -> None:
    """Let a peer trade with itself, once in each call."""
    for _ in range(count):
        await peer.submit([limit(side, price, market=market) for side in ("sell", "buy")])
        await trio.sleep(PACE_S)


def is_replaying(peer: gb.Peer) -> bool:
    return peer.replica.packer.is_replaying


def segment_count(peer: gb.Peer, market: str = "TEA") -> int:
    return len(peer.replica.history(market).segments.all)


@asynccontextmanager
async def replay_held_at(peer: gb.Peer) -> AsyncIterator[None]:
    """Wait until a replay runs at this peer. During the block, the steps of all replays take time
    and achieve nothing, as if the history were very long.
    """
    after = Outbox.after

    def slowly(outbox: Outbox, timer: str, delay_us: int) -> None:
        after(outbox, timer, HELD_STEP_US if timer == "replay" else delay_us)

    with patch.object(Packer, "step", lambda *_: []), patch.object(Outbox, "after", slowly):
        await until(lambda: is_replaying(peer), "a replay begins")
        yield
