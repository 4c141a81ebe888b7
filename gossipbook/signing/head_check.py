"""The head check, or double-sign check: asks linked peers for the length of our own log.

The first message on every link is ``YourHead``. That message reports how much of the receiver's log
the sender holds. The reports decide whether this peer may sign::

    another process with our key is linked   sign nothing until that process is gone
    a link holds more of our log than we do  sign nothing until the rest is fetched
    a link holds as much, or less            confirmed; other links have up to a second to object
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from gossipbook.errors import (
    GossipbookError,
    ProtocolViolation,
    WriteRolledBack,
)
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.decoding import read_bytes, require
from gossipbook.gossip.fetching import MAX_OBJECTIONS, Fetching
from gossipbook.gossip.flow_control import round_trip_us, slowest_round_trip_us
from gossipbook.gossip.forks import GetIds
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import KeyInUse, Peering
from gossipbook.gossip.relay import Relay
from gossipbook.gossip.write_queue import WriteQueue
from gossipbook.identity import PeerId, short
from gossipbook.log.frontier import Head, unpack_heads
from gossipbook.replica.replica import Replica
from gossipbook.signing.guard import SigningGuard

MAX_ADDRESSES_IN_ERROR = 5


class YourHead(NamedTuple):
    """Reports the head of the receiver's own log, according to the sender's copy. This is the first
    message on every link.
    """

    head: Head

    def fields(self) -> Iterable[Any]:
        return (self.head.pack(),)

    @classmethod
    def read(cls, packed: Any) -> "YourHead":
        heads = tuple(unpack_heads(read_bytes(packed)))
        require(len(heads) == 1, "exactly one head")
        return cls(heads[0])


@dataclass(slots=True)
class _Claim:
    """What one linked peer has reported about our own log."""

    asked_us: int
    took_us: int = 0
    """The time from the opening of the link to its first ``YourHead``, capped at
    ``confirm_grace_us``.
    """
    length: int = 0
    is_consistent: bool = False
    reports_duplicate: bool = False
    """Whether the link's peer is also linked to another process with our key."""


