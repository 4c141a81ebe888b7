"""The double-sign check: asks linked peers for the length of our own log, before we sign in it.

With witnesses a key has one log, and a store that lacks some of it would fork that log. So the wait
for a first link (``gossip/signing/first_link.py``) gets stricter rules: it never ends for want of
an answer, and a claim that is proven never expires. While the key is unconfirmed (``guard.py``),
the check is in the first phase whose condition holds::

    phase        condition                                ends when
    INCOMPLETE   we know that our log lacks entries       they have been fetched
    PASSED       a grace period or a pause has run out    the check restarts
    ASKING       no linked member confirms our log        one reports as much as we hold, or less
    OUTDATED     a named peer runs another release        it has been upgraded, and has linked
    DISPUTED     members report a second process          more members answer than report it
    CLAIMED      a peer claims more than we hold          the claim is proven, withdrawn or expires
    GRACE        otherwise: other links may yet object    its time is up, or all have answered

The usual path is ASKING, GRACE, PASSED. The peer then signs, unless ``redial_wait.py`` or another
``Wait`` delays it.

Until its first entry, these events restart the check: a link's first answer is a claim or begins a
dispute, own entries arrive, the user adds an address, a lost store regains its admission, or a
new wait begins. An unchanged folder can stand in for it (``Shortcut``).

A report of a longer log is only a claim. We request the last entry that it names, whose signature
proves it. Claims that stay unproven delay our first entry until they expire (``length_claims.py``),
and our first vote by ``confirm_timeout_us``. No one member can stop a sole witness: if it could
sign before, an unproven claim is only a *pause*, whose end leads from any of the last five phases
to PASSED.

"Our log" is the key's present one, and its length is the number of its next entry. So a link that
lacks the seal after a fork reports less than we hold, and one that has a seal that we lack claims
more. That seal restarts the check, even after our first entry.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto

from gossipbook.errors import GossipbookError, OwnHeadUnconfirmed
from gossipbook.finality.gossip.components import WitnessGossip
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.signing.consent import ACCEPT_LOSS, Consent
from gossipbook.finality.signing.evidence import FileState
from gossipbook.finality.signing.first_state import FirstState, KeyFindings, has_patient_market
from gossipbook.finality.signing.guard import ForkGuard
from gossipbook.finality.signing.length_claims import LengthClaims
from gossipbook.finality.signing.redial_policy import WAYS_OUT
from gossipbook.gossip.fetching import MAX_REQUESTED_SEQ, GetEntries
from gossipbook.gossip.framework.claims import CLAIM_PAUSE_US, ClaimTimer
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.signing.first_link import ALONE, RETURN_US, FirstLink
from gossipbook.gossip.signing.guard import KeyState
from gossipbook.gossip.signing.own_log import OwnLog
from gossipbook.gossip.signing.redial_wait import RedialWait
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.identity import PeerId, short
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head
from gossipbook.log.ids import GENERATION_NUMBERS, is_further_log, key_of_log, numbered

CLAIM_TRIPS = 4
"""The number of round trips that are added to the timeout of a claim."""

STOPPED_RECOVERY = "docs/operations/recovery.md#a-recovery-that-is-stopped"

UNCHECKED = (
    "no member has answered, so this former sole witness trusts its unchanged folder, and "
    "signs. If a copy of that folder has run, this forks its log; alone=False waits for a member"
)
LACKS_FIRST_STATE = "this peer has yet to fetch the first state of the continued network"
KEEP_FOUNDER = "Keep the peer running from whose store the network was continued, and join it"
NO_MEMBER = (
    "Have a member run its peer, and join that. If none is left, and this is the key's latest "
    f"store or its first start, {ACCEPT_LOSS}"
)
HAS_GAP = "a later entry of this key has arrived, and no link holds those before it"


class CheckPhase(Enum):
    """A row of the table above."""

    INCOMPLETE = auto()
    PASSED = auto()
    ASKING = auto()
    OUTDATED = auto()
    DISPUTED = auto()
    CLAIMED = auto()
    GRACE = auto()


class Shortcut(Enum):
    """How far this process relies on its own files instead of the check."""

    NONE = auto()

    TAKEN = auto()
    """A sole witness has skipped the check. This lasts until a member reports our log's head."""

    AVAILABLE = auto()
    """A former sole witness, or any member where a market is patient, may skip it after a wait.
    This lasts until any link answers.
    """


