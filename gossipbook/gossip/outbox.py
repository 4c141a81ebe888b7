"""The outputs of one step of the protocol: frames, events, writes, and the time to wake us.

Every part of the protocol holds the same ``Outbox``. Outputs leave in the order in which they were
put in. There is one timer for all parts: each names its own actions, and the driver is told of the
earliest deadline.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from gossipbook.gossip.events import Divergence, Event
from gossipbook.gossip.interface import Emit, LinkId, Output, Send, SetTimer
from gossipbook.log.clock import Instant, NetworkClock

_NEVER_US = 1 << 62


Message: TypeAlias = tuple[Any, ...]
"""A message between peers: a named tuple. ``messages`` lists every kind."""


@dataclass(slots=True)
class GossipStatistics:
    """The cost of gossip since the start of one peer.

    "Novel" is what taught us something, "duplicate" what we had already.
    """

    sent_count: dict[str, int] = field(default_factory=dict)  # by kind of message
    sent_bytes: dict[str, int] = field(default_factory=dict)
    received_count: dict[str, int] = field(default_factory=dict)
    received_bytes: dict[str, int] = field(default_factory=dict)
    novel_entries: int = 0
    novel_bytes: int = 0
    duplicate_entries: int = 0
    duplicate_bytes: int = 0
    refused_messages: int = 0  # the link was dropped for them
    throttled_requests: int = 0  # ignored: more than the link's bucket allows
    fetch_timeouts: int = 0
    bisections: int = 0
    audits: int = 0
    divergences: dict[str, int] = field(default_factory=dict)  # by status
    links_lost: int = 0

    def count_sent(self, kind: str, size_bytes: int) -> None:
        self.sent_count[kind] = self.sent_count.get(kind, 0) + 1
        self.sent_bytes[kind] = self.sent_bytes.get(kind, 0) + size_bytes

    def count_received(self, kind: str, size_bytes: int) -> None:
        self.received_count[kind] = self.received_count.get(kind, 0) + 1
        self.received_bytes[kind] = self.received_bytes.get(kind, 0) + size_bytes

    @property
    def total_sent_bytes(self) -> int:
        return sum(self.sent_bytes.values())


class Outbox:
    """The outputs of the step under way, the timers, and the time."""

    def __init__(self, encode: Callable[[Message], bytes]) -> None:
        self.statistics = GossipStatistics()
        self.clock = NetworkClock()
        self._now = Instant(0, 0)
        self.now_us = 0
        """Monotonic. It is read more often than anything else."""
        self.late_us = 0
        """By how much timers were overdue when they last ran: long if the processor is busy."""
        self._encode = encode
        self._outputs: list[Output] = []
        self._actions: dict[str, Callable[[], None]] = {}
        self._due_us: dict[str, int] = {}
        self._announced_us = _NEVER_US
        self._is_sooner = False  # something may be due before what was announced
        self._due_at_once: list[str] = []
        self._last_token = 0

    @property
    def now(self) -> Instant:
        """The time of the latest input."""
        return self._now

    @now.setter
    def now(self, now: Instant) -> None:
        self._now = now
        self.now_us = now.monotonic_us
        self.clock.look(now)

    @property
    def local_ms(self) -> int:
        """The network-corrected time, in milliseconds since 1970."""
        return self.clock.local_ms(self._now.wall_us)

    # ---------------------------------------------------------------- what is said

    def send(self, link: LinkId, message: Message, *, droppable: bool = False) -> None:
        data = self._encode(message)
        self.statistics.count_sent(type(message).__name__, len(data))
        self._outputs.append(Send(link, data, droppable))

    def emit(self, event: Event) -> None:
        if isinstance(event, Divergence):
            counts = self.statistics.divergences
            counts[event.status] = counts.get(event.status, 0) + 1
        self._outputs.append(Emit(event))

    def put(self, output: Output) -> None:
        self._outputs.append(output)

    def next_token(self) -> int:
        self._last_token += 1
        return self._last_token

    def take(self) -> list[Output]:
        """The outputs of this step; the earliest timer is the last of them, if it has changed."""
        if self._is_sooner:
            self._is_sooner = False
            earliest_us = min(self._due_us.values(), default=_NEVER_US)
            if earliest_us < self._announced_us:
                self._announced_us = earliest_us
                self._outputs.append(SetTimer(earliest_us))
        outputs, self._outputs = self._outputs, []
        return outputs

    # ---------------------------------------------------------------- when to wake us

    def add_timer(self, name: str, action: Callable[[], None]) -> None:
        """``action`` runs when the timer ``name`` is due."""
        assert name not in self._actions, f"two parts have a timer {name!r}"
        self._actions[name] = action

    def at(self, name: str, at_us: int) -> None:
        """Run the timer's action at that time, or earlier if it is due earlier already."""
        if at_us < self._due_us.get(name, _NEVER_US):
            self.reset(name, at_us)

    def after(self, name: str, delay_us: int) -> None:
        self.at(name, self.now_us + delay_us)

    def reset(self, name: str, at_us: int | None) -> None:
        """Run the timer's action at that time and no earlier; with None, not at all."""
        if at_us is None:
            self._due_us.pop(name, None)
        else:
            self._due_us[name] = at_us
            self._is_sooner |= at_us < self._announced_us
            if at_us <= self.now_us:
                self._due_at_once.append(name)

    def due_us(self, name: str) -> int | None:
        return self._due_us.get(name)

    def run_timers(self) -> None:
        """The driver's timer has fired: do what is due."""
        self._announced_us, self._is_sooner = _NEVER_US, True
        self.late_us = self.now_us - min(self._due_us.values(), default=self.now_us)
        self._run([name for name, at_us in self._due_us.items() if at_us <= self.now_us])

    def run_at_once(self) -> None:
        """Do what this step has found to be due already: no timer need be set for it."""
        if self._due_at_once:
            due, self._due_at_once = self._due_at_once, []
            self._run(due)

    def _run(self, due: Iterable[str]) -> None:
        for name in due:
            if self._due_us.get(name, _NEVER_US) <= self.now_us:  # an earlier one may have moved it
                del self._due_us[name]
                self._actions[name]()

    def stop_timers(self) -> None:
        self._due_us.clear()
