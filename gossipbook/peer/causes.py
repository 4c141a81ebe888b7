"""Why is nothing happening? The causes that a running peer can find, each with its remedy.
``notices.py`` reports those that last, and ``final/causes.py`` adds those of witnesses.

One fault often leads to others: a peer without a link cannot catch up either. So of the causes for
which a call waits, the first that applies is the answer::

    who waits                          cause
    any call that needs to catch up    a download is under way
    a submission                       the peer cannot sign
    any call                           old orders are being matched again
    any call that needs to catch up    its log is unconfirmed, it has no link, its clock is wrong,
                                       or its links do not deliver
    a call with a reason of its own    that reason (``Waits.explaining``)
    a submission                       the store is slow
    nobody                             it has no link, and discovery may find its peers

A call that merely awaits its time, such as a market's close, has no cause. The standing causes need
no waiting call, and several can apply at once::

    the peer has no link, and a known peer is in another network
    the history fills the memory
    books differ: a clock keeps orders back, here or at a link (``clock_faults.py``)
                  an entry of a linked author waits for the entries that it follows
                  links announce entries or seals, and none of them arrive
                  a checkpoint is in doubt
                  a link reports the same entries, but different books
"""

import logging
import math
from collections.abc import Hashable, Iterator

import trio

from gossipbook.errors import ClockError, GossipbookError, OwnHeadUnconfirmed
from gossipbook.genesis.differences import spelling
from gossipbook.gossip.framework.events import CORRUPT_COPY, ClockSkew
from gossipbook.gossip.framework.interface import OTHER_RELEASE, FailureCause, shown
from gossipbook.gossip.overlay.dialling import dial_problems
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.remote_log import RemoteLog
from gossipbook.gossip.signing.answers import MAX_ADDRESSES_IN_ERROR
from gossipbook.identity import short
from gossipbook.log.ids import LogId, key_of_log
from gossipbook.peer.clock_faults import clock_fault, own_skew
from gossipbook.peer.connections import QUIET_S
from gossipbook.peer.core.status import entries_ahead_and_behind
from gossipbook.peer.driver import Driver
from gossipbook.peer.peer import Peer
from gossipbook.peer.waiting import NOTICE_S, Call, Cause, Wait
from gossipbook.replica.footprint import unsealed_bytes
from gossipbook.transport.address import is_private, scope_of

DIFFERENCE_QUIET_S = 3_600.0
"""The least time between two warnings about one kind of difference between books. Other peers can
stage most of them, so the limit is by kind, and not by peer.
"""

LARGE_HISTORY_BYTES = 1_000_000_000
"""The unpruned history at which a peer warns. Most machines still have room for the remedy then."""

HISTORY_REVIEW_S = 30.0
"""The interval between two estimates of the history's size, each of which visits every log."""

REFUSAL_PATIENCE_S = 2.0
"""So long after another network has refused a dial, a peer of our own would have answered too."""

RECOVERY = Cause("recovery", "", patience_s=math.inf)
"""The waits after a lost store announce themselves, even if no call waits."""

REPLAY = Cause(
    "replay",
    "catching up: old orders have arrived, and the history after them is being matched again",
    log_level=logging.INFO,
    repeats=True,
)

KEEPS_TRYING = "Check the addresses, or start those peers; this one keeps trying"

NAME_A_PEER = (
    "Name a running peer with another key (bootstrap, --join), or start one that dials this peer"
)

UNDELIVERED = (
    "this peer has not caught up, because its links have not delivered what they hold. Wait, check "
    "this machine's connection, or join another peer"
)

SLOW_STORE = "an order waits for a write to the store, which has not returned; check the disk"

TRY_LAN = (
    "if the members share a local network and their addresses have changed, restart each with "
    "--lan (open_folder and announce_and_find), so that they find each other"
)


