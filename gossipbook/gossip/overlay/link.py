"""Per-link state: the remote peer's log lengths, liveness, clock offset and rate limits.

``peering`` opens and closes links. ``remote_log`` explains what is recorded of each log.
"""

from collections.abc import Callable
from dataclasses import InitVar, dataclass, field
from typing import Any

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import PUBLIC, Address, LinkId
from gossipbook.gossip.overlay.allowance import Allowance
from gossipbook.gossip.overlay.remote_log import NO_LOG, RemoteLog
from gossipbook.gossip.overlay.status_flags import NO_MESH, StatusFlag, fetch_distance_in
from gossipbook.identity import PeerId
from gossipbook.log.clock import MIN_STEP_US
from gossipbook.log.ids import LogId
from gossipbook.util.limits import TokenBucket, drop_oldest

OFFSET_SAMPLES = 8
ROUND_TRIP_SAMPLES = 5
MAX_UNANSWERED_PINGS = 64

SAMPLED_INTERVALS = 2
"""A link that needs fresh samples asks for them for this many times ``ping_us``. With the ping that
ends the request, that is enough for a median round trip.
"""

QUEUED_US = 100_000
"""A round trip that exceeds twice the shortest by this much shows a queue, and not jitter."""


DECODED_ENTRIES_PER_S = 50_000
"""The packed entries that one link may have decoded. That takes about a third of a core, and a
newcomer verifies fewer.
"""


class ClockOffset:
    """An estimate of how far the remote clock is ahead of ours.

    As in NTP, the recent sample with the shortest round trip is taken as the most accurate.
    """

    __slots__ = ("_samples", "is_corrected", "offset_us", "round_trip_us")

    def __init__(self) -> None:
        self._samples: list[tuple[int, int]] = []  # (round trip us, offset us)
        self.round_trip_us = 0
        """The shortest recent round trip; 0 before the first sample."""
        self.offset_us: int | None = None
        self.is_corrected = False
        """Whether the latest pong offered the remote peer's corrected time for us to follow."""

    def add(self, *, round_trip_us: int, offset_us: int) -> None:
        # A sample errs by at most half its round trip, so a larger difference proves a step.
        self._samples = [
            (trip_us, earlier_us)
            for trip_us, earlier_us in self._samples[1 - OFFSET_SAMPLES :]
            if abs(offset_us - earlier_us) <= (trip_us + round_trip_us) // 2 + MIN_STEP_US
        ]
        self._samples.append((round_trip_us, offset_us))
        self.round_trip_us, self.offset_us = min(self._samples)

    def clear(self) -> None:
        """Forget all samples."""
        self._samples, self.round_trip_us, self.offset_us = [], 0, None

    def shift(self, by_us: int) -> None:
        """Adjust the samples after the local clock was set back by ``by_us``."""
        self._samples = [(trip_us, offset_us + by_us) for trip_us, offset_us in self._samples]
        if self.offset_us is not None:
            self.offset_us += by_us


