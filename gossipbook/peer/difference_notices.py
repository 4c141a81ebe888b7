"""Whatever keeps the books of linked peers apart for about ten seconds warns once, with its cause.

No call needs to wait. The peer looks every second, and times each kind of difference by itself::

    kind           what has lasted
    CLOCK          a clock keeps orders back, here or at a link (``clock_faults.py``)
    DEPENDENCY     one entry of a linked author waits for the entries that it follows
    UNDELIVERED    links announce entries or seals, and none of them arrive
    HISTORY        this peer is on another chain of seals
    DAMAGE         a checkpoint is in doubt
    DISPUTE        a link reports the same entries, but different books

Other peers can stage most of these. So the state is kept by kind, and not by peer: a kind warns
again only after it has ended, and at most once an hour, however many keys take part.
"""

import logging
import math
from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

import trio

from gossipbook.gossip.framework.events import CORRUPT_COPY
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.remote_log import RemoteLog
from gossipbook.log.ids import LogId, key_of_log
from gossipbook.peer.clock_faults import clock_fault, own_skew
from gossipbook.peer.core.status import entries_ahead_and_behind
from gossipbook.peer.peer import Peer
from gossipbook.peer.wait_notices import MAX_GAP_S, REVIEW_S, UNDELIVERED, WaitNotices
from gossipbook.peer.waiting import NOTICE_S, Cause

REPEAT_S = 3_600.0
"""The least time between two warnings of one kind."""


class Kind(Enum):
    CLOCK = auto()
    DEPENDENCY = auto()
    UNDELIVERED = auto()
    HISTORY = auto()
    DAMAGE = auto()
    DISPUTE = auto()


class Difference(NamedTuple):
    kind: Kind
    text: str
    subject: Hashable = None
    """What must stay the same for the difference to last, so that short ones never add up."""
    is_logged: bool = False
    """Whether an event has put the cause into the log already."""


@dataclass(slots=True)
class _Timing:
    subject: Hashable
    lasted_s: float = 0.0
    is_reported: bool = False


