"""The driver's links: a send queue and two tasks for each connection.

A frame is sent immediately, unless the connection's buffer is full. Then frames wait in a queue.
When the queue exceeds 1 MiB, messages that push new log entries are dropped; anti-entropy delivers
those entries later. Above 16 MiB the link is closed, because the remote peer is not reading.

A frame is one byte with the link version, followed by the message. A transport need not compare
versions, and may lose any frame, so no greeting could keep two releases from reading each other.
"""

import logging
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import inf

import trio

from gossipbook.errors import ConnectionLost, RemoteError
from gossipbook.gossip.framework import interface
from gossipbook.gossip.framework.events import DialRefused
from gossipbook.gossip.framework.interface import (
    LINK_VERSION,
    OTHER_RELEASE,
    PUBLIC,
    Address,
    FailureCause,
    LinkId,
)
from gossipbook.gossip.overlay.flow_control import slowest_round_trip_us
from gossipbook.identity import PeerId, short
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.peer.event_log import EventLog
from gossipbook.transport.interface import Connection
from gossipbook.util.limits import drop_oldest

log = logging.getLogger("gossipbook.links")

FRAME_PREFIX = bytes([LINK_VERSION])

DROP_PUSHES_ABOVE_BYTES = 1024 * 1024
GIVE_UP_ABOVE_BYTES = 16 * 1024 * 1024

TURN_US = 2_000
"""The longest time that a task processes one link's frames before it yields to other tasks."""

READ_UP_TO_BYTES = 64 * 1024
"""The limit on a link's received bytes that await signature verification. Above the limit, the peer
stops reading from the link. The sender then waits instead of retransmitting dropped entries, and a
forged entry is detected before many more are decoded.
"""

ALL_QUEUES_BYTES = 16 * GIVE_UP_ABOVE_BYTES
"""The size limit for all send queues together. Above this limit, a link is closed if its own queue
exceeds ``DROP_PUSHES_ABOVE_BYTES``.
"""

FLUSH_POLL_S = 0.005

FAREWELL_S = 1.0
"""How long a closing link may keep sending its queued frames. When the peer shuts down, the longest
round-trip time of its links is added.
"""


QUIET_S = 900.0
"""A place is reported again only after this long an absence, which outlasts any backoff."""

MAX_REPORTS = 8
"""The budget for any period of ``QUIET_S``."""

MAX_PLACES = 1_024

CURRENT_S = 5.0
"""How long a refusal holds. A peer that we dial repeats it sooner."""


@dataclass(slots=True, eq=False, repr=False)
class _Link:
    """A connection and its send queue."""

    connection: Connection
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_full: bool = False
    """Whether the connection's buffer is full, so that frames are queued in ``outgoing``."""
    outgoing: deque[bytes] = field(default_factory=deque)
    queued_bytes: int = 0
    closing: bool = False
    drop_reason: str = ""
    lost_because: str = "the connection closed"
    violation: bool = False
    cause: FailureCause | None = None
    wake: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)