_SHORTCUTS = {FirstState.RESUME: Shortcut.TAKEN, FirstState.RETURN: Shortcut.AVAILABLE}


class Wait:
    """Something besides the links' answers for which a key's first entry waits.

    Each overrides the answers that concern it; those here mean that nothing is awaited.
    """

    @property
    def delays_signing(self) -> bool:
        """Whether the key must not sign yet, even if its log is confirmed."""
        return False

    @property
    def remaining_us(self) -> int:
        """The rest of a timed wait."""
        return 0

    @property
    def reason(self) -> str:
        """What that wait is for."""
        return ""

    @property
    def awaited(self) -> str | None:
        """Whom a wait without an end is for, and the remedy."""
        return None

    @property
    def has_given_up(self) -> bool:
        """Whether the user has chosen to go on even if nobody answers."""
        return False

    @property
    def slack_us(self) -> int:
        """The further time that a submission gets before it times out."""
        return 0

    @property
    def suspends_timeouts(self) -> bool:
        """Whether submissions outlast the wait, because its end is in sight."""
        return False


class HeadCheck(FirstLink):
    """Decides from the links' answers whether it is safe to sign in the key's one log."""

    _replica: SealedReplica
    _gossip: WitnessGossip
    _guard: ForkGuard

    def __init__(
        self,
        context: Context,
        gossip: WitnessGossip,
        *,
        findings: KeyFindings,
        own: OwnLog,
        redial_wait: RedialWait,
        consent: Consent,
        waits: Callable[[], Sequence[Wait]],
        are_votes_unknown: Callable[[], bool],
        is_syncing: Callable[[], bool],
    ) -> None:
        super().__init__(context, gossip, findings=findings, own=own, redial_wait=redial_wait)
        self._access = gossip.access
        self._fetching = gossip.fetching
        self._consent = consent
        self._waits = waits
        self._are_votes_unknown = are_votes_unknown
        self.is_syncing = is_syncing
        self._first_state = first_state = findings.first_state
        self._stored_length, self._files = findings.length_written, findings.files
        self._proven_length = findings.earlier_runs.mark.proven_length
        if first_state is FirstState.RECOVER:  # also a copy that is not known to lack anything
            self._may_lack_entries = not findings.earlier_runs.have_settled
        if self._files.state is FileState.NEW:  # a key that has just been made has signed nothing
            self._began_empty = False
        self._paused_until_us: int | None = None
        self.awaits_only_claims = False
        """Whether our log is unconfirmed only because of unproven claims, which either came after a
        confirmation or have lasted ``confirm_timeout_us``. Any member can make such a claim.
        """
        self._shortcut = _SHORTCUTS.get(first_state, Shortcut.NONE)
        self._length_claims = LengthClaims()
        self._any_claim_timer = ClaimTimer()  # length claims also have their own
        self._lacks_admission = findings.is_store_lost and not own.guard.is_member
        gossip.access.change_callbacks.append(self._follow_admission)

    # ---------------------------------------------------------------- phases

    @property
    def phase(self) -> CheckPhase:
        if self._is_log_incomplete():
            return CheckPhase.INCOMPLETE
        if self._has_passed:
            return CheckPhase.PASSED
        if not self._confirming_links():
            return CheckPhase.ASKING
        if self._awaits_upgrades():
            return CheckPhase.OUTDATED
        if self._is_disputed():
            return CheckPhase.DISPUTED
        return CheckPhase.CLAIMED if self._has_open_claim() else CheckPhase.GRACE

    @property
    def is_unopposed(self) -> bool:
        return self.phase in (CheckPhase.GRACE, CheckPhase.PASSED)

    def _has_open_claim(self) -> bool:
        return self._length_claims.length > self._length

    def permits_signing(self) -> bool:
        if not self._has_passed or self._is_log_incomplete():
            return False
        return not self._is_delayed()

    def _is_delayed(self) -> bool:
        return any(wait.delays_signing for wait in self._waits()) or self._redial_wait.is_running

    def advance(self) -> None:
        phase = self.phase
        if phase in (CheckPhase.INCOMPLETE, CheckPhase.PASSED):
            return
        if phase is CheckPhase.ASKING and self._has_given_up():
            self._has_passed = True
            return
        if self._paused_until_us is not None:
            self._run_pause(self._paused_until_us)
            if self._has_passed:
                return
        if phase is CheckPhase.ASKING or not self._can_accept_proof():
            self._reset_timers()
        if phase is CheckPhase.OUTDATED:
            self._grace_since_us = None  # the upgraded peer needs its own time to answer
            self._outbox.after("confirm", self._config.confirm_retry_us)
        elif phase is CheckPhase.DISPUTED:
            self._run_dispute()
        elif phase is CheckPhase.CLAIMED:
            self._run_claims()
            phase = self.phase  # they may have expired
        if phase is CheckPhase.GRACE:
            self._length_claims.stop_waiting()
            self._run_grace_period()  # its time keeps running if another phase interrupts it

    def _has_given_up(self) -> bool:
        """Return whether the user has accepted a loss, and no member is there to answer."""
        has_given_up = any(wait.has_given_up for wait in self._waits())
        return has_given_up and not self._peering.member_links()

    def _run_pause(self, until_us: int) -> None:
        """Pass the check once the claim that has paused a sole witness has had its time."""
        if self._outbox.now_us >= until_us and not self.is_syncing():
            self._length_claims.expire()
            self._has_passed = True
        else:
            self._outbox.after("confirm", self._config.confirm_retry_us)

    def _run_dispute(self) -> None:
        self._length_claims.timer.reset()  # the answer that ends the dispute may be a true claim
        if not self._is_disputed_by_witnesses():
            self._wait_for_claims()  # the word of plain members is no more than that

    def _run_claims(self) -> None:
        """Discard the claims of a longer log once they have stayed unproven for too long."""
        self._wait_for_claims()
        waited_us = self._length_claims.wait(self._outbox.now_us, progress=self._length)
        if waited_us >= self._length_claims.timeout_us + CLAIM_TRIPS * self._round_trip_us():
            self._length_claims.expire()

    def _reset_timers(self) -> None:
        self._length_claims.timer.reset()
        self._any_claim_timer.reset()

    def _wait_for_claims(self) -> None:
        """Record that only claims keep our log unconfirmed, and for how long they have done so."""
        waited_us = self._any_claim_timer.wait(self._outbox.now_us, progress=self._length)
        if waited_us >= self._config.confirm_timeout_us:
            self.awaits_only_claims = True
        self._outbox.after("confirm", self._config.confirm_retry_us)

    # ---------------------------------------------------------------- events

    def start(self) -> None:
        super().start()
        self._redial_wait.start()

    def _wait_anew(self) -> None:
        self._asked_since_us = self._outbox.now_us
        if self._shortcut is Shortcut.AVAILABLE:  # a caller may be waiting until it can submit
            self._outbox.after("confirm", self._config.confirm_grace_us + RETURN_US)

    def _heads_of(self, key: PeerId) -> YourHead:
        return YourHead(self._replica.head(self._replica.log_id_of(key)))

    def _is_about_us(self, message: YourHead) -> bool:
        log = message.head.author
        return key_of_log(log) == self._own_id and not (is_further_log(log) or message.further)

    def _record_claim(self, link: Link, message: YourHead, *, is_first: bool) -> None:
        head, answer = message.head, self._answers[link]
        answer.lengths = {head.author: max(head.length, answer.lengths.get(head.author, 0))}
        if head.author != self._replica.log_id_of(self._own_id):
            answer.is_consistent = True  # whichever branch of a forked log it holds
        is_member = self._access.may_read(link.peer_id)
        if self._shortcut is Shortcut.AVAILABLE or (self._shortcut is Shortcut.TAKEN and is_member):
            self._shortcut = Shortcut.NONE
        _, claimed_length = numbered(head.author, head.length)
        if claimed_length > self._length:
            is_counted = self._length_claims.add(link.peer_id, claimed_length)
            if is_counted and is_first:  # a later false claim must not block signing
                self._restart_for_claim()

    def on_unavailable(self, link: Link, head: Head) -> None:
        claimed = self._answers[link].lengths.get(head.author, 0)
        other_logs = self._claimed_length(link) - max(claimed, self._fetching.length(head.author))
        self._length_claims.withdraw(link.peer_id, other_logs + head.length)

    def on_key_in_use(self, link: Link, report: KeyInUse) -> None:
        if self._shortcut is Shortcut.AVAILABLE:
            self._shortcut = Shortcut.NONE
        super().on_key_in_use(link, report)

    def _on_first_report(self) -> None:
        if self._first_state is not FirstState.ALONE and self._is_disputed():
            self._restart(is_mere_claim=not self._is_disputed_by_witnesses())

    def on_next_log(self) -> None:
        """Repeat the check, since another copy of the store may have begun that log."""
        self._guard.on_next_log()
        self._shortcut = Shortcut.NONE
        self._restart()
        for link in self._peering.links.values():
            claim = self._answers[link]
            claim.lengths, claim.is_consistent = {}, False
            self._ask(link)

    def _follow_admission(self) -> None:
        """Repeat the check once a lost store has regained our admission. Whoever confirmed our
        log before may have lacked that seal too, and with it all our entries.
        """
        if self._lacks_admission and self._guard.is_member:
            self._lacks_admission = False
            self._restart()

    def follow_waits(self) -> None:
        """Repeat the check if this peer has only now learnt that it must wait."""
        if self._guard.is_confirmed and self._is_delayed():
            self._restart()

    def on_own_entries(self, link: Link | None, entries: Sequence[Entry]) -> None:
        self._guard.on_own_entries()
        self._redial_wait.on_own_entries()
        self._paused_until_us = None
        if link is None:
            return
        self._raise_claim(link, entries)
        self._length_claims.add(link.peer_id, self._claimed_length(link), has_delivered=True)
        self._restart()

    def _restart_for_claim(self) -> None:
        """Restart the check, because a link claims a longer log. For a sole witness that could
        sign, that is only a pause, unless the claim is backed.
        """
        paused_until_us = self._paused_until_us  # the restart clears it
        if self._guard.is_confirmed and self._is_sole_witness:
            paused_until_us = self._outbox.now_us + CLAIM_PAUSE_US
        self._restart(is_mere_claim=True)
        self._paused_until_us = paused_until_us

    def _restart(self, *, is_mere_claim: bool = False) -> None:
        was_trusted = self._guard.is_confirmed or self.awaits_only_claims
        self.awaits_only_claims = was_trusted and is_mere_claim
        super()._restart()
        self._paused_until_us = None
        if not is_mere_claim:
            self._any_claim_timer.reset()

    def _on_first_answer(self, link: Link) -> None:
        self._request_missing(link)
        self._gossip.push.offer_own_tail(link)

    def _request_missing(self, link: Link) -> None:
        """Request the last claimed entry separately too, because it proves the whole claim, even if
        the link closes before the rest has arrived.
        """
        if not self._length < self._claimed_length(link) <= self._length_claims.length:
            return
        super()._request_missing(link)
        claim, own = self._answers[link], self._replica.log_id_of(self._own_id)
        log = self._replica.logs.get(own)
        last = min(claim.lengths.get(own, 0), MAX_REQUESTED_SEQ + 1) - 1
        follows_gap = last > self._fetching.length(own)
        if follows_gap and (log is None or log.next_missing(last) == last):
            self._outbox.send(link.id, GetEntries(((own, last, 1),)))

    # ---------------------------------------------------------------- questions

    @property
    def _length(self) -> int:
        return self._replica.length_of(self._own_id)

    @property
    def _length_written(self) -> int:
        """The most entries that the store, the watermark or an earlier run shows of our key."""
        return max(self._stored_length, 0 if self._consent.accepts_loss else self._files.log_length)

    @property
    def _is_sole_witness(self) -> bool:
        """Whether all members depend on this peer, so that no single one may stop it."""
        return self._replica.sealed.sole_witness == self._own_id

    def _claimed_length(self, link: Link) -> int:
        """Return the length that our log would have with all that a link has claimed."""
        return self._length + self._missing_count(link)

    def _missing_count(self, link: Link) -> int:
        ends = [numbered(log, length)[1] for log, length in self._answers[link].lengths.items()]
        return max([self._length, *ends]) - self._length

    @property
    def is_only_reported(self) -> bool:
        """Whether this process has skipped the check because it trusts its folder, and all that
        members have said since is that another process has the key. This holds even once it has
        signed.
        """
        return self._shortcut is Shortcut.TAKEN and self._is_disputed()

    @property
    def heeds_answers(self) -> bool:
        return not self._guard.is_confirmed or self.is_only_reported

    @property
    def awaits_only_members(self) -> bool:
        """Whether the check has passed, and only a timed or endless wait prevents signing."""
        return (self._has_passed and self._awaited() is not None) or self.awaits_only_recovery

    @property
    def suspends_timeouts(self) -> bool:
        return any(wait.suspends_timeouts for wait in self._waits()) or super().suspends_timeouts

    @property
    def wait_us(self) -> int:
        return max([self._redial_wait.remaining_us, *(wait.remaining_us for wait in self._waits())])

    @property
    def slack_us(self) -> int:
        return sum([wait.slack_us for wait in self._waits()])

    @property
    def will_sign_unlinked(self) -> bool:
        return False

    def reason_to_skip(self) -> Warn | None:
        guard = self._guard
        if self._shortcut is not Shortcut.AVAILABLE or guard.is_confirmed or self._peering.links:
            return None
        due_us = self._asked_since_us + self._config.confirm_grace_us + RETURN_US
        if self._outbox.now_us < due_us or not guard.is_member or guard.refusal() is not None:
            return None
        is_usual = has_patient_market(self._replica)
        return Warn(ALONE if is_usual else UNCHECKED, is_grave=not is_usual)

    def _expects_links(self) -> bool:
        return self._awaits_members() or self._is_dialling()

    def _is_dialling(self) -> bool:
        """Return whether a pending dial deserves the grace period. If our log has just grown, or
        the store has none of it, any peer may hold more, even one at an unproven address.
        """
        looks_unused = not self._length_written and self._files.state is not FileState.NEW
        if looks_unused or self._length > self._length_written:
            return bool(self._gossip.dialling.pending)
        return self._gossip.dialling.is_awaited

    def _awaits_members(self) -> bool:
        """Return whether the store was lost or copied, and a member that is not linked may hold our
        entries. A seal that we lack may have admitted such a member.
        """
        if not self._may_lack_entries:
            return False
        ours, links = self._replica.sealed.number, self._peering.links.values()
        return self._peering.misses_members or any(link.seal_number > ours for link in links)

    def may_sign_unasked(self) -> bool:
        """Return whether this peer may sign an entry that no caller has submitted.

        A process that has signed once stays confirmed, even if another takes over its key while it
        is cut off. Both would then sign the same entry. So the present links must confirm it too.
        """
        if not self._guard.is_granted or self._guard.is_excluded():
            return False
        if self._is_sole_witness:  # two processes with its key would both vote anyway
            return not self.is_only_reported
        is_disputed = self._is_disputed() and self._is_disputed_by_witnesses()
        if is_disputed and self._reporting_members():
            return False
        links = self._peering.member_links()
        return not links or any(map(self._has_no_objection, links))

    def _has_no_objection(self, link: Link) -> bool:
        """Return whether a link has confirmed our log, or has had time to prove a longer one."""
        is_late = self._outbox.now_us >= link.opened_us + self._config.confirm_timeout_us
        return is_late or self.is_confirmed_by(link)

    def _is_log_incomplete(self) -> bool:
        """Return whether we know, and not just by a claim, that our log may lack entries."""
        if self._replica.awaits_next_log(self._own_id):
            return False  # they may be void, and the check is repeated in the next log
        log = self._replica.log_of(self._own_id)
        return (
            not self._replica.has_begun  # its length in the previous network is not known yet
            or self._length < self._length_written  # the store once held more
            or (log is not None and log.waiting_count > 0)  # a later entry has arrived
        )

    def _can_accept_proof(self) -> bool:
        """Return whether a claim could be backed now. Our entries may be part of a checkpoint that
        is being fetched, or follow an admission that we lack.
        """
        return not self.is_syncing() and self._guard.is_member

    def _is_disputed(self) -> bool:
        if self._is_sole_witness and len(self._reporting_members()) <= 1:
            return False
        return self._is_disputed_among(self._access.may_read)

    def _is_disputed_by_witnesses(self) -> bool:
        witnesses = self._replica.sealed.membership.witnesses
        return self._is_disputed_among(lambda key: key in witnesses)

    def _is_disputed_among(self, is_counted: Callable[[PeerId], bool]) -> bool:
        links = self._peering.links.values()
        answered = {link.peer_id for link in links if self._answers[link].is_consistent}
        reporters = self._duplicate_reports.reporters
        return sum(map(is_counted, reporters)) >= sum(map(is_counted, answered))

    # ---------------------------------------------------------------- errors

    def _waiting_error(self) -> GossipbookError | None:
        guard = self._guard
        if guard.key_state is KeyState.BETWEEN_LOGS:
            return guard.obstacle(())
        if (notice := self._endless_wait_notice()) is not None:
            return guard.refusal() or OwnHeadUnconfirmed(notice)
        if self.awaits_only_recovery:
            reasons = (wait.reason for wait in self._waits() if wait.remaining_us)
            return guard.refusal() or OwnHeadUnconfirmed(next(reasons, self._redial_wait.reason))
        if self._peering.links and not self._reporting_members():
            causes, remedy = self._causes(), self._remedy()
            if not self._replica.has_begun:
                return guard.obstacle([LACKS_FIRST_STATE, *causes], remedy=remedy or KEEP_FOUNDER)
            if self._is_log_incomplete() and not causes:
                return guard.obstacle([HAS_GAP], remedy=remedy or "Join a peer that holds them")
        return super()._waiting_error()

    def _awaited(self) -> str | None:
        return next(filter(None, (wait.awaited for wait in self._waits())), None)

    def _endless_wait_notice(self) -> str | None:
        """Return whom a wait is for, unless a second process or an upgrade comes first."""
        notice = self._awaited()
        if notice is None or self._reporting_members() or self._awaits_upgrades():
            return None
        problems = [] if self._peering.links else self._causes()
        return f"{notice}. No peer is linked: {'; '.join(problems)}" if problems else notice

    def _objection_of(self, link: Link) -> str | None:
        if self._is_later_log(self._missing_count(link)):
            return f"{short(link.peer_id)} holds a later log of our key"
        if self.is_confirmed_by(link) and not self._access.may_read(link.peer_id):
            return f"{short(link.peer_id)} is linked but not known to be a member"
        return super()._objection_of(link)

    def _cause_beyond_links(self) -> str | None:
        missing = self._length_written - self._length
        if missing > 0 and self._peering.links and not self._has_open_claim():
            what = "a later log" if self._is_later_log(missing) else f"{missing} more entries"
            return f"this key has signed {what}, which no link holds"
        return super()._cause_beyond_links()

    def _is_later_log(self, missing_count: int) -> bool:
        """Return whether a difference of lengths is no count, because it spans a fork."""
        length = self._length
        return (length + missing_count) // GENERATION_NUMBERS > length // GENERATION_NUMBERS

    def _remedy(self) -> str | None:
        if remedy := super()._remedy():
            return remedy
        if self._length < self._proven_length and self._peering.links:
            return f"Join a peer that holds them. If none is left, see {STOPPED_RECOVERY}"
        if self._is_sole_witness and self._are_votes_unknown():
            return None if self._peering.member_links() else NO_MEMBER
        if self._redial_wait.has_no_limit:
            return f"The store was lost. {WAYS_OUT}"
        return None