class RoundTrips:
    """A link's round-trip time as measured by pings, including queueing delay."""

    __slots__ = (
        "_samples",
        "_unanswered",
        "_unmeasured",
        "answered_sent_us",
        "sent_us",
        "typical_us",
    )

    def __init__(self) -> None:
        self._unanswered: dict[int, int] = {}  # when each token was sent, oldest first
        self._unmeasured: dict[int, int] = {}  # the same, for pings whose pongs are no samples
        self._samples: list[int] = []
        self.typical_us = 0
        """The median of the latest round trips; 0 before the first."""
        self.sent_us = -1
        """When the latest ping was sent."""
        self.answered_sent_us = -1
        """When the latest answered ping was sent. A link preserves order, so any earlier request
        that is still unanswered will never be answered.
        """

    def sent(self, token: int, now_us: int) -> None:
        self._unanswered[token] = self.sent_us = now_us
        drop_oldest(self._unanswered, MAX_UNANSWERED_PINGS)

    def on_pong(self, token: int, now_us: int) -> int | None:
        """Record a pong, and return its round trip; None if the ping is unknown, superseded or
        discarded.
        """
        if token in self._unmeasured:
            self.answered_sent_us = max(self.answered_sent_us, self._unmeasured.pop(token))
        if token not in self._unanswered:
            return None
        self.answered_sent_us = self._unanswered[token]
        tokens = list(self._unanswered)
        for settled in tokens[: tokens.index(token) + 1]:  # this ping, and the lost ones before it
            del self._unanswered[settled]
        round_trip_us = now_us - self.answered_sent_us
        self._samples = [*self._samples, round_trip_us][-OFFSET_SAMPLES:]
        latest = sorted(self._samples[-ROUND_TRIP_SAMPLES:])
        self.typical_us = latest[len(latest) // 2]
        return round_trip_us

    def discard_unanswered(self) -> None:
        """Take no samples from the pings that have been sent so far. Their pongs still show which
        requests the peer has read.
        """
        self._unmeasured |= self._unanswered
        drop_oldest(self._unmeasured, MAX_UNANSWERED_PINGS)
        self._unanswered.clear()

    @property
    def latest_us(self) -> int:
        """The latest round trip; 0 before the first."""
        return self._samples[-1] if self._samples else 0

    @property
    def shortest_us(self) -> int:
        """The shortest recent round trip. Unlike that of ``ClockOffset``, it counts slow pings."""
        return min(self._samples, default=0)

    @property
    def is_measured(self) -> bool:
        """Whether any ping has been answered."""
        return bool(self._samples)

    @property
    def is_awaited(self) -> bool:
        """Whether the latest ping is still unanswered."""
        return bool(self._unanswered)

    def waited_us(self, now_us: int) -> int:
        """Return the age of the oldest ping that may still be answered; 0 if there is none."""
        return now_us - next(iter(self._unanswered.values()), now_us)


@dataclass(slots=True, eq=False)
class Link:
    """A connection to another peer."""

    id: LinkId
    peer_id: PeerId
    address: Address | None
    dialled: bool
    opened_us: int
    config: InitVar[GossipConfig]
    process: bytes = b""  # see ``duplicate_key``
    via: PeerId | None = None
    """The id of the relaying peer, if this link is a tunnel."""
    scope: str = PUBLIC
    is_excess: bool = False
    """Whether this is an inbound link beyond our ``link_limit``. The remote peer is then asked to
    link elsewhere. Only ``peering`` writes this.
    """
    has_said_goodbye: bool = field(default=False, init=False)
    """Whether the remote peer has announced that it stops. Only ``peering`` writes this."""
    has_lost_double_dial: bool = field(default=False, init=False)
    """Whether a link that opened with it in the other direction has replaced it. Only ``peering``
    writes this.
    """
    must_slow_down: bool = field(default=False, init=False)
    """Whether we ask the remote peer to sign fewer orders. Only ``fair_share`` writes this."""
    heard_us: int = field(init=False)
    """When the latest frame arrived. Only ``liveness`` writes this, and the next two fields."""
    is_stale: bool = False
    """Whether the link has ignored our pings for longer than a working link would."""
    phi_milli: int = 0
    """The suspicion level phi, in thousandths."""
    serving: TokenBucket = field(init=False)  # bytes
    decoding: TokenBucket = field(init=False)  # packed entries
    requests: TokenBucket = field(init=False)
    votes: TokenBucket = field(init=False)
    """A rate limit of their own, since a liar can make a correct peer send many requests."""
    clock: ClockOffset = field(default_factory=ClockOffset)
    offer: ClockOffset = field(default_factory=ClockOffset)
    """The time that one of several witnesses offers."""
    trips: RoundTrips = field(default_factory=RoundTrips)
    logs: dict[LogId, RemoteLog] = field(default_factory=dict)
    """What the remote peer holds of each author's log. With many logs, those that are equal may
    have no record. Only ``fetching`` writes this, and the next two fields.
    """
    trimmed_logs: dict[LogId, RemoteLog] = field(default_factory=dict)
    """The records that have left ``logs`` as equal. Only the link's status reads them."""
    equal_entry_count: int = 0
    """Our number of entries when a frontier of that many logs was last equal to the peer's."""
    seal_number: int = -1
    """The peer's latest seal; -1 until it announces one. Only the consensus engine writes this."""
    has_sent_frontier: bool = False
    """Whether the peer has reported its whole frontier. Only ``anti_entropy`` writes this."""
    flags: int | None = None
    """The status flags in the peer's latest ping, if any. Only ``pings`` writes this."""
    mesh: int = NO_MESH
    """The digest of the peer's set of linked witnesses, from its latest ping. Only ``pings``
    writes this.
    """
    sampled_until_us: int = field(default=0, init=False)
    """Until this time, we want both ends to ping in every interval."""
    _ping_us: int = field(init=False, repr=False)
    _allowance: Allowance = field(default_factory=Allowance, init=False, repr=False)
    states: dict[PerLink[Any], Any] = field(default_factory=dict, repr=False)

    def __post_init__(self, config: GossipConfig) -> None:
        self.heard_us = self.opened_us
        self._ping_us = config.ping_us
        self.want_samples(self.opened_us)
        self.serving = TokenBucket(config.serve_bytes_per_s)
        self.decoding = TokenBucket(DECODED_ENTRIES_PER_S)
        self.requests = TokenBucket(config.requests_per_s)
        self.votes = TokenBucket(config.requests_per_s)

    @property
    def round_trip_us(self) -> int:
        """The round trip on which timeouts are based; 0 before the first pong."""
        return self.trips.typical_us

    @property
    def has_queue(self) -> bool:
        """Whether the latest ping has taken much longer than the fastest. A peer that is awake
        pings such a link in every interval, so that the answer stays current.
        """
        return self.shows_queue(self.trips.latest_us)

    def shows_queue(self, round_trip_us: int) -> bool:
        return round_trip_us > 2 * self.clock.round_trip_us + QUEUED_US

    def expect_frame(self, size_bytes: int, now_us: int) -> None:
        """Record that a frame of this size is sent or requested now."""
        self._allowance.expect(size_bytes, now_us=now_us, confirmed_us=self.trips.answered_sent_us)

    @property
    def transfer_us(self) -> int:
        """The ``allowance`` for the largest frame that may be in transit; 0 if all are small."""
        return self._allowance.time_us(confirmed_us=self.trips.answered_sent_us)

    def want_samples(self, now_us: int, *, intervals: int = SAMPLED_INTERVALS) -> None:
        """Have both ends ping in every interval, for at least this many from now on."""
        self.sampled_until_us = max(self.sampled_until_us, now_us + intervals * self._ping_us)

    @property
    def is_responsive(self) -> bool:
        """Whether the peer has sent a ping, and the link is not stale."""
        return self.has_pinged and not self.is_stale

    @property
    def has_pinged(self) -> bool:
        """Whether a ping has arrived. Until then, a missing flag says nothing about the peer."""
        return self.flags is not None

    def has(self, flag: StatusFlag) -> bool:
        """Return whether the peer has announced this flag."""
        return bool((self.flags or 0) & int(flag))

    @property
    def fetch_distance(self) -> int:
        """The number of links to a peer that is fetching, as the peer has announced it, or 0."""
        return fetch_distance_in(self.flags or 0)

    def reported_length(self, author: LogId) -> int:
        """Return the length of an author's log as the peer itself has reported it."""
        return self.logs.get(author, NO_LOG).reported

    def presumed_length(self, author: LogId) -> int:
        """Return how much of an author's log the peer probably holds."""
        return self.logs.get(author, NO_LOG).presumed


class PerLink[State]:
    """One protocol component's state for each link. The state is stored on the ``Link`` object, and
    is therefore freed when the link is.
    """

    def __init__(self, factory: Callable[[Link], State]) -> None:
        self._factory = factory

    def __getitem__(self, link: Link) -> State:
        try:
            return link.states[self]  # type: ignore[no-any-return]
        except KeyError:  # another thread may race with this one; `setdefault` picks one state
            link.states.setdefault(self, self._factory(link))
            return self[link]

    def __setitem__(self, link: Link, state: State) -> None:
        link.states[self] = state
