"""Earlier handovers: fetches those that a trusted checkpoint has skipped, to serve older members.

A member that returns needs every handover since it left. So a peer that has caught up fills the
gaps in its chain (``finality/replica/trust_chain.py``), from one link at a time, and witnesses
first::

    our certificates   genesis . . . . . . . . . . . . . . . trusted --> later ones
    a link's pages             [h1 h2 h3] [h4 h5 h6] [h7 ...]

The pages are verified from the start of the gap, and are kept only once the trusted checkpoint
follows from them. They are only ever passed on: this peer's own state never depends on them. A
chain that fails gets nobody banned, because its sender may have fetched it in good faith.

A download that is interrupted, or reaches its link's size limit, is continued by the next link. If
that link's chain is another one, it starts again, so a liar's pages cost no honest link its turn.

A link that has the same gap stays silent, and answers once it has filled its own. So each link is
asked only a few times, and a gap that nobody can fill causes no lasting traffic.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.replica.trust_chain import Gap, follows
from gossipbook.finality.sync.checkpoints import Checkpoints
from gossipbook.finality.sync.state_sync import (
    MAX_HANDOVER_BYTES,
    STALL_US,
    GetHandovers,
    Handovers,
    StateSync,
)
from gossipbook.gossip.anti_entropy import AntiEntropy
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.freshness import Freshness
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.replica.checkpoint import CheckpointCertificate

MAX_SILENCES = 3
"""How many requests a link may leave unanswered. Any one may have been lost or throttled."""

MAX_CHAIN_BYTES = 64 * MAX_HANDOVER_BYTES
"""Stolen keys can sign a chain without end. This suffices for 13,000 handovers of 5 witnesses."""

WITNESS_CHAIN_FACTOR = 8
"""Under a majority quorum, a witness is trusted to send a chain that is this many times as long.
Only the autopilot makes so many handovers.
"""

MIN_PAGE_BYTES = MAX_HANDOVER_BYTES // 2
"""All pages but the last are full. A liar could otherwise spend a timeout on every handover."""

STEP_US = 500_000
"""The pause between two pages, which leaves half of a link's rate limit to other messages."""


class _Outcome(Enum):
    """What a page means for a download."""

    INCOMPLETE = auto()
    COMPLETE = auto()
    TOO_LONG = auto()
    INVALID = auto()


@dataclass(slots=True, eq=False, repr=False)
class _Source:
    """A link's record in filling one gap."""

    gap: Gap | None = None
    silences_left: int = MAX_SILENCES
    may_answer_late: bool = True


@dataclass(slots=True, eq=False, repr=False)
class _Fetch:
    """The handovers that have arrived so far, and the link that is asked for more."""

    link: Link
    gap: Gap
    handovers: list[CheckpointCertificate] = field(default_factory=list)
    size_bytes: int = 0
    is_resumed: bool = False
    """Whether some of the handovers are those of an earlier link."""
    asked_us: int | None = None
    """When the awaited page was requested; None between two pages."""