class Connections:
    """The open links of one peer. Received frames and link changes are passed to the protocol
    through the ``give`` callback.
    """

    def __init__(
        self,
        *,
        protocol: GossipProtocol,
        give: Callable[[interface.Input], None],
        event_log: EventLog,
        other_releases: OtherReleases,
    ) -> None:
        self.queue_drops = 0
        """The number of pushed messages that were dropped because a send queue was full."""
        self._protocol = protocol
        self._give = give
        self._event_log = event_log
        self._other_releases = other_releases
        self._links: dict[LinkId, _Link] = {}
        self._next_link = 1
        self._flushing: dict[_Link, None] = {}  # closing links that are still sending their queues
        self._farewell_s = FAREWELL_S
        self._verified = trio.lowlevel.ParkingLot()

    def queued_bytes(self, link: LinkId) -> int:
        """Return the size of a link's send queue."""
        known = self._links.get(link)
        return 0 if known is None else known.queued_bytes

    def send(self, send: interface.Send) -> None:
        link = self._links.get(send.link)
        if link is None or link.closing:
            return
        frame = FRAME_PREFIX + send.data
        if not link.is_full:
            link.is_full = not link.connection.send_now((frame,))
            if link.is_full:
                link.wake.unpark_all()
            return
        if send.droppable and link.queued_bytes > DROP_PUSHES_ABOVE_BYTES:
            self.queue_drops += 1
            return
        link.outgoing.append(frame)
        link.queued_bytes += len(frame)
        if link.queued_bytes > GIVE_UP_ABOVE_BYTES or self._exceeds_total_limit(link):
            link.lost_because = f"it has not read the last {link.queued_bytes:,} bytes"
            link.scope.cancel()  # LinkDown follows

    def _exceeds_total_limit(self, link: _Link) -> bool:
        if link.queued_bytes <= DROP_PUSHES_ABOVE_BYTES:
            return False
        return sum(other.queued_bytes for other in self._links.values()) > ALL_QUEUES_BYTES

    def drop(self, link_id: LinkId, reason: str, violation: bool) -> None:
        link = self._links.pop(link_id, None)
        if link is not None:
            if violation:
                link.connection.penalize()
            link.closing, link.drop_reason = True, reason
            self._flushing[link] = None
            link.scope.deadline = trio.current_time() + self._farewell_s
            link.wake.unpark_all()

    def resume_reading(self) -> None:
        """Wake the links that stopped reading because too many signatures awaited verification."""
        self._verified.unpark_all()

    async def leave(self, *, saves: bool) -> None:
        """Send a goodbye on each link, and wait a bounded time for the send queues to drain."""
        self._farewell_s += slowest_round_trip_us(self._protocol.links) / 1e6
        self._give(interface.Leave(saves))
        with trio.move_on_after(self._farewell_s):
            while self._flushing:
                await trio.sleep(FLUSH_POLL_S)

    @trio.lowlevel.enable_ki_protection
    async def run_link(
        self,
        connection: Connection,
        address: Address | None,
        *,
        dialled: bool = False,
        via: PeerId | None = None,
    ) -> None:
        """Announce a new link to the protocol, and serve it until it closes."""
        link_id = self._next_link
        self._next_link += 1
        link = self._links[link_id] = _Link(connection)
        process = getattr(connection, "process", b"")  # a user's transport may lack it
        scope = getattr(connection, "scope", PUBLIC)
        scope = scope if isinstance(scope, str) else PUBLIC
        self._give(
            interface.LinkUp(link_id, connection.peer_id, address, dialled, process, via, scope)
        )
        if link.drop_reason:
            now_s = trio.current_time()
            self._event_log.refused(connection.peer_id, link.drop_reason, address, now_s)
        try:
            with link.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._receive_frames, link_id, link, nursery.cancel_scope)
                    await self._send_frames(link)
                    nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + FAREWELL_S):
                await connection.aclose()
            self._flushing.pop(link, None)
        if link.cause is FailureCause.OTHER_RELEASE:
            place = f"peer {short(connection.peer_id)}"
            self._other_releases.report(interface.shown(address) if dialled and address else place)
        if self._links.pop(link_id, None) is not None:
            self._give(interface.LinkDown(link_id, link.lost_because, link.violation, link.cause))

    async def _send_frames(self, link: _Link) -> None:
        """Send queued frames until the link is closing and its queue is empty."""
        try:
            while True:
                while link.is_full:
                    frames = list(link.outgoing)
                    link.outgoing.clear()
                    await link.connection.send(frames)
                    link.queued_bytes -= sum(map(len, frames))
                    link.is_full = bool(link.outgoing)
                if link.closing:
                    return
                await link.wake.park()
        except ConnectionLost:
            pass

    @trio.lowlevel.enable_ki_protection
    async def _receive_frames(self, link_id: LinkId, link: _Link, scope: trio.CancelScope) -> None:
        try:
            while not link.closing:
                turn_began_us = None
                for frame in await _receive(link.connection):
                    if frame[:1] != FRAME_PREFIX:
                        link.lost_because, link.cause = OTHER_RELEASE, FailureCause.OTHER_RELEASE
                        scope.cancel()
                        return
                    self._give(interface.Received(link_id, frame[1:]))
                    now_us = self._protocol.now_us
                    if turn_began_us is None:
                        turn_began_us = now_us
                    elif now_us - turn_began_us > TURN_US:
                        await trio.lowlevel.checkpoint()
                        turn_began_us = None
                while self._protocol.verifying_bytes(link_id) > READ_UP_TO_BYTES:
                    await self._verified.park()
        except ConnectionLost:
            scope.cancel()
        except RemoteError as error:
            link.lost_because, link.violation = str(error), True
            link.connection.penalize()
            scope.cancel()


async def _receive(connection: Connection) -> Sequence[bytes]:
    """Receive the next frames. An unexpected exception from the transport ends only this link."""
    try:
        return await connection.receive()
    except ConnectionLost, RemoteError:
        raise
    except Exception as error:
        log.exception("the link to %s failed", short(connection.peer_id))
        raise ConnectionLost(f"the transport failed: {error!r}") from error


# ---------------------------------------------------------------- peers of other releases


class OtherReleases:
    """Reports the peers that run another release, by place: an address that we have dialled, or a
    host or key that has dialled.

    A TLS handshake or a guest's first frame shows another link version, and so does any frame on a
    link. Anybody who can reach our port or gossip an address can claim one. So a report changes
    nothing but the log, each place is reported once, and all reports share a budget.
    """

    def __init__(self, emit: Callable[[DialRefused], None]) -> None:
        self._emit = emit
        self._seen_s: dict[str, float] = {}
        self._reported_s = deque([-inf] * MAX_REPORTS, maxlen=MAX_REPORTS)

    def report(self, place: str) -> None:
        """Emit ``DialRefused``, unless this place or too many others have been reported."""
        now_s = trio.current_time()
        if self._seen_s.get(place, -inf) <= now_s - QUIET_S:
            if self._reported_s[0] > now_s - QUIET_S:
                return
            self._reported_s.append(now_s)
            self._emit(DialRefused(place, OTHER_RELEASE))
        self._seen_s[place] = now_s
        drop_oldest(self._seen_s, MAX_PLACES)

    def refusals(self, within_s: float = CURRENT_S) -> list[DialRefused]:
        """Return the events of the places that have lately been seen."""
        since_s = trio.current_time() - within_s
        places = [place for place, seen_s in self._seen_s.items() if seen_s > since_s]
        return [DialRefused(place, OTHER_RELEASE) for place in places]
