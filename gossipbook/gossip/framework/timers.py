"""A peer's time and timers: multiplexes named timers, and detects lateness, sleeps and pauses.

Each component registers named timers, and the driver receives a single ``SetTimer`` for the
earliest deadline. How late that one fires shows whether this peer is busy, or has been paused.
"""

from collections import deque
from collections.abc import Callable, Iterable

from gossipbook.gossip.framework.interface import Output, SetTimer
from gossipbook.log.clock import Instant, NetworkClock

STANDSTILL_US = 2_000_000
"""A peer that loses more time than this between two inputs has slept or paused. Garbage
collection, checkpoints and NTP's steps stay below it.
"""

_NEVER_US = 1 << 62
_BEFORE_START = Instant(0, 0)

COARSE_CLOCK_US = 20_000
"""Timers are up to this late on a machine with a coarse clock, however idle it is."""

LAG_SAMPLES = 5


class Timers:
    """The current time, and the timers of all components."""

    def __init__(self) -> None:
        self.clock = NetworkClock()
        self.now = _BEFORE_START
        """The time of the latest input or read. Only ``advance`` writes this."""
        self.now_us = 0
        """The monotonic time of ``now``. It is a plain attribute because it is read very often."""
        self.late_us = 0
        """How late the timers last fired: a measure of CPU load."""
        self.lag_us = 0
        """How late the timers keep firing, beyond a coarse clock's tick. It is the median of the
        latest few, so that a pause or one long step does not count.
        """
        self._recent_late_us = deque([0] * LAG_SAMPLES, maxlen=LAG_SAMPLES)
        self.on_clock_change: Callable[[int], None] = lambda change_us: None
        self.standstill_callbacks: list[Callable[[int], None]] = []
        """Called before the first input or read after a sleep or pause, with the monotonic time
        that has passed in it.
        """
        self._ran_us = 0  # the latest input, or the latest sleep or pause that a read has noticed
        self.can_be_paused = True
        """False if a late timer only means that a test has moved the time of all peers."""
        self._actions: dict[str, Callable[[], None]] = {}
        self._due_us: dict[str, int] = {}
        self._announced_us = _NEVER_US
        self._expected_us = _NEVER_US  # the same, or when it was announced if that is later
        self._is_sooner = False  # a timer may be due before `_announced_us`
        self._due_at_once: list[str] = []
        self._held_us: dict[str, int] = {}  # the delays left to the held timers

    def advance(self, now: Instant, *, is_input: bool = False) -> None:
        """Set the time for an input or a read. A read runs no timer and receives nothing, so it
        ends no pause.
        """
        has_stood_still = self.has_stood_still(now)
        self.now = now
        self.now_us = now.monotonic_us
        if change_us := self.clock.detect_jump(now):
            self.on_clock_change(change_us)
        if has_stood_still:
            gap_us, self._ran_us = self.now_us - self._ran_us, self.now_us
            for callback in self.standstill_callbacks:
                callback(gap_us)
        elif is_input:
            self._ran_us = self.now_us

    def has_stood_still(self, now: Instant) -> bool:
        """Return whether this peer has slept or paused since its latest input.

        In a sleep the monotonic clock stands, so the wall clock gains on it. In a pause, such as
        Ctrl-Z or a sleep on Windows, both run on, so the driver's timer is overdue.
        """
        before = self.now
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
        return self.clock.local_ms(self.now.wall_us)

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
        """Like ``at``, with a delay from now. It does not call ``at``, because it is hot."""
        at_us = self.now_us + delay_us
        if at_us < self._due_us.get(name, _NEVER_US):
            self.reset(name, at_us)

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

    def _announce(self, outputs: list[Output]) -> None:
        """Append a ``SetTimer`` if a timer is due before the driver's current deadline."""
        self._is_sooner = False
        earliest_us = min(self._due_us.values(), default=_NEVER_US)
        if earliest_us < self._announced_us:
            self._announced_us = earliest_us
            self._expected_us = min(self._expected_us, max(earliest_us, self.now_us))
            outputs.append(SetTimer(earliest_us))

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
        now_us = self.now_us
        self._run([name for name, at_us in self._due_us.items() if at_us <= now_us])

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
