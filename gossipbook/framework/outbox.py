"""The outbox: collects the outputs of one protocol step, and multiplexes the timers.

All components share one ``Outbox``, which keeps their outputs in order. Each component registers
named timers, and the driver receives a single ``SetTimer`` for the earliest deadline.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from gossipbook.framework.events import Divergence, Event
from gossipbook.framework.interface import Emit, LinkId, Output, Send, SetTimer
from gossipbook.log.clock import Instant, NetworkClock

STANDSTILL_US = 2_000_000
"""A peer that loses more time than this between two inputs has stood still. Garbage collection,
checkpoints and NTP's steps stay below it.
"""

_NEVER_US = 1 << 62
_BEFORE_START = Instant(0, 0)

COARSE_CLOCK_US = 20_000
"""Timers are up to this late on a machine with a coarse clock, however idle it is."""

LAG_SAMPLES = 5


Message: TypeAlias = tuple[Any, ...]
"""A message between peers, as a named tuple. ``protocol/messages.py`` lists every kind."""


@dataclass(slots=True)
class GossipStatistics:
    """A peer's gossip traffic counters since it started.

    A received entry is "novel" if the peer did not have it yet, and otherwise a "duplicate".
    """

    sent_count: dict[str, int] = field(default_factory=dict)  # by kind of message
    sent_bytes: dict[str, int] = field(default_factory=dict)
    received_count: dict[str, int] = field(default_factory=dict)
    received_bytes: dict[str, int] = field(default_factory=dict)
    novel_entries: int = 0
    novel_bytes: int = 0
    duplicate_entries: int = 0
    duplicate_bytes: int = 0
    refused_messages: int = 0  # protocol violations, each of which closed a link
    throttled_requests: int = 0  # ignored because they exceeded a link's rate limit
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
    """The outputs of the current step, the timers, and the current time."""

    def __init__(self, encode: Callable[[Message], bytes]) -> None:
        self.statistics = GossipStatistics()
        self.clock = NetworkClock()
        self._now = _BEFORE_START
        self.now_us = 0
        """The monotonic time of ``now``. It is a plain attribute because it is read very often."""
        self.late_us = 0
        """How late the timers last fired: a measure of CPU load."""
        self.lag_us = 0
        """How late the timers keep firing, beyond a coarse clock's tick. It is the median of the
        latest few, so that a pause or one long step does not count.
        """
        self._recent_late_us = deque([0] * LAG_SAMPLES, maxlen=LAG_SAMPLES)
        self.sent_us: dict[LinkId, int] = {}
        """When each open link last got a frame. Whoever closes a link removes it."""
        self.on_frame_sent: Callable[[LinkId, int], None] = lambda link, size_bytes: None
        """Called for each frame to an open link."""
        self._encode = encode
        self._sent: Message | None = None  # kept because it often goes to several links in a row
        self._frame = b""
        self._outputs: list[Output] = []
        self.on_clock_change: Callable[[int], None] = lambda change_us: None
        self.standstill_callbacks: list[Callable[[int], None]] = []
        """Called before the first input or read after a standstill, with the monotonic time that
        has passed in it.
        """
        self._ran_us = 0  # the latest input, or the latest standstill that a read has noticed
        self.can_be_paused = True
        """False if a late timer only means that a test has moved the time of all peers."""
        self._actions: dict[str, Callable[[], None]] = {}
        self._due_us: dict[str, int] = {}
        self._announced_us = _NEVER_US
        self._expected_us = _NEVER_US  # the same, or when it was announced if that is later
        self._is_sooner = False  # a timer may be due before `_announced_us`
        self._due_at_once: list[str] = []
        self._held_us: dict[str, int] = {}  # the delays left to the held timers
        self._last_token = 0

    @property
    def now(self) -> Instant:
        """The time of the latest input or read. Assign it for an input."""
        return self._now

    @now.setter
    def now(self, now: Instant) -> None:
        self.advance(now)
        self._ran_us = now.monotonic_us

    def advance(self, now: Instant) -> None:
        """Set the time for a read. That runs no timer and receives nothing, so it ends no pause."""
        has_stood_still = self.has_stood_still(now)
        self._now = now
        self.now_us = now.monotonic_us
        if change_us := self.clock.detect_jump(now):
            self.on_clock_change(change_us)
        if has_stood_still:
            gap_us, self._ran_us = self.now_us - self._ran_us, self.now_us
            for callback in self.standstill_callbacks:
                callback(gap_us)

    def has_stood_still(self, now: Instant) -> bool:
        """Return whether this peer has stood still since its latest input, whichever clock ran on.

        In a sleep the monotonic clock stands, so the wall clock gains on it. In a pause, such as
        Ctrl-Z or a sleep on Windows, both run on, so the driver's timer is overdue.
        """
        before = self._now
        monotonic_us, wall_us = now
        lost_us = (wall_us - before.wall_us) - (monotonic_us - before.monotonic_us)
        if monotonic_us > self._expected_us and self.can_be_paused:
            paused_us = monotonic_us - max(self._expected_us, self._ran_us)
            lost_us = max(0, lost_us) + paused_us
        return lost_us > STANDSTILL_US and before is not _BEFORE_START

    @property
    def overdue_us(self) -> int:
        """The time by which the driver's timer is overdue at this input, of whatever kind. Only
        this process causes it: a deadline counts from the step that sets it at the earliest.
        """
        return max(0, self.now_us - self._expected_us)

    @property
    def local_ms(self) -> int:
        """The network-corrected time, in milliseconds since 1970."""
        return self.clock.local_ms(self._now.wall_us)

    # ---------------------------------------------------------------- outputs

    def send(self, link: LinkId, message: Message, *, droppable: bool = False) -> None:
        if message != self._sent or type(message) is not type(self._sent):
            self._frame = self._encode(message)
            self._sent = message
        data = self._frame
        if link in self.sent_us:
            self.sent_us[link] = self.now_us
            self.on_frame_sent(link, len(data))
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
        """Return and clear the outputs of this protocol step. If a timer is now due before the
        driver's current deadline, the last output is a ``SetTimer``.
        """
        if self._held_us:
            self._keep_holding()
        if self._is_sooner:
            self._is_sooner = False
            earliest_us = min(self._due_us.values(), default=_NEVER_US)
            if earliest_us < self._announced_us:
                self._announced_us = earliest_us
                self._expected_us = min(self._expected_us, max(earliest_us, self.now_us))
                self._outputs.append(SetTimer(earliest_us))
        outputs, self._outputs = self._outputs, []
        return outputs

    # ---------------------------------------------------------------- timers

    def add_timer(self, name: str, action: Callable[[], None]) -> None:
        """Register ``action`` to run whenever the timer ``name`` is due."""
        assert name not in self._actions, f"timer {name!r} is already registered"
        self._actions[name] = action

    def at(self, name: str, at_us: int) -> None:
        """Set the timer to ``at_us``, unless it is already set to an earlier time."""
        if at_us < self._due_us.get(name, _NEVER_US):
            self.reset(name, at_us)

    def after(self, name: str, delay_us: int) -> None:
        self.at(name, self.now_us + delay_us)

    def reset(self, name: str, at_us: int | None) -> None:
        """Set the timer to ``at_us``, replacing its deadline. None cancels it."""
        if at_us is None:
            self._due_us.pop(name, None)
        else:
            self._due_us[name] = at_us
            if at_us < self._announced_us:
                self._is_sooner = True
            if at_us <= self.now_us:
                self._due_at_once.append(name)

    def announce_again(self) -> None:
        """Give the driver a new deadline, so that it does not wake for a postponed timer. An
        overdue deadline stays, since it measures our lateness.
        """
        if self.now_us < self._expected_us:
            self._announced_us = self._expected_us = _NEVER_US
            self._is_sooner = True

    def due_us(self, name: str) -> int | None:
        return self._due_us.get(name)

    def run_timers(self) -> None:
        """Run all timers that are due. Call this when the driver's timer fires."""
        self.late_us = self.overdue_us
        self._recent_late_us.append(max(0, self.late_us - COARSE_CLOCK_US))
        self.lag_us = sorted(self._recent_late_us)[LAG_SAMPLES // 2]
        self._announced_us = self._expected_us = _NEVER_US  # the driver needs a new deadline
        self._is_sooner = True
        self._run([name for name, at_us in self._due_us.items() if at_us <= self.now_us])

    def run_at_once(self) -> bool:
        """Run the timers that this step has scheduled with no delay, without waiting for the
        driver. Return whether there were any.
        """
        if not self._due_at_once:
            return False
        due, self._due_at_once = self._due_at_once, []
        self._run(due)
        return True

    def _run(self, due: Iterable[str]) -> None:
        for name in due:
            # An earlier action may have reset it.
            if self._due_us.get(name, _NEVER_US) <= self.now_us:
                del self._due_us[name]
                self._actions[name]()

    def stop_timers(self) -> None:
        self._due_us.clear()
        self._held_us.clear()

    def hold(self, names: Iterable[str]) -> None:
        """Stop time for these timers until ``release``. One still runs if a step asks for it at
        once. Held timers are never overdue, because the driver does not learn of them.
        """
        for name in names:
            self._held_us.setdefault(name, _NEVER_US)

    def release(self) -> None:
        """Set each held timer to the shortest delay that it had left, or was given meanwhile."""
        held_us, self._held_us = self._held_us, {}
        for name, delay_us in held_us.items():
            if delay_us < _NEVER_US:
                self.after(name, delay_us)

    def _keep_holding(self) -> None:
        for name, delay_us in self._held_us.items():
            if name in self._due_us:
                self._held_us[name] = min(delay_us, max(self._due_us.pop(name) - self.now_us, 0))
