"""The effect of web clients on a peer's CPU time and submission latency.

The peer runs in its own process, and submits orders at a steady rate. The benchmark process opens
the connections that read the peer's event stream. Periods with and without readers alternate.
"""

import sys
from functools import partial
from math import inf
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._peer_processes import PeerProcess, open_processes

SETTINGS: dict[str, Any] = {
    "readers": 100,
    "orders_per_s": 50.0,
    "seconds": 6.0,  # of each period
    "turns": 3,
}
GENESIS = gb.Genesis("bench page", [gb.Market("BTC-USD", "0.01", "0.0001")])
START_S = 30.0
REQUEST = b"GET /api/stream?market=BTC-USD HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the peer's CPU time and submission latency with and without web clients."""

    async def start() -> Measures:
        with TemporaryDirectory() as stores:
            async with open_processes(Path(stores), GENESIS) as processes:
                peer = await processes.start("read")
                await peer.ask("open", alone=True)
                async with trio.open_nursery() as nursery:
                    port = await nursery.start(_serve, peer)
                    results = await _interleave(peer, port, settings, seed)
                    nursery.cancel_scope.cancel()
                return results

    return trio.run(start)


async def serve(peer: gb.Peer, port: int) -> None:
    """Serve the peer's web page and API. Runs in the peer's process."""
    from gossipbook.services import web

    sys.setswitchinterval(0.0005)  # as `gossipbook peer` does
    async with web.serve(peer, port=port):
        await trio.sleep_forever()


async def _serve(peer: PeerProcess, task_status: trio.TaskStatus[int]) -> None:
    with trio.socket.socket() as free:
        await free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(peer.ask, "call", limit_s=inf, function="page:serve", port=port))
        while True:
            try:
                await (await trio.open_tcp_stream("127.0.0.1", port)).aclose()
                break
            except OSError:
                await trio.sleep(0.05)
        task_status.started(port)


async def _interleave(
    peer: PeerProcess, port: int, settings: dict[str, Any], seed: int
) -> Measures:
    rate = settings["orders_per_s"]
    submit = partial(peer.ask, "submit", orders_per_s=rate, seed=seed)
    await submit(count=round(2 * rate))  # warm up
    shares: dict[bool, list[float]] = {False: [], True: []}
    delays_ms: dict[bool, list[float]] = {False: [], True: []}
    for turn in range(2 * settings["turns"]):
        is_read = turn % 2 == 1
        async with trio.open_nursery() as nursery:
            if is_read:
                with trio.fail_after(START_S):
                    async with trio.open_nursery() as starting:
                        for _ in range(settings["readers"]):
                            starting.start_soon(nursery.start, _read, port)
            began = await peer.ask("status")
            results = await submit(count=round(settings["seconds"] * rate))
            ended = await peer.ask("status")
            nursery.cancel_scope.cancel()
        assert not results["failures"], results["failures"]
        passed_s = ended["settled_s"] - began["settled_s"]
        shares[is_read].append((ended["processor_s"] - began["processor_s"]) / passed_s)
        delays_ms[is_read] += [
            1_000 * (returned - due) for _, _, due, returned in results["submits"]
        ]
    alone, read = median(shares[False]), median(shares[True])
    alone_ms, read_ms = median(delays_ms[False]), median(delays_ms[True])
    return {
        "unread_core_share": alone,
        "read_core_share": read,
        "read_times": read / alone,
        "unread_submit_ms": alone_ms,
        "read_submit_ms": read_ms,
        "read_submit_times": read_ms / alone_ms,
    }


async def _read(port: int, task_status: trio.TaskStatus[None]) -> None:
    stream = await trio.open_tcp_stream("127.0.0.1", port)
    async with stream:
        await stream.send_all(REQUEST)
        assert b" 200 " in await stream.receive_some(65_536)
        task_status.started()
        while await stream.receive_some(65_536):
            pass
        raise AssertionError("the peer closed a reader's connection")