class DifferenceNotices:
    """Times the differences between a peer's books and those of its links."""

    def __init__(self, peer: Peer, waits: WaitNotices) -> None:
        self._peer = peer
        self._driver = peer._driver
        self._protocol = peer.running
        self._final = None if self._driver.final is None else self._driver.final.diagnosis
        self._waits = waits
        self._reviewed_s = -math.inf
        self._timings: dict[Kind, _Timing] = {}
        self._warned_s = dict.fromkeys(Kind, -math.inf)

    def review(self) -> None:
        """Give the notices that are due. The driver calls this after each timer."""
        elapsed_s = trio.current_time() - self._reviewed_s
        if elapsed_s < REVIEW_S or self._driver.closing:
            return
        self._reviewed_s = trio.current_time()
        differences = list(self._find())
        earlier, self._timings = self._timings, {}
        for difference in differences:
            timing = earlier.get(difference.kind)
            if timing is None:
                timing = _Timing(difference.subject)
            elif timing.subject != difference.subject:
                timing.subject, timing.lasted_s = difference.subject, 0.0
            else:
                timing.lasted_s += min(elapsed_s, MAX_GAP_S)
            self._timings[difference.kind] = timing
            if not timing.is_reported:
                self._report_if_due(difference, timing)

    def _report_if_due(self, difference: Difference, timing: _Timing) -> None:
        kind, now_s = difference.kind, trio.current_time()
        if _kind_of(self._waits.cause) is kind:  # a waiting call gives that notice
            timing.is_reported = self._waits.has_reported_cause
        elif timing.lasted_s >= NOTICE_S and now_s >= self._warned_s[kind] + REPEAT_S:
            timing.is_reported, self._warned_s[kind] = True, now_s
            level = None if difference.is_logged else logging.WARNING
            self._driver.log.notice(difference.text, level=level)

    # ---------------------------------------------------------------- the differences

    def _find(self) -> Iterator[Difference]:
        peer, final, doubt = self._peer, self._final, self._driver.log.doubted_checkpoint
        if fault := clock_fault(peer, of_witnesses=None if final is None else final.clock_fault()):
            yield Difference(Kind.CLOCK, fault, is_logged=fault == own_skew(peer))
        if final is not None and (advice := final.second_history()):
            yield Difference(Kind.HISTORY, advice, is_logged=True)
        elif missing := self._missing_dependency():
            yield missing
        elif not fault:  # a peer stops fetching a log of which it holds too much back
            missing = self._withheld() if self._protocol.caught_up else self._undelivered()
            if missing is not None:
                yield missing
        if doubt is not None:
            yield Difference(Kind.DAMAGE, str(doubt), is_logged=True)
        can_check_books = doubt is None or doubt.detail != CORRUPT_COPY
        if can_check_books and (dispute := self._dispute()):
            yield dispute

    def _missing_dependency(self) -> Difference | None:
        """Only an author can have applied such an entry: any other link would deliver the rest."""
        protocol, delivery = self._protocol, self._protocol.replica.delivery
        if not (protocol.caught_up and delivery.held_authors):
            return None
        linked = set(protocol.linked_peers)
        for log in sorted(log for log in delivery.held_authors if key_of_log(log) in linked):
            waiting = delivery.first_waiting(log)
            if missing := delivery.missing_dependencies(waiting):
                name = self._peer.name_of(key_of_log(log))
                other = self._peer.name_of(key_of_log(min(missing)))
                text = (
                    f"orders of {name} are held back, because they follow orders of {other} that "
                    f"no linked peer has delivered: read the log of {name}"
                )
                return Difference(Kind.DEPENDENCY, text, subject=waiting[0].id)
        return None

    def _undelivered(self) -> Difference | None:
        """A download may leave any one log waiting, so only a standstill of all counts."""
        protocol, replica, final = self._protocol, self._protocol.replica, self._final
        if final is not None and (final.missing_handovers() or final.has_countdown):
            return None  # both say so themselves
        if not any(map(self._claims_more, protocol.links)):
            return None
        received_count = replica.entry_count - replica.key_logs.entry_count(protocol.own_id)
        progress = received_count, replica.sealed.number, self._peer.sync_progress
        return Difference(Kind.UNDELIVERED, UNDELIVERED, subject=progress)

    def _claims_more(self, link: Link) -> bool:
        replica = self._protocol.replica
        return (
            link.seal_number > replica.sealed.number
            or entries_ahead_and_behind(link, replica)[0] > 0
            or any(log.is_discarded for log in link.logs.values())
        )

    def _withheld(self) -> Difference | None:
        """A peer catches up without a link that does not deliver, if another one does."""
        for link in self._protocol.links:
            if not self._protocol.replica.may_write(link.peer_id):
                continue
            for log, theirs in link.logs.items():
                if key_of_log(log) == link.peer_id and self._is_withheld(log, theirs):
                    text = (
                        f"{self._peer.name_of(link.peer_id)} has announced orders, but does not "
                        "deliver them: check that peer's connection"
                    )
                    subject = log, self._protocol.replica.head(log).length
                    return Difference(Kind.UNDELIVERED, text, subject=subject)
        return None

    def _is_withheld(self, log_id: LogId, theirs: RemoteLog) -> bool:
        replica, timing = self._protocol.replica, self._timings.get(Kind.UNDELIVERED)
        log, length = replica.logs.get(log_id), replica.head(log_id).length
        if log is not None and (log.is_closed or log.forked_at is not None):
            return False
        # Failed requests discard a claim until the link repeats it.
        was_missing = timing is not None and timing.subject == (log_id, length)
        return theirs.reported > length or (theirs.is_discarded and was_missing)

    def _dispute(self) -> Difference | None:
        divergences = self._protocol.divergences
        if (dispute := divergences.oldest_dispute(self._protocol.links)) is None:
            return None
        name = self._peer.name_of(dispute.peer_id)
        remedy = (
            "ours were checked and are right, so restart that peer"
            if dispute.is_ours_confirmed
            else "ours are not checked yet, so wait for that before you rely on them"
        )
        text = f"{name} holds the same entries but different books: {remedy}"
        return Difference(Kind.DISPUTE, text, subject=(dispute.peer_id, dispute.since_us))


def _kind_of(cause: Cause | None) -> Kind | None:
    """Return the kind of difference that the cause of a wait describes too."""
    match None if cause is None else cause.topic:
        case "clock" | "ClockError":
            return Kind.CLOCK
        case ("behind", _):
            return Kind.UNDELIVERED
        case "second history":
            return Kind.HISTORY
    return None