class Causes:
    """Finds the causes of one peer without witnesses. It compares each look with the one before."""

    _HISTORY_REMEDY = (
        "a network without witnesses never prunes. While twice as much memory is free, add a "
        "witness"
    )

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._driver = peer._driver
        self._protocol = peer.running
        self._progress = self._current_progress()
        self._progressed_s = -math.inf
        self._oldest_submission: Call | None = None
        self._refusals: list[str] = []  # by other networks, in this outage
        self._estimate_due_s = -math.inf
        self._missing_subject: Hashable = None  # of the entries that the latest look missed

    # ---------------------------------------------------------------- why calls wait

    def of_waits(self) -> Cause | None:
        """Return the first cause of a wait, or None if nothing is unusual."""
        protocol = self._protocol
        wait, submission = self._driver.waits.oldest, self._driver.submissions.oldest
        call = wait or submission
        if call and not protocol.caught_up and (download := self._download()):
            return download._replace(call=call)
        if submission and (obstacle := protocol.submit_obstacle()):
            return self._cannot_sign(obstacle)._replace(call=submission)
        if wait and protocol.packer is not None and protocol.packer.is_replaying:
            return REPLAY._replace(call=wait)
        own_cause = self._driver.waits.own_cause()
        if own_cause is not None and own_cause.comes_first:
            return own_cause
        if wait and self._must_catch_up():
            obstacle = protocol.submit_obstacle()
            if isinstance(obstacle, OwnHeadUnconfirmed | ClockError):
                return self._cannot_sign(obstacle)._replace(call=wait)
            return self._behind()._replace(call=wait)
        return self._once_caught_up(wait, submission, own_cause) or self._lost_peers()

    def _download(self) -> Cause | None:
        protocol, now_s = self._protocol, trio.current_time()
        if (progress := self._current_progress()) != self._progress:
            self._progress, self._progressed_s = progress, now_s
        if now_s >= self._progressed_s + NOTICE_S / 2:
            return None
        if (sync_progress := self._peer.sync_progress) is not None:
            return Cause("download", str(sync_progress), log_level=None, repeats=True)
        ahead = (entries_ahead_and_behind(link, protocol.replica)[0] for link in protocol.links)
        held, missing = protocol.replica.entry_count, max(ahead, default=0)
        text = f"catching up: {held:,} of about {held + missing:,} entries have arrived"
        return Cause("download", text, log_level=logging.INFO, repeats=True) if missing else None

    def _current_progress(self) -> object:
        return self._protocol.replica.entry_count, self._peer.sync_progress

    def _cannot_sign(self, obstacle: GossipbookError) -> Cause:
        if isinstance(obstacle, OwnHeadUnconfirmed):
            if self._protocol.awaits_only_recovery:
                return RECOVERY
            if not self._protocol.is_linked:
                return self._outage()
        topic = "clock" if isinstance(obstacle, ClockError) else type(obstacle).__name__
        return Cause(topic, str(obstacle))

    def _must_catch_up(self) -> bool:
        return not self._protocol.caught_up

    def _behind(self) -> Cause:
        clock = self._protocol.clock
        if not self._protocol.is_linked:
            return self._outage()
        if clock.out_of_bounds:  # without a majority, it does not forbid signing
            return Cause("clock", str(ClockSkew(clock.skew_us, beyond_bound=True)), log_level=None)
        return self._behind_links()

    def _behind_links(self) -> Cause:
        """The peer may have caught up between two looks, and then ``as_of_us`` has changed."""
        return Cause("undelivered", UNDELIVERED, subject=self._protocol.freshness.as_of_us)

    def _once_caught_up(
        self, wait: Wait | None, submission: Call | None, own_cause: Cause | None
    ) -> Cause | None:
        if own_cause is not None:
            return own_cause
        # Under load, some submission always waits. Only one that was there last time counts.
        before, self._oldest_submission = self._oldest_submission, submission
        return self._slow(submission) if submission and submission is before else None

    def _slow(self, submission: Call) -> Cause | None:
        is_writing = self._protocol.own.in_flight is not None
        return Cause("slow store", SLOW_STORE, call=submission) if is_writing else None

    def _lost_peers(self) -> Cause | None:
        """A peer that only reads makes no call that could wait, but needs this advice too."""
        return self._outage() if lan_advice(self._driver) else None

    def _outage(self) -> Cause:
        book = self._protocol.address_book
        problems = dial_problems(book, (), MAX_ADDRESSES_IN_ERROR)
        reasons = [*problems] or [self._lack_of_addresses()]
        if not any(OTHER_RELEASE in problem for problem in problems):  # it may have dialled us
            reasons += map(str, self._driver.other_releases.refusals(within_s=QUIET_S)[:1])
        text = self._describe_outage(reasons, KEEPS_TRYING if problems else NAME_A_PEER)
        # The dialer logs only the failures of bootstrap addresses.
        is_logged = bool(book.bootstrap) and lan_advice(self._driver) is None
        return Cause("outage", text, log_level=None if is_logged else logging.WARNING)

    def _describe_outage(self, reasons: list[str], remedy: str) -> str:
        text = f"this peer waits for a link: {'; '.join(reasons)}. {remedy}"
        return f"{text}. Or, {advice}" if (advice := lan_advice(self._driver)) else text

    def _lack_of_addresses(self) -> str:
        address = self._protocol.address_book.own_bootstrap
        if address is not None:
            where = shown(address)
            return f"{where} is this peer itself, or another process with a copy of its key"
        if self._driver.discovery_count:
            return (
                "no address of another peer is known, and discovery ignores any whose genesis is "
                f"not exactly {spelling(self._peer.genesis)}"
            )
        return "no address of another peer is known"

    # ---------------------------------------------------------------- standing causes

    def standing(self) -> Iterator[Cause]:
        """Yield the causes that need no waiting call."""
        yield from self.other_network()
        yield from self._large_history()
        fault, doubt = self._clock_fault(), self._driver.log.doubted_checkpoint
        if fault:
            yield difference("clock", fault, is_logged=fault == own_skew(self._peer))
        missing = self._missing_entries(has_clock_fault=bool(fault))
        self._missing_subject = None if missing is None else missing.subject
        if missing is not None:
            yield missing
        if doubt is not None:
            yield difference("damage", str(doubt), is_logged=True)
        can_check_books = doubt is None or doubt.detail != CORRUPT_COPY
        if can_check_books and (dispute := self._dispute()):
            yield dispute

    def other_network(self) -> Iterator[Cause]:
        """The others may have continued the network, and left this peer behind. A refusal counts
        until the outage ends, or each restart of the refusing peer would cause another notice.
        """
        book = self._protocol.address_book
        if self._protocol.is_linked:
            self._refusals = []
        elif not self._refusals:
            self._refusals = dial_problems(book, (), len(book), cause=FailureCause.OTHER_NETWORK)
        if self._refusals:
            text = f"nobody is linked, and a known peer is in another network: {self._refusals[0]}"
            yield Cause("other network", text, patience_s=REFUSAL_PATIENCE_S)

    def _large_history(self) -> Iterator[Cause]:
        if trio.current_time() < self._estimate_due_s:
            return
        self._estimate_due_s = trio.current_time() + HISTORY_REVIEW_S
        if (size_bytes := unsealed_bytes(self._protocol.replica)) >= LARGE_HISTORY_BYTES:
            text = (
                f"the history of {short(self._peer.peer_id)} takes about {size_bytes / 1e9:.1f} GB "
                f"of memory, and grows with every order: {self._HISTORY_REMEDY} with `gossipbook "
                "continue` (docs/guides/witnesses.md)"
            )
            yield Cause("large history", text, patience_s=0, quiet_s=math.inf)

    def _clock_fault(self) -> str | None:
        return clock_fault(self._peer, of_witnesses=None)

    def _missing_entries(self, *, has_clock_fault: bool) -> Cause | None:
        if missing := self._missing_dependency():
            return missing
        if has_clock_fault:  # a peer stops fetching a log of which it holds too much back
            return None
        return self._withheld() if self._protocol.caught_up else self._undelivered()

    def _missing_dependency(self) -> Cause | None:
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
                return difference("dependency", text, subject=waiting[0].id)
        return None

    def _undelivered(self) -> Cause | None:
        """A download may leave any one log waiting, so only a standstill of all counts."""
        protocol, replica = self._protocol, self._protocol.replica
        if not any(map(self._claims_more, protocol.links)):
            return None
        received_count = replica.entry_count - replica.key_logs.entry_count(protocol.own_id)
        progress = received_count, replica.sealed.number, self._peer.sync_progress
        return difference("undelivered", UNDELIVERED, subject=progress)

    def _claims_more(self, link: Link) -> bool:
        replica = self._protocol.replica
        return (
            link.seal_number > replica.sealed.number
            or entries_ahead_and_behind(link, replica)[0] > 0
            or any(log.is_discarded for log in link.logs.values())
        )

    def _withheld(self) -> Cause | None:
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
                    return difference("undelivered", text, subject=subject)
        return None

    def _is_withheld(self, log_id: LogId, theirs: RemoteLog) -> bool:
        replica = self._protocol.replica
        log, length = replica.logs.get(log_id), replica.head(log_id).length
        if log is not None and (log.is_closed or log.forked_at is not None):
            return False
        # Failed requests discard a claim until the link repeats it.
        was_missing = self._missing_subject == (log_id, length)
        return theirs.reported > length or (theirs.is_discarded and was_missing)

    def _dispute(self) -> Cause | None:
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
        return difference("dispute", text, subject=(dispute.peer_id, dispute.since_us))


def difference(
    topic: str, text: str, *, subject: Hashable = None, is_logged: bool = False
) -> Cause:
    """Return a cause for which books differ. ``is_logged``: an event has logged it already."""
    level = None if is_logged else logging.WARNING
    return Cause(topic, text, log_level=level, subject=subject, quiet_s=DIFFERENCE_QUIET_S)


def lan_advice(driver: Driver) -> str | None:
    """Return the advice for a peer that knows private addresses, and has no link or discovery."""
    if driver.protocol.is_linked or driver.discovery_count:
        return None
    book = driver.protocol.address_book
    addresses = {*book.bootstrap, *book.addresses_by_peer.values()}
    return TRY_LAN if any(is_private(scope_of(address)) for address in addresses) else None
