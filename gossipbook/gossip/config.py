"""The protocol's numbers, each with its unit and its reason.

None of them changes what peers agree on; they trade bytes for time. All times are microseconds.
Timeouts are those of a fast line, and grow with a link's round trip (``flow_control``).
"""

from dataclasses import dataclass, fields
from numbers import Real

from gossipbook.errors import UsageError
from gossipbook.gossip.decoding import MAX_HEADS

MAX_FRAME_BYTES = 262_144
"""No honest frame is larger: 131,072 bytes of runs and 1,024 heads. To decode one takes 30 ms."""


@dataclass(frozen=True, slots=True)
class GossipConfig:
    """The settings of a peer's gossip. The defaults suit 2 to 1,000 peers on the Internet.

    All numbers are whole, and times are microseconds. Raises UsageError for what cannot be.
    """

    # Links
    link_target: int = 8
    """A peer keeps links to all peers that it knows, up to this many; beyond that, to this many
    random ones."""
    links_dialled: int = 2
    """Links that we dial ourselves even if enough others have dialled us: an attacker that holds
    all of those does not hold these."""
    link_limit: int = 16
    """A peer with this many links asks newcomers to move to other peers, whose addresses it sends.
    Those that can reach no other stay, up to ``crowd_limit``."""
    dial_timeout_us: int = 3_000_000
    """After this long a dial counts as failed, and is repeated. It still counts if it succeeds
    later."""
    dial_backoff_us: int = 250_000
    dial_backoff_limit_us: int = 30_000_000
    stood_us: int = 3_000_000
    """A link that has stood for this long clears the dials that failed before it."""
    forget_after_failures: int = 24
    """After this many failed dials in a row, about ten minutes, an address is forgotten, unless it
    is a bootstrap address."""
    renew_us: int = 30_000_000
    """How often one link is given up for a new random one, if the peer knows more peers than it is
    linked to."""
    address_book_limit: int = 1_024
    peers_us: int = 10_000_000
    """How often a peer tells its links of ``peers_sample`` others."""
    peers_sample: int = 16
    ban_us: int = 60_000_000
    """A peer that broke a rule is neither dialled nor accepted for this long."""

    # Push
    fanout: int = 5
    """An entry is pushed to this many links. The others are told of it, and ask. More links cost
    bytes; fewer cost time, above all if messages are lost."""
    coalesce_us: int = 2_000
    """Own entries gather for this long, but for the first one after a pause, which leaves at
    once."""
    gather_factor: int = 4
    gather_limit_us: int = 50_000
    """If timers come late because the processor is busy, own entries gather for ``gather_factor``
    times the delay, at most this long, so that several share a frame."""
    frame_gap_us: int = 80_000
    """The least time between two rounds in which others' entries are passed on. Under load they
    gather meanwhile, which saves frames. Own entries do not wait for it."""
    tell_gap_us: int = 100_000
    """The same for rounds that only tell what we hold. They are a safeguard if all peers are
    linked, so they may be rarer."""
    pull_us: int = 20_000
    """A peer that was told of an entry waits this long for a push before it asks."""
    push_entries: int = 256
    """The most entries of one author in one push; the rest is told and fetched."""

    # Anti-entropy
    compare_us: int = 1_000_000
    """About how often a peer compares what it holds with a random link. That finds what pushes
    lost."""
    whole_frontier_limit: int = 1_000
    """Up to this many authors, peers exchange whole frontiers; above, they look for the parts that
    differ. At most 1,024, the heads that fit into a message."""
    small_frontier_limit: int = 32
    """Up to this many authors, frontiers are exchanged even if recent cuts agree: that costs less
    than to wait 2 s until the difference shows in a cut."""
    walk_leaf_limit: int = 16
    """Accepted, and without effect."""
    cuts_sent: int = 2
    """Recent cuts at which a comparison shows the books. More than 64 count as 64."""

    # Fetching
    chunk_entries: int = 256
    chunk_bytes: int = 131_072
    reply_bytes: int = 32_768
    """Fetched entries come in frames of about this size. A slow link of 16 kB/s takes 2 s for one,
    and nothing else is heard of it meanwhile."""
    fetch_timeout_us: int = 1_000_000
    """A link has this long, plus two round trips, to answer a request for entries. A large answer
    is awaited for longer, unless a later ping proves it lost."""
    quick_fetch_entries: int = 16
    quick_fetch_us: int = 100_000
    """A request for up to ``quick_fetch_entries`` entries is repeated after this and four round
    trips, not after a second: a user may wait for an entry that was just lost."""
    fetches_per_author: int = 4
    fetches_per_link: int = 4
    unknown_authors_limit: int = 4_096
    """A link may claim entries of this many authors who are unknown here."""
    serve_bytes_per_s: int = 16_000_000
    """A link may fetch this many bytes a second."""
    requests_per_s: int = 200
    """A link may ask this many questions a second."""
    verifying_bytes_limit: int = 4_194_304
    """The most bytes of one link that wait for signature checks. Its further pushes are dropped."""
    verify_bytes: int = 32_768
    """This many bytes of one link are checked and taken in at a time; then other links have their
    turn."""
    max_frame_bytes: int = MAX_FRAME_BYTES

    # Catching up
    patience_us: int = 5_000_000
    """A peer that catches up waits this long, plus two round trips, for a link that brings
    nothing of what it owes."""
    patience_us_per_byte: int = 125
    """It waits this much longer for each byte that comes. So a link that brings 8 kB a second, half
    of what a slow one carries, is waited for."""
    missing_us: int = 1_000_000
    """If something that a link told of is missing for this long, and for four round trips, the
    peer has fallen behind."""
    tell_retry_us: int = 250_000
    """While a peer catches up, it asks a link that has not told what it holds again after this
    long."""

    # Liveness
    ping_us: int = 1_000_000
    """How often a link is asked for its clock, and whether it lives."""
    phi_threshold_milli: int = 3_000
    """A link is given up at this suspicion (phi, in thousandths). At 3,000, a working link would be
    silent for this long once in 1,000 times. That is 3.5 s if a message comes every 0.5 s."""

    # Storing, settling, confirming, auditing
    persist_us: int = 200_000
    """Others' entries gather for this long before they are written. Own entries are written at
    once."""
    persist_retry_us: int = 1_000_000
    """After a write failed, others' entries are written again after this long. Own submits try at
    once."""
    settle_us: int = 2_000
    """The books wait this long between two settlings if a subscriber reads them."""
    settle_unwatched_us: int = 500_000
    """The same if nobody subscribed: a read settles at once, and fewer late entries have to be
    undone. With witnesses it is ``seal_gap_us``, because the next seal may need the books."""
    settle_commands: int = 2_048
    """With this many new commands, the books are settled at once, which takes about 5 ms."""
    settle_per_undone_us: int = 100
    """Unwatched books wait this much longer, up to a second, for each command that the last
    settling undid: while whole logs come in side by side, each settling would undo much of the
    last."""
    confirm_timeout_us: int = 5_000_000
    """A submit waits this long, plus four round trips, for a peer that confirms the length of our
    own log."""
    confirm_retry_us: int = 250_000
    """While a submit waits for that, links that have not answered are asked again after this
    long."""
    confirm_grace_us: int = 1_000_000
    """After the first confirmation, the other links have this long to object, and at least three
    round trips."""
    audit_slice_commands: int = 2_000
    audit_pause_us: int = 2_000
    audit_per_link_us: int = 600_000_000
    """A link whose claim about our books was wrong causes no other replay for this long."""

    # Sealing
    seal_patience_us: int = 600_000
    """Witnesses wait this long for the first leader of a seal, twice as long for the second, and
    four times as long for later ones. Slow links extend it to three round trips."""
    seal_gap_us: int = 100_000
    """The least time from the beginning of one seal to that of the next. Each costs two commits to
    disk. If no entry has gathered during a seal, an eighth of it applies."""
    seal_resend_us: int = 200_000
    """After this long without a seal, all known votes are sent again; later if links are slow."""
    seal_ask_us: int = 40_000
    """If a vote makes no sense yet, a witness waits this long for what explains it, and then
    asks."""
    seal_stalled_us: int = 5_000_000
    """After this long without a seal that is needed, the user is told that nothing becomes
    final."""

    # Crowds and tunnels
    crowd_limit: int = 256
    """A peer with this many links, or ``link_limit`` if that is more, refuses all but witnesses."""
    relay_tunnels: int = 128
    """The most tunnels that this peer relays between witnesses; 0 switches the relay off. Each
    takes two sockets, and n witnesses behind NAT need n (n - 1) / 2."""
    tunnel_bytes_per_s: int = 2_000_000
    """The most that is relayed in one direction of one tunnel."""
    relay_bytes_per_s: int = 16_000_000
    """The most that is relayed in all tunnels together."""

    # Backpressure
    backlog_bytes: int = 32_768
    """Own entries of this size may always await finality: about 300 single orders, or 3,000 in
    large batches. Beyond it, ``submit`` may wait for a seal. A very large value switches that
    off."""

    def __post_init__(self) -> None:
        for name in [field.name for field in fields(self)]:
            given, least = getattr(self, name), _LEAST.get(name, 0)
            value = _whole(given, rounds="_us" in name)
            if value is None or value < least:
                what = "microseconds" if name.endswith("_us") else "a whole number"
                raise UsageError(f"{name}={given!r}; give {what}, {least:,} or more")
            object.__setattr__(self, name, value)
        object.__setattr__(self, "whole_frontier_limit", min(self.whole_frontier_limit, MAX_HEADS))


_LEAST = {
    # These come round again and again.
    **dict.fromkeys(("compare_us", "peers_us", "ping_us", "renew_us", "tell_retry_us"), 1_000),
    # Without any of these, some entries would never reach everybody.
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


def _whole(value: object, *, rounds: bool) -> int | None:
    """The value as an int, rounded if it may be; None if it is no such number."""
    if isinstance(value, bool) or not isinstance(value, Real):
        return None
    try:
        whole = round(value)
    except (ValueError, OverflowError):  # not a number, or infinite
        return None
    return int(whole) if rounds or whole == value else None
