"""systemd notifications: readiness, watchdog keep-alives and health status.

For units with ``Type=notify``; without systemd, nothing is sent. ``systemctl status`` shows the
peer's problems. With ``WatchdogSec=``, systemd restarts a process that hangs, but not one that is
only waiting for other peers.
"""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio

from gossipbook.peer.core.view import PeerView
from gossipbook.services.health import problems, warnings

STATUS_INTERVAL_S = 10.0


@asynccontextmanager
async def notify(peer: PeerView) -> AsyncIterator[None]:
    """Send READY to systemd, then status updates until the ``async with`` block ends. Enter the
    block after all listening sockets are open.
    """
    if "NOTIFY_SOCKET" not in os.environ:
        yield
        return
    watchdog_s = int(os.environ.get("WATCHDOG_USEC", 0)) / 1e6
    async with trio.open_nursery() as nursery:
        send("READY=1")
        nursery.start_soon(
            report, peer, min(STATUS_INTERVAL_S, watchdog_s / 3 or STATUS_INTERVAL_S)
        )
        yield
        nursery.cancel_scope.cancel()
    send("STOPPING=1\nSTATUS=disconnecting from peers")


async def report(peer: PeerView, every_s: float) -> None:
    while True:
        text = "; ".join([*(problems(peer).values() or ["well"]), *warnings(peer).values()])
        send(f"WATCHDOG=1\nSTATUS={' '.join(text.split())}")
        await trio.sleep(every_s)


def send(state: str) -> None:
    """Send one datagram, as sd_notify(3) describes it. The datagram is lost if systemd is not
    reading.
    """
    address = os.environ["NOTIFY_SOCKET"]
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.sendto(state.encode(), f"\0{address[1:]}" if address[0] == "@" else address)
