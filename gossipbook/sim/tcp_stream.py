"""One direction of a simulated TCP connection: delivers in order, and holds during an outage.

The link model has already timed each frame, with its retransmissions. Whether an outage is in the
way is known only at that time, so the frames wait here instead of in the scheduler.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from gossipbook.sim.connection import Connection
from gossipbook.sim.counters import ClusterCounters
from gossipbook.sim.scheduler import FRAME, Scheduler


class _Arrival(NamedTuple):
    """A frame or a close, as an event for the receiver."""

    at_us: int
    kind: int
    payload: Any


class TcpStream:
    """The frames that ``sender`` has sent over a connection, and that have not arrived yet.

    ``is_outage`` says whether two peers are unable to exchange packets now.
    """

    def __init__(
        self,
        connection: Connection,
        *,
        sender: int,
        scheduler: Scheduler,
        counters: ClusterCounters,
        is_outage: Callable[[int, int], bool],
    ) -> None:
        self._connection = connection
        self._sender = sender
        self._scheduler = scheduler
        self._counters = counters
        self._is_outage = is_outage
        self._in_flight: deque[_Arrival] = deque()
        self._is_scheduled = False
        self._can_retransmit = True

    @property
    def is_held(self) -> bool:
        """Whether an outage is in the way now."""
        receiver, model = self._connection.other_end(self._sender)
        return model.is_down or self._is_outage(self._sender, receiver.peer)

    def put(self, at_us: int, kind: int, payload: Any) -> None:
        """Add an event for the receiver, which gets it at this time unless an outage holds it."""
        self._in_flight.append(_Arrival(at_us, kind, payload))
        self._schedule()

    def on_crash(self, *, last_arrival_us: int) -> None:
        """Drop what the sender would have had to send later, or again."""
        self._can_retransmit = False
        _, model = self._connection.other_end(self._sender)
        is_held = model.retransmission.held_until_us > self._scheduler.now_us
        self._drop(after_us=-1 if is_held else last_arrival_us)

    def _drop(self, *, after_us: int) -> None:
        while self._in_flight and self._in_flight[-1].at_us > after_us:
            if self._in_flight.pop().kind == FRAME:
                self._counters.messages_cut += 1

    def _schedule(self) -> None:
        if self._in_flight and not self._is_scheduled:
            self._is_scheduled = True
            _, model = self._connection.other_end(self._sender)
            due_us = max(self._in_flight[0].at_us, model.retransmission.held_until_us)
            self._scheduler.call_later(max(0, due_us - self._scheduler.now_us), self._deliver)

    def _deliver(self) -> None:
        self._is_scheduled = False
        now_us = self._scheduler.now_us
        receiver, model = self._connection.other_end(self._sender)
        if not self.is_held:
            model.retransmission.on_delivered()
            while self._in_flight and self._in_flight[0].at_us <= now_us:
                _, kind, payload = self._in_flight.popleft()
                self._scheduler.push(now_us, kind, receiver.peer, receiver.incarnation, payload)
        elif self._can_retransmit and not model.retransmission.has_given_up:
            model.retransmission.hold(now_us)
        else:
            self._drop(after_us=-1)
        self._schedule()
