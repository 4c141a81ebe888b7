"""The tuning parameters of the protocol.

None of them affects what peers agree on; most trade bandwidth for latency. All times are in
microseconds. Timeouts are base values for a fast link, and grow with a link's round trip
(``flow_control``).
"""

from dataclasses import dataclass, fields
from numbers import Real

from gossipbook.errors import UsageError
from gossipbook.gossip.framework.decoding import MAX_HEADS

MAX_FRAME_BYTES = 262_144
"""The maximum size of a frame, which fits 131,072 bytes of entries and 1,024 log heads. Decoding
such a frame takes 30 ms.
"""

FALLBACK_FANOUT = 5
"""The number of links that a peer serves if it cannot afford all, and has no ``fanout``."""


@dataclass(frozen=True, slots=True)
class GossipConfig:
    """A peer's protocol settings. The defaults suit 2 to 1,000 peers on the Internet.

    All values are integers, of which one is a bool and one may be None. Times are in microseconds.
    Raises UsageError for an invalid value.
    """

    # Links
    link_target: int = 8
    """The number of links to maintain. A peer links to all known peers if there are at most this
    many, and otherwise to a random subset.
    """
    links_dialled: int = 2
    """The minimum number of outbound links, however many inbound links there are. This resists an
    eclipse attack through inbound connections.
    """
    link_limit: int = 16
    """The soft limit on links. A peer with this many links asks new inbound peers to link
    elsewhere, and sends them other addresses. An inbound peer that can reach no other peer stays
    linked, up to the hard limit ``crowd_limit``. Links between witnesses do not count towards the
    soft limit.
    """
    dial_timeout_us: int = 3_000_000
    """After this long a dial counts as failed, and is retried. A late success is still accepted."""
    dial_backoff_us: int = 250_000
    dial_backoff_limit_us: int = 30_000_000
    stood_us: int = 3_000_000
    """A link that stays up for this long resets the dial backoff of its address."""
    forget_after_failures: int = 24
    """An address may be evicted after this many consecutive failed dials, which take about ten
    minutes. Bootstrap addresses, those of peers that this one needs, and those of the best-ranked
    absent peers are kept. So is every address while at most ``link_target`` are known.
    """
    renew_us: int = 30_000_000
    """How often one link is replaced by a new random one, if the peer has at least ``link_target``
    links. It must also know of more peers than it has links, or have refused one for lack of room.
    New random links make an eclipse attack harder, and each costs a handshake.
    """
    address_book_limit: int = 1_024
    peers_us: int = 10_000_000
    """How often a peer sends ``peers_sample`` of its known addresses to a random linked peer."""
    peers_sample: int = 16
    ban_us: int = 60_000_000
    """A peer that violated the protocol is neither dialled nor accepted for this long."""

    # Push
    fanout: int | None = None
    """The number of random links to which an entry is pushed at once. The others receive an
    announcement, and fetch the entry. With None, a peer pushes to all its links, whose ends take
    turns, and to five of them while a link has a queue. A sole witness serves this many of the
    links that do not rely on it, or five with None.
    """
    coalesce_us: int = 2_000
    """The peer's own entries are batched for this long before they are sent. The first entry after
    an idle period is sent at once.
    """
    gather_factor: int = 4
    gather_limit_us: int = 50_000
    """The maximum time for which a busy peer batches its own entries into one frame. Below this
    limit, the batching time is ``gather_factor`` times the delay with which the peer's timers fire.
    """
    frame_gap_us: int = 55_000
    """The interval under load between gossip rounds that forward other authors' entries, which
    batches entries into fewer frames. The peer's own entries do not wait for it. Unless ``fanout``
    is set, two unused rounds are saved up, so that a light load is not delayed. A queue on a link
    stretches it by half, but not beyond 80 ms. A shorter gap costs more frames and bytes, and a
    longer one saves few.
    """
    tell_gap_us: int = 100_000
    """The interval under load between gossip rounds that only back up other peers' pushes."""
    pull_us: int = 20_000
    """After an entry is announced, a peer waits at least this long for a push before fetching it.
    """
    push_entries: int = 256
    """The maximum number of one author's entries in a push. If there are more, they are only
    announced, and the receiver fetches them.
    """

    # Anti-entropy
    compare_us: int = 1_000_000
    """The average interval between anti-entropy rounds, in which a peer compares its logs with a
    random link to find entries that pushes lost. Pushes deliver most entries, so a shorter interval
    costs bytes and gains little time.
    """
    whole_frontier_limit: int = 1_000
    """Up to this many authors, peers exchange the heads of all logs. With more authors, they
    exchange only the groups of heads whose hashes differ. The value is capped at 1,024, the number
    of heads that fit into a message.
    """
    small_frontier_limit: int = 32
    """Up to this many authors, anti-entropy exchanges frontiers even if the peers agree on their
    recent cuts (log prefixes). That is cheaper than waiting 2 s for a difference to appear in a
    cut.
    """
    cuts_sent: int = 2
    """The number of recent cuts (log prefixes) in an anti-entropy message, at most 64. Each cut
    carries the Merkle root of the order books at that point.
    """

    # Fetching
    chunk_entries: int = 512
    """The most entries in one request. A slow link is asked for fewer, by its delivery rate."""
    chunk_bytes: int = 131_072
    reply_bytes: int = 32_768
    """The approximate frame size for fetched entries. One frame blocks a 16 kB/s link for 2 s."""
    fetch_timeout_us: int = 1_000_000
    """The longest timeout of a request for entries; two round trips are added. A large response
    gets more time, unless the answer to a later ping proves that the response was lost.
    """
    quick_fetch_entries: int = 16
    """A late request of up to this many entries and 4 KiB is repeated without proof of its loss, if
    a seal waits for the entries.
    """
    quick_fetch_us: int = 100_000
    """The first timeout of a request for entries; four round trips are added. It doubles while a
    link keeps failing, up to ``fetch_timeout_us``.
    """
    fetches_per_author: int = 4
    fetches_per_link: int = 4
    unknown_authors_limit: int = 4_096
    """The maximum number of unknown authors that a linked peer may announce. An author is unknown
    if we hold none of its entries. Announcements of further unknown authors are ignored.
    """
    serve_bytes_per_s: int = 16_000_000
    """The rate limit for the data that one link may fetch, in bytes per second."""
    requests_per_s: int = 200
    """The rate limit for one link's requests, per second."""
    verifying_bytes_limit: int = 4_194_304
    """The maximum number of bytes from one link that await signature verification. Further pushes
    from that link are dropped.
    """
    verify_bytes: int = 32_768
    """The size of the batches in which received entries are verified and accepted, so that a large
    transfer on one link does not delay the others.
    """
    max_frame_bytes: int = MAX_FRAME_BYTES

    # Catching up
    patience_us: int = 5_000_000
    """The catch-up timeout: how long a peer waits for a link to deliver any of the entries that the
    link announced. Two round trips are added.
    """
    patience_us_per_byte: int = 125
    """Each byte received extends the catch-up timeout by this much. At the default, a link that
    delivers 8 kB/s, half the capacity of a slow line, never times out.
    """
    missing_us: int = 1_000_000
    """A peer has fallen behind if announced entries are missing for this long, and for at least
    four round trips.
    """
    tell_retry_us: int = 250_000
    """While a peer catches up, it repeats an unanswered request for a link's frontier after this
    long.
    """

    # Liveness
    ping_us: int = 1_000_000
    """The unit of time for pings, which check a link's liveness and measure its clock offset. A
    link is pinged after three such intervals of silence (at most 10 s, as at an idle peer), and in
    every interval while it is new or needs measuring. Between idle peers, comparisons slow down to
    one in 10 s.
    """
    phi_threshold_milli: int = 3_000
    """The suspicion level (phi, in thousandths) at which the failure detector closes a link. It
    grows only while pings go unanswered. At the defaults, the link closes after 3.5 s of that, plus
    two round trips. The time is proportional to this value, and to ``ping_us``.
    """

    # Persisting, applying, confirming the own log, rechecking
    persist_us: int = 200_000
    """Other authors' entries are batched for this long before they are written. The peer's own
    entries are written at once.
    """
    persist_retry_us: int = 1_000_000
    """The delay before a failed write of other authors' entries is retried. A ``submit`` call
    retries it at once.
    """
    settle_us: int = 2_000
    """The minimum interval at which pending entries are applied to books that have a subscriber."""
    settle_unwatched_us: int = 500_000
    """The interval at which pending entries are applied to books without a subscriber. Larger
    batches cause fewer rollbacks. Reading a book applies its pending entries at once, unless they
    wait for a deep replay. A network with witnesses uses ``seal_gap_us`` instead, and lets entries
    wait for their seals.
    """
    settle_commands: int = 2_048
    """Once more than this many commands are pending, they are applied to the books without further
    delay. A deep rollback raises this threshold. Entries that wait for their seals have their own
    schedule.
    """
    settle_per_undone_us: int = 100
    """The extra delay before the next batch of entries is applied to books without a subscriber,
    for each command that the previous batch rolled back. The total is at most a second. Without
    this delay, each batch would roll back most of the previous one while whole logs are fetched in
    parallel.
    """
    confirm_timeout_us: int = 5_000_000
    """The timeout of the double-sign check: a ``submit`` call waits this long, plus four round
    trips, for another peer to confirm the length of this peer's own log. Without witnesses, an
    intact store that has no link signs after 10 s instead.
    """
    confirm_retry_us: int = 250_000
    """While a ``submit`` call waits for another peer to confirm the length of this peer's own log,
    unanswered requests are repeated after this long.
    """
    confirm_grace_us: int = 1_000_000
    """The grace period of the double-sign check. After one peer has confirmed the length of this
    peer's own log, the other linked peers have this long to report a greater length. The period is
    at least three round trips.
    """
    audit_slice_commands: int = 2_000
    audit_pause_us: int = 2_000
    audit_per_link_us: int = 600_000_000
    """The interval at which ``Divergence("unresolved")`` is repeated while a linked peer's order
    books stay different from ours.
    """

    # Consensus
    seal_patience_us: int = 600_000
    """The view timeout: witnesses wait this long for the first leader of a seal, twice as long for
    the second, and four times as long for later ones. Slow links extend it to three round trips.
    """
    seal_gap_us: int = 100_000
    """The longest pause from the start of consensus on one seal to the start on the next. Each seal
    costs two disk commits. On fast links the pause shrinks to an eighth of this value, and it ends
    as soon as all active authors are waiting for the next seal.
    """
    seal_resend_us: int = 200_000
    """After this long without a seal, all known votes are sent again. Slow links extend it."""
    seal_ask_us: int = 40_000
    """How long a witness waits for the votes or seals that justify a received vote, before it
    requests them.
    """
    seal_stalled_us: int = 5_000_000
    """If a seal is needed and none becomes final for this long, ``FinalityStalled`` is emitted.
    Slow links extend the time, and so does a witness whose link may be failing.
    """

    # Crowds and tunnels
    crowd_limit: int = 256
    """The hard limit on links. A peer with this many links refuses further inbound links, except
    from witnesses. If ``link_limit`` is higher, it is the hard limit instead.
    """
    relay_tunnels: int = 128
    """The maximum number of tunnels that this peer relays between witnesses; 0 disables relaying.
    Each takes two sockets, and n witnesses behind NAT need n (n - 1) / 2.
    """
    tunnel_bytes_per_s: int = 2_000_000
    """The rate limit for each direction of one relayed tunnel."""
    relay_bytes_per_s: int = 16_000_000
    """The rate limit for all relayed tunnels together."""

    # Backpressure
    backlog_bytes: int = 32_768
    """The backpressure threshold: ``submit`` may wait for a seal once more than this many bytes of
    the peer's own entries are not final. The default is about 300 single orders, or 3,000 orders in
    large batches. A very large value disables backpressure.
    """
    fair_share_delay_us: int = 500_000
    """The extra delay of other members at which a witness reports the heaviest authors, and a sole
    witness throttles them; 0 turns both off. Only a witness's own value counts.
    """

    # A lost store
    rejoin_times_out: bool = True
    """Whether a peer that has lost its store in an open network with witnesses signs after 44 s,
    although no link has returned its log. If the key has signed before, that forks it. With False,
    the peer waits until a link returns its log, or until its operator accepts a loss. A sole
    witness first awaits ``Peer.rejoin`` in either case. Without witnesses, signing is always safe,
    so that wait always ends.
    """

    def __post_init__(self) -> None:
        times_out = self.rejoin_times_out
        if times_out not in (True, False):
            raise UsageError(f"invalid rejoin_times_out={times_out!r}; give True or False")
        object.__setattr__(self, "rejoin_times_out", bool(times_out))
        for name in [field.name for field in fields(self) if field.name != "rejoin_times_out"]:
            given = getattr(self, name)
            if name != "fanout" or given is not None:
                object.__setattr__(self, name, _checked(name, given))
        object.__setattr__(self, "whole_frontier_limit", min(self.whole_frontier_limit, MAX_HEADS))


