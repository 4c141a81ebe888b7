"""Tells systemd that a peer runs and does not hang, and whether it is healthy.

For units with ``Type=notify``; without systemd nothing is sent. ``systemctl status`` shows what is
wrong with the peer. With ``WatchdogSec=``, systemd restarts a process that hangs, but none that
only waits for others.
"""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio

from gossipbook.peer_view import PeerView
from gossipbook.services.health import problems, warnings

LOOK_S = 10.0


@asynccontextmanager
async def notify(peer: PeerView) -> AsyncIterator[None]:
    """Send READY, and then the peer's status during the block. Enter it after every listener."""
    if "NOTIFY_SOCKET" not in os.environ:
        yield
        return
    watchdog_s = int(os.environ.get("WATCHDOG_USEC", 0)) / 1e6
    async with trio.open_nursery() as nursery:
        send("READY=1")
        nursery.start_soon(report, peer, min(LOOK_S, watchdog_s / 3 or LOOK_S))
        yield
        nursery.cancel_scope.cancel()
    send("STOPPING=1\nSTATUS=saying goodbye")


async def report(peer: PeerView, every_s: float) -> None:
    while True:
        text = "; ".join([*(problems(peer).values() or ["well"]), *warnings(peer).values()])
        send(f"WATCHDOG=1\nSTATUS={' '.join(text.split())}")
        await trio.sleep(every_s)


def send(state: str) -> None:
    """Send one datagram, as sd_notify(3) describes it. It is lost if systemd does not read it."""
    address = os.environ["NOTIFY_SOCKET"]
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.sendto(state.encode(), f"\0{address[1:]}" if address[0] == "@" else address)
