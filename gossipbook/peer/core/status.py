"""The values that describe a running peer: its counters, its reachability and its links."""

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from gossipbook.gossip.framework.interface import Address, shown
from gossipbook.gossip.outbox import GossipStatistics
from gossipbook.gossip.overlay.link import Link
from gossipbook.histogram import Distribution
from gossipbook.identity import PeerId, short
from gossipbook.log.ids import key_of_log
from gossipbook.replica.replica import Replica

COMMIT_TIMES_S = (
    0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0
)  # fmt: skip
"""The bucket bounds of the histogram of store commit times. They range from the speed of an
in-memory store to that of a failing disk.
"""


@dataclass(frozen=True, slots=True)
class PeerStatistics:
    """A snapshot of a peer's counters since it was opened."""

    entries: int
    """Entries that the books reflect, as in ``Peer.entry_count``."""
    held_back_entries: int
    """Entries that are held back until their timestamp is due and their dependencies arrive."""
    authors: int
    """Keys that have written. A key counts once, however many logs it has."""
    trades: int
    busted_trades: int
    """Trades that were rolled back, counted only while the peer has subscribers."""
    applied_commands: int
    undone_commands: int
    """Commands that were rolled back in order to be replayed, as after a late entry."""
    deepest_undo: int
    latest_undo: int
    undo_depths: Distribution
    """The distribution of the number of commands per rollback."""
    fork_proofs: int
    """Authors proven to have signed two conflicting versions of a log."""
    divergences: dict[str, int]
    """``Divergence`` events by status: "claimed", "healed", "unresolved"."""
    links: int
    caught_up: bool
    queued_submits: int
    queue_drops: int
    """Pushed messages dropped because a link was too slow. Anti-entropy delivers their entries
    later.
    """
    commits: int
    commit_times_s: Distribution
    """The distribution of the durations of store transactions; all 0 under a simulated clock.
    """
    gossip: GossipStatistics
    seals: int = 0
    """The number of the latest seal."""
    unsealed_entries: int = 0
    """Entries that no seal covers yet."""
    final_trades: int = 0
    finality_stalled: bool = False
    """Whether entries have been waiting for finality for several seconds without progress."""
    unsigned_checkpoints: int = 0
    """Recent checkpoints that too few witnesses have signed. Pruning pauses while there are any."""
    guests: int = 0
    """The number of links beyond ``GossipConfig.link_limit``. The peers on these links are asked to
    link to other peers if they can.
    """
    tunnels: int = 0
    """Links of this peer that run through a relay."""
    relayed_tunnels: int = 0
    """Tunnels between other witnesses that run through this peer."""
    relayed_bytes: int = 0
    overlapping_authors: int = 0
    """Authors with two logs that overlap in time (``LogsOverlap``)."""
    void_commands: int = 0
    """Commands of this key that it has reported as void, or perhaps void (``CommandsVoided``)."""
    logs: int = 0
    """The logs of all keys. Without witnesses, a start that finds no pen begins one more."""


@dataclass(frozen=True, slots=True)
class Reachability:
    """Whether other peers can dial this one, based on the inbound links that it has had.

    A ``reached_from`` of None does not prove that the port is closed: a peer that dials all others
    first is never dialled itself.
    """

    address: str | None
    """The advertised address; None if the peer does not listen. If the host is a wildcard such as
    0.0.0.0, other peers substitute the source address of this peer's connection.
    """
    reached_from: Literal["internet", "private network", "this machine"] | None
    """The most distant origin of an inbound link since this peer started: the internet, a private
    network or this machine. None if this peer has not been dialled.
    """
    reached_at: datetime | None
    """The time of the latest inbound link from the kind of network in ``reached_from``."""


@dataclass(frozen=True, slots=True)
class LinkStatus:
    """A snapshot of the state of a link to another peer."""

    peer_id: PeerId
    address: str | None
    """The address at which the peer can be dialled; None if it is unknown."""
    dialled: bool
    """True for an outbound link, False for an inbound one."""
    since_s: float
    """The link's age."""
    phi: float
    """The failure detector's suspicion level. It is 0 while the link answers, and grows with each
    unanswered ping. The link is closed when the value reaches
    ``GossipConfig.phi_threshold_milli`` / 1,000.
    """
    round_trip_s: float | None
    """The median round-trip time of recent pings; None until the first reply."""
    clock_offset_s: float | None
    """The remote clock minus the local clock, estimated from the fastest recent ping."""
    entries_ahead: int | None
    """Entries that the remote peer claims to have and this peer lacks; None until the remote peer
    has announced its frontier.
    """
    entries_behind: int
    """Entries that this peer has and the remote peer is not known to have."""
    queued_bytes: int
    """The size of the link's send queue."""
    book_equal: bool | None = None
    """Whether both peers had equal books at the last comparison, about a second ago; None before
    the first comparison.
    """
    via: PeerId | None = None
    """The id of the relaying peer, if this link is a tunnel between two witnesses."""

    def __str__(self) -> str:
        text = f"link to {short(self.peer_id)}"
        if self.address is not None:
            text += f" at {self.address}"
        if self.via is not None:
            text += f" via {short(self.via)}"
        if self.round_trip_s is not None:
            text += f", round trip {1000 * self.round_trip_s:.0f} ms"
        return text


def link_status(
    link: Link,
    replica: Replica,
    *,
    address: Address | None,
    now_us: int,
    queued_bytes: int,
    book_equal: bool | None,
) -> LinkStatus:
    """Return the status of a link at the monotonic time ``now_us``."""
    offset_us = link.clock.offset_us
    pinged = offset_us is not None
    ahead, behind = entries_ahead_and_behind(link, replica)
    return LinkStatus(
        peer_id=link.peer_id,
        address=None if address is None else shown(address),
        dialled=link.dialled,
        since_s=(now_us - link.opened_us) / 1e6,
        phi=link.phi_milli / 1000,
        round_trip_s=link.round_trip_us / 1e6 if pinged else None,
        clock_offset_s=None if offset_us is None else offset_us / 1e6,
        entries_ahead=ahead if link.has_sent_frontier else None,
        entries_behind=behind,
        queued_bytes=queued_bytes,
        book_equal=book_equal,
        via=link.via,
    )


def author_count(replica: Replica) -> int:
    """Return the number of keys that have an entry or a fork proof, in any of their logs."""
    return len({key_of_log(head.author) for head in replica.frontier})


def entries_ahead_and_behind(link: Link, replica: Replica) -> tuple[int, int]:
    """Return how many entries only the linked peer has, and how many only this peer has.

    Entries beyond a proven fork do not count on either side.
    """
    ahead = common = 0
    for author, theirs in (link.trimmed_logs | link.logs).items():
        length = theirs.presumed
        ours = replica.logs.get(author)
        if ours is None:
            ahead += length
        elif length > ours.length:
            common += ours.length
            ahead += max(
                0, (length if ours.forked_at is None else min(length, ours.forked_at)) - ours.length
            )
        else:
            common += length
    common = max(common, min(link.equal_entry_count, replica.entry_count))
    return ahead, replica.entry_count - common
