"""Time: hybrid logical timestamps, and a clock corrected by the network's.

A timestamp is one integer, ``milliseconds << 16 | counter``. An author stamps each entry later
than everything it has applied, so an answer never sorts before its question. Three clocks meet
here, none of which this file reads by itself:

- the machine's wall clock, which arrives as an argument;
- the *local clock*: the wall clock without fresh jumps, plus a correction of at most 60 s;
- the *logical clock*: the highest timestamp written or applied, never going back.

The correction is a vote of the links' clocks and our own. More than half of them overrule our own
clock: then it follows the median. In a tie, as between two peers, it goes half the way, and half a
second at most. So two peers a second apart meet in the middle, and one link that is hours off does
no harm.
"""

from collections.abc import Iterable
from typing import NamedTuple

COUNTER_BITS = 16
MAX_CORRECTION_US = 60_000_000
DEFAULT_TOLERANCE_MS = 250

MAX_TIE_US = 500_000
"""The most by which half of the clocks can move ours: twice the tolerance, which never stops us
from signing."""

MAX_GAP_US = 2_000_000
"""Two clocks that differ by more stay more than a second apart, and witnesses cannot agree on the
time of a seal: the user is told."""

MAX_STEP_US = 2_000_000
"""A wall clock that moves further than this against the monotonic one has jumped. Programs that
keep the time (NTP) may step by less, and an entry dated 2 s ahead does not block its key for long.
"""

JUMP_PATIENCE_US = 2_000_000
"""The time in which the links' clocks can confirm a jump: each link is pinged meanwhile. Submits
wait, so it is well below the 5 s after which they are refused."""

REFUTED_JUMP_US = 5_000_000
"""The additional time that a jump has to last if most links contradict it. They may be as wrong as
our clock was before it was set; and if they are right, the user should hear of it."""


class Instant(NamedTuple):
    """The driver's time: timers use ``monotonic_us`` only, entries ``wall_us`` only."""

    monotonic_us: int
    wall_us: int


def hlc_at(milliseconds: int) -> int:
    """The first timestamp of a millisecond since 1970."""
    return milliseconds << COUNTER_BITS


def hlc_milliseconds(hlc: int) -> int:
    return hlc >> COUNTER_BITS


def hlc_second(hlc: int) -> int:
    """The whole second since 1970 in which a timestamp lies."""
    return (hlc >> COUNTER_BITS) // 1000


def middle_offsets_us(link_offsets_us: Iterable[int]) -> tuple[int, int]:
    """The two middle ones of {0 for ourselves} and the links' offsets, the one nearer to our own
    clock first. They are equal if the number of clocks is odd."""
    offsets = sorted([0, *link_offsets_us])
    low, high = offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2]
    return (low, high) if abs(low) <= abs(high) else (high, low)


def median_offset_us(link_offsets_us: Iterable[int]) -> int:
    """The median over {0 for ourselves} and the links' offsets. Of two middle ones, the mean, but
    not more than ``MAX_TIE_US`` from the one nearer to our own clock."""
    nearer, farther = middle_offsets_us(link_offsets_us)
    return nearer + _bounded((farther - nearer) // 2, MAX_TIE_US)


def _bounded(value: int, most: int) -> int:
    return max(-most, min(most, value))


class NetworkClock:
    """The machine's clock, corrected by the links' clocks.

    If the wall clock jumps, time goes on here as the monotonic clock says, until the wall clock is
    back or the jump is believed. An entry dated hours ahead would block its key for hours. But no
    jump can be ignored for good: monotonic clocks stand still while a machine sleeps.
    """

    def __init__(self) -> None:
        self.median_us = 0
        """The lead of the median clock over this machine's, in microseconds, unbounded."""
        self.jump_us = 0
        """The wall clock's jump ahead, negative if it went back; 0 once that is believed."""
        self.judge_us = 0
        """The monotonic time at which to decide whether to believe it."""
        self.is_in_doubt = False
        """Whether the links have yet to confirm a jump: nothing is signed meanwhile."""
        self._is_linked = False
        self._ahead_us: int | None = None  # the wall clock's lead over the monotonic clock
        self._middle_us = (0, 0)

    def look(self, now: Instant) -> None:
        """Notice whether the wall clock has jumped since the last look."""
        ahead_us, jump_before_us = now.wall_us - now.monotonic_us, self.jump_us
        self.jump_us = 0 if self._ahead_us is None else ahead_us - self._ahead_us
        if abs(self.jump_us) <= MAX_STEP_US:
            self.believe_jump()
            self._ahead_us = ahead_us
        elif abs(self.jump_us - jump_before_us) > MAX_STEP_US:
            self.judge_us = now.monotonic_us + JUMP_PATIENCE_US
            self.is_in_doubt = self._is_linked

    def believe_jump(self) -> None:
        """Follow the wall clock to wherever the next look finds it."""
        self._ahead_us, self.jump_us, self.is_in_doubt = None, 0, False

    def update(self, link_offsets_us: Iterable[int]) -> None:
        offsets_us = tuple(link_offsets_us)
        self._is_linked = len(offsets_us) > 0
        self._middle_us = middle_offsets_us(offsets_us)
        self.median_us = median_offset_us(offsets_us)

    @property
    def correction_us(self) -> int:
        return _bounded(self.median_us, MAX_CORRECTION_US)

    @property
    def skew_us(self) -> int:
        """The lead of the links' clocks over this machine's. In a tie between clocks far apart,
        that of the clocks that disagree with it."""
        nearer_us, farther_us = self._middle_us
        return farther_us if abs(farther_us - nearer_us) > MAX_GAP_US else self.median_us

    @property
    def out_of_bounds(self) -> bool:
        """Whether this machine's clock is further off than the correction may reach."""
        return self.correction_us != self.skew_us

    @property
    def uncorrected_lag_us(self) -> int:
        """The lag that the local clock keeps after its correction, if more than half of all clocks
        agree on it; otherwise 0. Entries dated by it would jump the queue."""
        return max(0, self._middle_us[0] - MAX_CORRECTION_US)

    def local_ms(self, wall_us: int) -> int:
        return (wall_us - self.jump_us + self.correction_us) // 1000

    def median_ms(self, wall_us: int) -> int:
        """The median clock, in milliseconds; in a tie, the latest time that it may be. No entry is
        signed with a date far ahead of it."""
        return (wall_us - self.jump_us + max(self.median_us, self._middle_us[0])) // 1000


class LogicalClock:
    """The highest timestamp written or applied so far; persisted with each commit."""

    def __init__(self, high_water: int = 0) -> None:
        self.high_water = high_water

    def observe(self, effective_hlc: int) -> None:
        if effective_hlc > self.high_water:
            self.high_water = effective_hlc

    def next(self, local_ms: int) -> int:
        """The timestamp for a new entry. Changes nothing: ``observe`` it once it is signed."""
        return max(hlc_at(local_ms), self.high_water + 1)
