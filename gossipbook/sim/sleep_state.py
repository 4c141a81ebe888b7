"""What the simulator keeps about the sleeps of a peer's machine."""

from dataclasses import dataclass, field
from typing import Any

from gossipbook.gossip.framework.interface import LinkId
from gossipbook.sim.wakings import Waking


@dataclass(slots=True)
class SleepState:
    """The present sleep of one peer, if any, and the traces of its earlier ones."""

    since_us: int | None = None
    """When the present sleep began; None while the peer is awake."""
    stops_clock: bool = True
    """Whether the monotonic clock stands in the present sleep. If not, it is a pause."""
    total_us: int = 0
    """The duration of all earlier sleeps but pauses, by which the peer's monotonic clock lags."""
    missed_events: list[tuple[int, Any]] = field(default_factory=list)
    """The kinds and payloads of the events that are held back until the peer wakes."""
    missed_closes: set[LinkId] = field(default_factory=set)
    """The links that the other end closed during a sleep."""
    wakings: list[Waking] = field(default_factory=list)