class HeadCheck:
    """Collects what linked peers report about our log, and decides whether it is safe to sign."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        write_queue: WriteQueue,
        peering: Peering,
        guard: SigningGuard,
        alone: bool | None,
        length_written: int,
        fetching: Fetching,
        relay: Relay,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._write_queue = write_queue
        self._peering = peering
        self._guard = guard
        self._alone = alone
        self._length_written = length_written
        self._fetching = fetching
        self._relay = relay
        self._confirmed_us: int | None = None  # when links first confirmed our log
        self._backed_claims: dict[PeerId, int] = {}
        """The length of our log as claimed by each peer. Only peers that have sent us missing
        entries of our log are listed. A claim is kept after its link closes.
        """
        self._claims = PerLink(lambda link: _Claim(link.opened_us))  # its ``YourHead`` is in flight
        peering.ping_callbacks.append(self.ask)
        peering.link_lost_callbacks.append(self._drop_unbacked_claim)

    def greet(self, link: Link) -> None:
        """Send a linked peer the head of our copy of its log. Send nothing if another process with
        that peer's key linked first; the peer repeats its request until it gets an answer.
        """
        if self._peering.duplicate_keys.has_key(link, self._outbox.now_us):
            self._outbox.send(link.id, YourHead(self._replica.head(link.peer_id)))

    def on_your_head(self, link: Link, message: YourHead) -> None:
        """Record a link's claim about the head of our own log."""
        head = message.head
        if head.author != self._own_id:
            raise ProtocolViolation(
                f"YourHead describes the log of {short(head.author)}, "
                f"expected {short(self._own_id)}"
            )
        own, claim = self._replica.head(self._own_id), self._claims[link]
        is_first_claim = not (claim.is_consistent or claim.length)
        if is_first_claim:
            claim.took_us = min(self._outbox.now_us - link.opened_us, self._config.confirm_grace_us)
        claim.length = max(head.length, claim.length)
        claim.reports_duplicate = False
        if (
            head.length > own.length and is_first_claim
        ):  # a later false claim must not block signing
            self._revoke_confirmation()
        log = self._replica.logs.get(self._own_id)
        ours = None if log is None else log.id_at(head.length - 1)
        agrees = head.length == 0 or ours in (None, head.head_id)  # None: the entry has been pruned
        claim.is_consistent = agrees or head.length > own.length
        self._relay.on_head(link, head, from_frontier=True)

    def on_key_in_use(self, link: Link, _: KeyInUse) -> None:
        """Record a linked peer's report that another process uses our key. The reporting peer does
        not confirm the head of our log while the other process is alive.
        """
        claim = self._claims[link]
        is_first_claim = not (claim.is_consistent or claim.length or claim.reports_duplicate)
        claim.reports_duplicate = True
        if is_first_claim and not self._alone:
            self._revoke_confirmation()

    def on_new_address(self) -> None:
        """Repeat the head check, since the peer that the user added may hold more of our log."""
        if not self._alone:
            self._revoke_confirmation()

    def on_own_entries(self, link: Link | None, length_before: int) -> None:
        """Record that a peer has sent entries of our own log that we did not hold."""
        self._guard.on_own_entries()
        if link is not None and self._replica.head(self._own_id).length > length_before:
            claimed = max(self._claims[link].length, link.known_length(self._own_id))
            self._backed_claims[link.peer_id] = claimed
            self._revoke_confirmation()

    def _revoke_confirmation(self) -> None:
        """Restart the head check, because our log may be longer than was confirmed."""
        self._guard.revoke_confirmation()
        self._confirmed_us = None

    def ask_again(self) -> None:
        """Repeat the unanswered requests for the head of our log, once they have timed out."""
        for link in self._peering.links.values():
            retry_us = max(self._config.confirm_retry_us, round_trip_us(link))
            if self._outbox.now_us >= self._claims[link].asked_us + retry_us:
                self.ask(link)

    def ask(self, link: Link) -> None:
        """Ask a linked peer for the ids of our log's last entry and of any entry after it. The
        reply replaces a ``YourHead`` message that may have been lost.
        """
        if self._guard.is_confirmed or self._claims[link].is_consistent:
            return
        self._claims[link].asked_us = self._outbox.now_us
        length = self._replica.head(self._own_id).length
        self._outbox.send(link.id, GetIds(self._own_id, (max(length - 1, 0), max(length, 1))))

    def await_objections(self) -> bool:
        """Return whether a peer has confirmed our log's head and the grace period is over.

        The first confirmation starts the grace period, in which other linked peers can report a
        longer log and provide clock samples.
        """
        log = self._replica.logs.get(self._own_id)
        length = 0 if log is None else log.length
        links = self._peering.links.values()
        lengths = [self._claims[link].length for link in links]
        lengths += self._backed_claims.values()
        if not self._replica.has_begun:
            return False  # our log's length in the previous network is not known yet
        if max(lengths, default=0) > length or (log and log.waiting_count):
            return False  # a link holds more of our log: fetch it first
        if length < self._length_written:
            return False  # the store once held more, and no link has returned the rest yet
        answered = [link for link in links if self._claims[link].is_consistent]
        if len(answered) <= len(self._links_reporting_duplicate):
            return False  # confirmations must outnumber reports of a duplicate process
        now_us = self._outbox.now_us
        if self._confirmed_us is None:
            self._confirmed_us = now_us
        # A dial takes three round trips. Without a pong, estimate one as twice the first claim's
        # delay.
        trip_us = slowest_round_trip_us(answered) or min(
            2 * self._claims[link].took_us for link in answered
        )
        grace_over_us = self._confirmed_us + max(self._config.confirm_grace_us, 3 * trip_us)
        have_all_answered = len(answered) == len(links) and all(map(self._has_clock_sample, links))
        if now_us >= grace_over_us or (have_all_answered and not self._peering.dialling):
            return True
        self._outbox.at("confirm", grace_over_us)
        return False

    @property
    def _links_reporting_duplicate(self) -> list[Link]:
        return [
            link for link in self._peering.links.values() if self._claims[link].reports_duplicate
        ]

    def _has_clock_sample(self, link: Link) -> bool:
        """Return whether the link's clock offset is measured, or the wait for it has timed out.

        Offsets are measured before the first entry is signed. Otherwise a wrong clock could date
        that entry in the future, and the key could not sign again until then.
        """
        grace_us = self._config.confirm_grace_us + 3 * self._claims[link].took_us
        is_late = self._outbox.now_us >= link.opened_us + grace_us
        return link.clock.offset_us is not None or is_late

    def _drop_unbacked_claim(self, link: Link) -> None:
        """Discard a disconnected peer's claim about our log's length, if the peer repeatedly failed
        to deliver the claimed entries.
        """
        if self._fetching.reliability[link].unanswered > MAX_OBJECTIONS:
            self._backed_claims.pop(link.peer_id, None)

    def obstacle(self) -> GossipbookError | None:
        """Return the error that would block a submission now, or None if nothing would."""
        if self._guard.obstacle(()) is None:
            if self._write_queue.is_failing:
                return WriteRolledBack(
                    "the latest write to the store failed and is being retried; free disk space or "
                    "check the disk. The cause has been logged"
                )
            return self._guard.clock_error(self._outbox.now)
        if others := self._links_reporting_duplicate:
            return self._guard.obstacle([short(link.peer_id) for link in others], is_in_use=True)
        length = self._replica.head(self._own_id).length
        answers = []
        for link in self._peering.links.values():
            more = max(self._claims[link].length, link.known_length(self._own_id)) - length
            if more > 0:
                answers.append(f"{short(link.peer_id)} holds {more} missing entries of our log")
            elif not self._claims[link].is_consistent:
                answers.append(f"{short(link.peer_id)} is linked but has not answered yet")
        linked = self._peering.by_peer
        answers += self._peering.address_book.problems(linked, MAX_ADDRESSES_IN_ERROR)
        return self._guard.obstacle(answers)
