"""One link: the logs that its peer holds, its silence, its clock, and its share of our work.

``peering`` decides when a link ends. Of the other peer's logs we know a length per author. It may
be too high, because a push may be lost; each frontier that is received corrects it.
"""

from collections.abc import Callable
from dataclasses import InitVar, dataclass, field
from typing import Any, Generic, TypeVar

from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.interface import PUBLIC, Address, LinkId
from gossipbook.gossip.mesh import NO_MESH
from gossipbook.identity import PeerId
from gossipbook.util.limits import TokenBucket, drop_oldest

OFFSET_SAMPLES = 8
LOG10_E_MILLI = 434
INTERVALS = 32
ROUND_TRIP_SAMPLES = 5
MAX_UNANSWERED_PINGS = 64

STALE_LINK_US = 1_500_000
"""A link that is silent for so long, plus a round trip, loses against a new one to the same
peer."""

SLOW_FRAME_US = 8_000_000
"""The silence that a requested chunk or ledger block may cause: 32 KiB take this long at 4 kB/s."""

State = TypeVar("State")


class FailureDetector:
    """Measures how suspicious the silence of a link has become: phi, in integers.

    phi = 3 means that a link which lives is silent for so long once in 10^3. Arrivals are taken as
    a Poisson process, so phi = log10(e) x silence / mean interval. A link that loses much has a
    larger mean and gets more time.

    After Hayashibara et al., "The phi accrual failure detector" (SRDS 2004), with the exponential
    form of Cassandra: it needs no logarithm, which would differ between machines.
    """

    __slots__ = ("_mean_us", "last_us")

    def __init__(self, now_us: int, *, expected_interval_us: int) -> None:
        self.last_us = now_us
        self._mean_us = expected_interval_us
        """An exponential mean: each arrival weighs 1/32 of all before it."""

    def heard(self, now_us: int, *, quantum_us: int) -> None:
        """Something arrived. Arrivals closer together than ``quantum_us`` count as one:
        a burst says nothing about how long a silence is normal."""
        interval = now_us - self.last_us
        if interval >= quantum_us:
            self._mean_us += (interval - self._mean_us) // INTERVALS
            self.last_us = now_us

    def phi_milli(self, now_us: int) -> int:
        """The suspicion, in thousandths."""
        return LOG10_E_MILLI * (now_us - self.last_us) // self._mean_us


class ClockOffset:
    """Measures how far the other clock is ahead of ours: of the latest pings the one that came back
    fastest tells best."""

    __slots__ = ("_samples", "offset_us", "round_trip_us")

    def __init__(self) -> None:
        self._samples: list[tuple[int, int]] = []  # (round trip us, offset us)
        self.round_trip_us = 0
        """The shortest of the latest round trips; 0 before the first."""
        self.offset_us: int | None = None

    def add(self, *, round_trip_us: int, offset_us: int) -> None:
        self._samples.append((round_trip_us, offset_us))
        del self._samples[:-OFFSET_SAMPLES]
        if abs(offset_us - self._samples[0][1]) > 1_000_000:
            del self._samples[:-1]  # a clock has jumped: the past says nothing any more
        self.round_trip_us, self.offset_us = min(self._samples)

    def shift(self, by_us: int) -> None:
        """Our own clock was set back by so much."""
        self._samples = [(trip_us, offset_us + by_us) for trip_us, offset_us in self._samples]
        if self.offset_us is not None:
            self.offset_us += by_us