class EarlierHandovers(FinalityComponent):
    """Fills the gaps in this peer's chain of certificates, the latest first."""

    def __init__(
        self,
        context: Context,
        *,
        peering: Peering,
        anti_entropy: AntiEntropy,
        checkpoints: Checkpoints,
        state_sync: StateSync,
        freshness: Freshness,
    ) -> None:
        super().__init__(context)
        self._peering = peering
        self._anti_entropy = anti_entropy
        self._checkpoints = checkpoints
        self._state_sync = state_sync
        self._freshness = freshness
        self._sources = PerLink(lambda _: _Source())
        self._fetch: _Fetch | None = None
        self._interrupted: _Fetch | None = None
        self._outbox.add_timer("earlier handovers", self._continue)
        peering.pings.ping_round_callbacks.append(self._begin)
        freshness.caught_up_callbacks.append(self._begin)

    # ---------------------------------------------------------------- asking

    def _begin(self) -> None:
        """Ask the next link, if there is a gap. The oldest comes first, so that a liar gains no
        turn by linking again.
        """
        gap = self._checkpoints.open_gap
        if gap is None or self._fetch is not None:
            return
        witnesses = self._replica.sealed.membership.witnesses
        if links := [link for link in self._peering.member_links() if self._may_ask(link, gap)]:
            link = min(links, key=lambda link: (link.peer_id not in witnesses, link.opened_us))
            if self._sources[link].gap != gap:
                self._sources[link] = _Source(gap)
            before, self._interrupted = self._interrupted, None
            if before is not None and before.gap == gap and before.handovers:
                self._fetch = replace(before, link=link, is_resumed=True, asked_us=None)
            else:
                self._fetch = _Fetch(link, gap)
            self._continue()

    def _may_ask(self, link: Link, gap: Gap) -> bool:
        source, checkpoints = self._sources[link], self._checkpoints
        if source.gap == gap and source.silences_left == 0:
            return False
        if not self._freshness.is_caught_up or self._state_sync.needs_answer_of(link):
            return False
        is_passed = gap.end <= min(checkpoints.number, checkpoints.latest_of[link])
        return is_passed and link.id in self._peering.links and gap == checkpoints.open_gap

    def _continue(self) -> None:
        """Request the next page, or find out whether the awaited one can still arrive."""
        if (fetch := self._fetch) is None:
            return
        link, now_us = fetch.link, self._outbox.now_us
        if not self._may_ask(link, fetch.gap):
            self._interrupted = fetch
            self._end()
            return
        if fetch.asked_us is None:
            fetch.asked_us = now_us
            self._anti_entropy.compare(link)  # which shows that we need no state sync
            self._outbox.send(link.id, GetHandovers(self._last_of(fetch).number))
        elif link.trips.answered_sent_us > fetch.asked_us or now_us >= fetch.asked_us + STALL_US:
            self._sources[link].silences_left -= 1
            fetch.asked_us = None
        elif link.trips.sent_us <= fetch.asked_us:
            self._peering.pings.send(link)  # its pong cannot overtake the page
        self._outbox.after("earlier handovers", STEP_US)

    def _end(self) -> None:
        self._fetch = None
        self._begin()

    def _last_of(self, fetch: _Fetch) -> CheckpointCertificate:
        if fetch.handovers:
            return fetch.handovers[-1]
        return self._checkpoints.certificate_before(fetch.gap.end)

    # ---------------------------------------------------------------- answers

    def on_handovers(self, link: Link, message: Handovers) -> None:
        """Handle a page, or pass the message on to state sync. Even a late or repeated page must
        not get there, since it would start the download of the checkpoint with which it ends.
        """
        source, fetch = self._sources[link], self._fetch
        if source.gap is None or self._state_sync.needs_answer_of(link):
            self._state_sync.on_handovers(link, message)
        elif fetch is not None and fetch.link is link and fetch.asked_us is not None:
            self._on_page(fetch, message.certificates)
        elif source.may_answer_late:
            source.may_answer_late, source.silences_left = False, MAX_SILENCES
            self._begin()

    def _on_page(self, fetch: _Fetch, page: Sequence[CheckpointCertificate]) -> None:
        outcome = self._extend(fetch, page)
        if outcome is _Outcome.INCOMPLETE:
            fetch.asked_us = None
        elif outcome is _Outcome.INVALID and fetch.is_resumed:
            self._fetch = _Fetch(fetch.link, fetch.gap)
        else:
            self._interrupted = fetch if outcome is _Outcome.TOO_LONG else None
            self._sources[fetch.link].silences_left = 0
            self._end()

    def _extend(self, fetch: _Fetch, page: Sequence[CheckpointCertificate]) -> _Outcome:
        """Add the page's handovers within the gap, and fill the gap if they are the last."""
        last, size_before = self._last_of(fetch), fetch.size_bytes
        if fetch.is_resumed and page[0]._replace(votes=()) != last._replace(votes=()):
            return _Outcome.INVALID
        limit_bytes, membership = MAX_CHAIN_BYTES, self._replica.sealed.membership
        if membership.is_majority and fetch.link.peer_id in membership.witnesses:
            limit_bytes *= WITNESS_CHAIN_FACTOR
        for step in page:
            if last.number < step.number < fetch.gap.end and step.witnesses != last.witnesses:
                size_bytes = fetch.size_bytes + len(step.encode())
                if size_bytes > limit_bytes:
                    return _Outcome.TOO_LONG
                if not step.is_certified(self._replica.genesis, last.witnesses):
                    return _Outcome.INVALID
                fetch.handovers.append(step)
                last, fetch.size_bytes = step, size_bytes
        if page[-1].number >= fetch.gap.end:
            return _Outcome.COMPLETE if self._keep_if_complete(fetch, page) else _Outcome.INVALID
        is_full = fetch.size_bytes >= size_before + MIN_PAGE_BYTES
        return _Outcome.INCOMPLETE if is_full else _Outcome.INVALID

    def _keep_if_complete(self, fetch: _Fetch, page: Sequence[CheckpointCertificate]) -> bool:
        """Fill the gap and return True, if the trusted checkpoint follows from the last handover.

        Its root does not cover its votes, so whoever supplied it may have left them out or signed
        them itself. Only a witness may replace any, since stolen keys can sign that root too.
        """
        trusted = self._checkpoints.certificates[fetch.gap.end]
        versions = [trusted]
        if not trusted.votes or fetch.link.peer_id in self._replica.sealed.membership.witnesses:
            signed = [step for step in page if step.number == trusted.number and step.votes]
            versions += [trusted._replace(votes=step.votes) for step in signed[:1]]
        for version in versions:
            if follows(version, self._last_of(fetch), self._replica.genesis):
                self._checkpoints.fill_gap(fetch.handovers, version)
                self._state_sync.answer_deferred()
                return True
        return False