def limited_fanout(config: GossipConfig) -> int:
    """Return the number of links that a peer serves when it does not serve all."""
    return FALLBACK_FANOUT if config.fanout is None else config.fanout


_MINIMUMS = {
    # Periods of recurring timers: a shorter one would be a busy loop.
    **dict.fromkeys(("compare_us", "peers_us", "ping_us", "renew_us", "tell_retry_us"), 1_000),
    # With zero for any of these, some entries would never reach every peer.
    "link_limit": 1,
    "whole_frontier_limit": 1,
    "chunk_entries": 1,
    "fetches_per_author": 1,
    "fetches_per_link": 1,
    "unknown_authors_limit": 1,
    "serve_bytes_per_s": 1,
    "requests_per_s": 1,
    "max_frame_bytes": 1,
    "audit_slice_commands": 1,
    "tunnel_bytes_per_s": 1,
    "relay_bytes_per_s": 1,
}


def _checked(name: str, given: object) -> int:
    """Return the value of an integer setting. Raises UsageError."""
    value, minimum = _as_int(given, may_round="_us" in name), _MINIMUMS.get(name, 0)
    if value is None or value < minimum:
        expected = "microseconds" if name.endswith("_us") else "a whole number"
        remedy = f"give {expected}, {minimum:,} or more"
        if name == "fanout":
            remedy += ", or leave it out to push to all links"
        raise UsageError(f"invalid {name}={given!r}; {remedy}")
    return value


def _as_int(value: object, *, may_round: bool) -> int | None:
    """Return the value as an int, rounded if ``may_round`` is set; None if that is impossible."""
    if isinstance(value, bool) or not isinstance(value, Real):
        return None
    try:
        whole = round(value)
    except ValueError, OverflowError:  # NaN or infinity
        return None
    return int(whole) if may_round or whole == value else None
