"""Why a peer's calls wait, with the remedy. The first cause that applies is the answer::

    who waits                            cause
    any call that needs to catch up      a download is under way
    a submission                         the peer cannot sign
    the wait for a patient market        its halt
    any call that needs to catch up      its log is unconfirmed, it has no link, its clock is wrong,
                                         or its links do not deliver
    any call, or an unsealed command     the witnesses make no seals
    a call with a reason of its own      that reason (``Waits.explaining``)
    any call                             the sole witness and its members have yet to meet
    a submission                         the store or the witnesses are slow
    nobody                               it has no link, and discovery may find its peers

A call that merely awaits its time, such as a market's close or the next listing, has no cause.
``final/diagnosis.py`` supplies the causes that concern witnesses.
"""

import logging
import math

import trio

from gossipbook.errors import ClockError, GossipbookError, OwnHeadUnconfirmed
from gossipbook.framework.events import ClockSkew
from gossipbook.framework.interface import OTHER_RELEASE, shown
from gossipbook.genesis.differences import spelling
from gossipbook.overlay.dial_problems import dial_problems
from gossipbook.peer.address_advice import lan_advice
from gossipbook.peer.other_releases import QUIET_S
from gossipbook.peer.peer import Peer
from gossipbook.peer.waiting import NOTICE_S, Call, Cause
from gossipbook.peer_status import entries_ahead_and_behind
from gossipbook.signing.head_check import MAX_ADDRESSES_IN_ERROR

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


class WaitCauses:
    """Diagnoses the waits of one peer. It compares each look with the one before."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._driver = peer._driver
        self._protocol = peer.running
        self._final = None if self._driver.final is None else self._driver.final.diagnosis
        self._progress = self._current_progress()
        self._progressed_s = -math.inf
        self._oldest_submission: Call | None = None

    def find(self) -> Cause | None:
        """Return the cause to report if it lasts, or None if nothing is unusual."""
        if self._driver.closing:
            return None
        return self._why_calls_wait() or self._lost_peers()

    def _why_calls_wait(self) -> Cause | None:
        protocol = self._protocol
        wait, submission = self._driver.waits.oldest, self._driver.submissions.oldest
        call = wait or submission
        if call and not protocol.caught_up and (download := self._download()):
            return download._replace(call=call)
        if submission and (obstacle := protocol.submit_obstacle()):
            return self._cannot_sign(obstacle)._replace(call=submission)
        if wait and protocol.replica.packer is not None and protocol.replica.packer.is_replaying:
            return REPLAY._replace(call=wait)
        own_cause = self._driver.waits.own_cause()
        if own_cause is not None and own_cause.comes_first:
            return own_cause
        final = self._final
        if wait and not (protocol.caught_up or (final is not None and final.has_all_seals)):
            return self._behind()._replace(call=wait)
        if final is None:
            return own_cause or self._slow_submission(submission)
        return (
            final.stall(wait, call)
            or own_cause
            or final.meeting(wait)
            or self._slow_submission(submission)
        )

    def _lost_peers(self) -> Cause | None:
        """A peer that only reads makes no call that could wait, but needs this advice too."""
        is_alone_by_design = self._final is not None and self._final.expects_no_links
        return self._outage() if lan_advice(self._driver) and not is_alone_by_design else None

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
            if self._final is not None and self._final.has_roll_call:
                return RECOVERY
        return Cause(type(obstacle).__name__, str(obstacle))

    def _behind(self) -> Cause:
        protocol, final = self._protocol, self._final
        obstacle = protocol.submit_obstacle()
        if isinstance(obstacle, OwnHeadUnconfirmed | ClockError):
            return self._cannot_sign(obstacle)
        if final is not None and final.has_countdown:
            return RECOVERY
        if not protocol.is_linked:
            return self._outage()
        if protocol.clock.out_of_bounds:  # without a majority, it does not forbid signing
            skew = ClockSkew(protocol.clock.skew_us, beyond_bound=True)
            return Cause("clock", str(skew), log_level=None)
        if final is not None and (stuck := final.second_history()):
            return Cause("second history", stuck)
        topic = "behind", protocol.freshness.as_of_us  # it may have caught up between two looks
        missing_handovers = None if final is None else final.missing_handovers()
        return Cause(topic, missing_handovers or UNDELIVERED)

    def _outage(self) -> Cause:
        protocol, final = self._protocol, self._final
        problems = dial_problems(protocol.address_book, (), MAX_ADDRESSES_IN_ERROR)
        parts = [*problems] or [self._lack_of_addresses()]
        if not any(OTHER_RELEASE in problem for problem in problems):  # it may have dialled us
            parts += map(str, self._driver.other_releases.refusals(within_s=QUIET_S)[:1])
        remedy = KEEPS_TRYING if problems else NAME_A_PEER
        if final is not None and final.is_host:
            remedy = "Have the other members start their peers"
        elif final is not None:
            parts += final.absent_witnesses()
        if advice := lan_advice(self._driver):
            remedy += f". Or, {advice}"
        if final is not None and (awaited_host := final.awaited_host()):
            remedy += f". {awaited_host}"
        text = f"this peer waits for a link: {'; '.join(parts)}. {remedy}"
        # The dialer logs only the failures of bootstrap addresses.
        is_logged = bool(protocol.address_book.bootstrap) and advice is None
        return Cause("outage", text, log_level=None if is_logged else logging.WARNING)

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

    def _slow_submission(self, oldest: Call | None) -> Cause | None:
        """Under load, some submission always waits. Only one that was there last time counts."""
        before, self._oldest_submission = self._oldest_submission, oldest
        if oldest is None or oldest is not before:
            return None
        if self._protocol.own.in_flight is not None:
            return Cause("slow store", SLOW_STORE, call=oldest)
        return None if self._final is None else self._final.backlog(oldest)