class RoundTrips:
    """Measures a link's round trip by its pings, including the time that they wait in queues."""

    __slots__ = ("_samples", "_unanswered", "answered_sent_us", "typical_us")

    def __init__(self) -> None:
        self._unanswered: dict[int, int] = {}  # when each token was sent, oldest first
        self._samples: list[int] = []
        self.typical_us = 0
        """The median of the latest round trips; 0 before the first."""
        self.answered_sent_us = -1
        """When the latest ping that has been answered was sent. On an ordered link, every request
        before it has been answered, too, or never will be."""

    def sent(self, token: int, now_us: int) -> None:
        self._unanswered[token] = now_us
        drop_oldest(self._unanswered, MAX_UNANSWERED_PINGS)

    def answered(self, token: int, now_us: int) -> int | None:
        """Return the round trip of this ping; None if it is unknown, or a later one came first."""
        if token not in self._unanswered:
            return None
        self.answered_sent_us = self._unanswered[token]
        drop_oldest(self._unanswered, len(self._unanswered) - [*self._unanswered].index(token) - 1)
        self._samples = [*self._samples[1 - ROUND_TRIP_SAMPLES :], now_us - self.answered_sent_us]
        self.typical_us = sorted(self._samples)[len(self._samples) // 2]
        return self._samples[-1]

    def forget_unanswered(self) -> None:
        """Ignore the pongs to the pings that have been sent so far."""
        self._unanswered.clear()

    @property
    def is_awaited(self) -> bool:
        """Whether the latest ping has not been answered."""
        return bool(self._unanswered)


@dataclass(slots=True)
class Link:
    """One connection to one peer."""

    id: LinkId
    peer_id: PeerId
    address: Address | None
    dialled: bool
    opened_us: int
    config: InitVar[GossipConfig]
    process: bytes = b""  # see ``key_use``
    via: PeerId | None = None
    """The relay, if this is a tunnel."""
    scope: str = PUBLIC
    is_guest: bool = False
    """Whether it is beyond our ``link_limit``. Only ``peering`` writes it."""
    detector: FailureDetector = field(init=False)
    serving: TokenBucket = field(init=False)  # bytes
    requests: TokenBucket = field(init=False)
    clock: ClockOffset = field(default_factory=ClockOffset)
    trips: RoundTrips = field(default_factory=RoundTrips)
    known: dict[PeerId, int] = field(default_factory=dict)
    """The length of each author's log there. Only ``fetching`` writes it."""
    seal_number: int = -1
    """Its latest seal; -1 until it has told. Only ``witnessing`` writes it."""
    has_told: bool = False
    """Whether it has told all that it holds, at least once. Only ``anti_entropy`` writes it."""
    flags: int | None = None
    """The capabilities in its latest ping; None before the first. Only ``peering`` writes it."""
    mesh: int = NO_MESH
    """The mesh digest in its latest ping. Only ``peering`` writes it."""
    _bulk_asked_us: int = field(default=-2, init=False, repr=False)
    states: "dict[PerLink[Any], Any]" = field(default_factory=dict, repr=False)

    def __post_init__(self, config: GossipConfig) -> None:
        self.detector = FailureDetector(self.opened_us, expected_interval_us=config.ping_us // 2)
        self.serving = TokenBucket(config.serve_bytes_per_s)
        self.requests = TokenBucket(config.requests_per_s)

    @property
    def round_trip_us(self) -> int:
        """The round trip that timeouts follow; 0 before the first ping is answered."""
        return self.trips.typical_us

    def expect_bulk(self, now_us: int) -> None:
        """Note a request that is answered with a large frame."""
        self._bulk_asked_us = now_us

    @property
    def transfer_us(self) -> int:
        """The silence that is excused while a large frame may be in transit."""
        return SLOW_FRAME_US if self._bulk_asked_us >= self.trips.answered_sent_us else 0

    def is_stale(self, now_us: int) -> bool:
        """Return whether it has been silent for longer than a working link is."""
        return now_us - self.detector.last_us > STALE_LINK_US + self.round_trip_us

    def is_heard(self, now_us: int) -> bool:
        """Return whether it has delivered a ping, and has not fallen silent since."""
        return self.flags is not None and not self.is_stale(now_us)

    def has(self, capability: Capability) -> bool:
        """Return whether the peer has announced this capability."""
        return bool((self.flags or 0) & capability.value)

    @property
    def is_outdated(self) -> bool:
        """Whether the peer is known to run 0.3."""
        return self.flags is not None and not self.has(Capability.LEDGER)

    def known_length(self, author: PeerId) -> int:
        return self.known.get(author, 0)


class PerLink(Generic[State]):
    """One part's own state of each link. The link carries it, so both end together."""

    def __init__(self, begin: Callable[[Link], State]) -> None:
        self._begin = begin

    def __getitem__(self, link: Link) -> State:
        state: State
        try:
            state = link.states[self]
        except KeyError:  # another thread may read, too: the first state stays
            state = link.states.setdefault(self, self._begin(link))
        return state

    def __setitem__(self, link: Link, state: State) -> None:
        link.states[self] = state
