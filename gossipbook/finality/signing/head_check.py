"""The double-sign check: asks linked peers for the length of our own log, before we sign in it.

With witnesses a key has one log, and a store that lacks some of it would fork that log. So this
policy is stricter than ``gossip/signing/first_link.py``: it never ends for want of an answer, and a
claim that is proven never expires. While the key is unconfirmed (``fork_policy.py``), the check is
in the first phase whose condition holds::

    phase        condition                                ends when
    INCOMPLETE   we know that our log lacks entries       they have been fetched
    PASSED       a grace period or a pause has run out    the check restarts
    ASKING       no linked member confirms our log        one reports as much as we hold, or less
    OUTDATED     a named peer runs another release        it has been upgraded, and has linked
    DISPUTED     members report a second process          more members answer than report it
    CLAIMED      a peer claims more than we hold          the claim is proven, withdrawn or expires
    GRACE        otherwise: other links may yet object    its time is up, or all have answered

The usual path is ASKING, GRACE, PASSED. The peer then signs, unless ``recovery_wait.py`` or
``gossip/signing/redial_wait.py`` delays it.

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

from collections.abc import Sequence
from enum import Enum, auto

from gossipbook.errors import GossipbookError, OwnHeadUnconfirmed
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.gossip.components import WitnessGossip
from gossipbook.finality.signing.consent import ACCEPT_LOSS, Consent
from gossipbook.finality.signing.evidence import FileState
from gossipbook.finality.signing.first_state import FirstState, KeyFindings, has_patient_market
from gossipbook.finality.signing.length_claims import LengthClaims
from gossipbook.finality.signing.queries import Queries
from gossipbook.finality.signing.redial_policy import WAYS_OUT
from gossipbook.gossip.fetching import MAX_REQUESTED_SEQ, GetEntries
from gossipbook.gossip.framework.claims import CLAIM_PAUSE_US, ClaimTimer
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.signing.answers import AWAIT_A_LINK, RETURN_US, UNLINKED_CLAIM, Answers
from gossipbook.gossip.signing.first_link import ALONE
from gossipbook.gossip.signing.guard import KeyState, SigningGuard
from gossipbook.gossip.signing.redial_wait import RedialWait
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head
from gossipbook.log.ids import numbered

CLAIM_TRIPS = 4
"""The number of round trips that are added to the timeout of a claim."""

STOPPED_RECOVERY = "docs/operations/recovery.md#a-recovery-that-is-stopped"

UNCHECKED = (
    "no member has answered, so this former sole witness trusts its unchanged folder, and "
    "signs. If a copy of that folder has run, this forks its log; alone=False waits for a member"
)
UNCONFIRMED = (
    "nothing can be signed before another peer has confirmed how long this key's log is (signing "
    "one sequence number twice would fork it, and void orders): {}"
)
DAMAGED = (
    "our own log in the store is corrupt or comes from a backup, so signing could fork it: {}. "
    "Keep the key and the store. Another peer must supply any missing entries: start the peers "
    "that this one was last linked to, and pass their addresses to --join. If only a folder's "
    f"watermark records them, and they reached nobody, {ACCEPT_LOSS}. Check first that all members "
    "are linked to this peer, or else that a new order of each becomes final. If no other peer is "
    "left, run `gossipbook continue`"
)
AWAITS_NEXT_LOG = (
    "two copies of this key's store have signed different entries, so the key can neither order "
    "nor cancel until the witnesses have recorded that. It should keep its funds and final orders, "
    "and this peer then goes on by itself. Keep only one copy"
)
AWAIT_A_PEER = (
    f"{AWAIT_A_LINK}. Only at the very first start of a network, before any other peer has run, "
    "use --alone (alone=True). Never do so after a lost store"
)
LAST_MEMBER = (
    "The store shows no other member who could confirm it. If it is the latest copy, start once "
    "with alone=True (--alone)"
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


class HeadCheck(FinalityComponent):
    """The ``StartPolicy`` with witnesses: decides when it is safe to sign in the key's log."""

    will_sign_unlinked = False

    def __init__(
        self,
        context: Context,
        gossip: WitnessGossip,
        *,
        findings: KeyFindings,
        guard: SigningGuard,
        redial_wait: RedialWait,
        consent: Consent,
        queries: Queries,
    ) -> None:
        super().__init__(context)
        self._gossip, self._peering = gossip, gossip.peering
        self._findings = findings
        self._guard = guard
        self._redial_wait = redial_wait
        self._consent = consent
        self._queries = queries
        self._recovery, self.is_syncing = queries.recovery, queries.is_syncing
        self._has_just_joined = findings.files.state is FileState.NEW  # and so has signed nothing
        is_recovering = findings.first_state is FirstState.RECOVER
        self.answers = Answers(
            context,
            gossip,
            redial_wait=redial_wait,
            may_lack_entries=is_recovering and not findings.earlier_runs.have_settled,
            began_empty=not (self._replica.logs or self._has_just_joined),
            is_heeded=lambda: not guard.is_confirmed or self.is_only_reported,
            request_missing=self._request_missing,
        )
        self._has_passed = False
        self._asked_since_us = 0  # the start, a pause, or the user's latest address
        self._paused_until_us: int | None = None
        self.awaits_only_claims = False
        """Whether our log is unconfirmed only because of unproven claims, which either came after a
        confirmation or have lasted ``confirm_timeout_us``. Any member can make such a claim.
        """
        self._shortcut = _SHORTCUTS.get(findings.first_state, Shortcut.NONE)
        self._length_claims = LengthClaims()
        self._any_claim_timer = ClaimTimer()  # length claims also have their own
        self._lacks_admission = findings.is_store_lost and not guard.is_member
        gossip.access.change_callbacks.append(self._follow_admission)
        self._outbox.standstill_callbacks.append(lambda _: self._wait_anew())  # no dial has run

    # ---------------------------------------------------------------- phases

    @property
    def phase(self) -> CheckPhase:
        if self._is_log_incomplete():
            return CheckPhase.INCOMPLETE
        if self._has_passed:
            return CheckPhase.PASSED
        if not self.answers.confirming_links():
            return CheckPhase.ASKING
        if self.answers.awaits_upgrades():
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
        return self._recovery().delays_signing or self._redial_wait.is_running

    def advance(self) -> None:
        phase = self.phase
        if phase in (CheckPhase.INCOMPLETE, CheckPhase.PASSED):
            return
        has_given_up = self._recovery().has_given_up and not self._peering.member_links()
        if phase is CheckPhase.ASKING and has_given_up:
            self._has_passed = True
            return
        if self._paused_until_us is not None:
            self._run_pause(self._paused_until_us)
            if self._has_passed:
                return
        if phase is CheckPhase.ASKING or not self._can_accept_proof():
            self._reset_timers()
        if phase is CheckPhase.OUTDATED:
            self.answers.reset_grace_period()  # the upgraded peer needs its own time to answer
            self._outbox.after("confirm", self._config.confirm_retry_us)
        elif phase is CheckPhase.DISPUTED:
            self._run_dispute()
        elif phase is CheckPhase.CLAIMED:
            self._run_claims()
            phase = self.phase  # they may have expired
        if phase is CheckPhase.GRACE:
            self._length_claims.stop_waiting()
            # Its time keeps running if another phase interrupts it.
            expects_links = self._awaits_members() or self._is_dialling()
            self._has_passed = self.answers.run_grace_period(expects_links=expects_links)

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
        if waited_us >= self._length_claims.timeout_us + CLAIM_TRIPS * self.answers.round_trip_us():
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
        self.answers.start()
        self._wait_anew()

    def _wait_anew(self) -> None:
        self._asked_since_us = self._outbox.now_us
        if self._shortcut is Shortcut.AVAILABLE:  # a caller may be waiting until it can submit
            self._outbox.after("confirm", self._config.confirm_grace_us + RETURN_US)

    def on_your_head(self, link: Link, message: YourHead) -> None:
        is_first = not self.answers[link].has_reported_head
        if not self.answers.record(link, message):
            return
        if self._shortcut is Shortcut.AVAILABLE or self._gossip.access.may_read(link.peer_id):
            self._shortcut = Shortcut.NONE
        _, claimed_length = numbered(message.head.author, message.head.length)
        if claimed_length > self._length:
            is_counted = self._length_claims.add(link.peer_id, claimed_length)
            if is_counted and is_first:  # a later false claim must not block signing
                self._restart_for_claim()
        if is_first:
            self._request_missing(link)
            self._gossip.push.offer_own_tail(link)

    def on_unavailable(self, link: Link, head: Head) -> None:
        claimed = self.answers[link].lengths.get(head.author, 0)
        fetched = self._gossip.fetching.length(head.author)
        other_logs = self._claimed_length(link) - max(claimed, fetched)
        self._length_claims.withdraw(link.peer_id, other_logs + head.length)

    def on_key_in_use(self, link: Link) -> None:
        if self._shortcut is Shortcut.AVAILABLE:
            self._shortcut = Shortcut.NONE
        is_first = self.answers.record_duplicate(link)
        if is_first and self._findings.first_state is not FirstState.ALONE and self._is_disputed():
            self._restart(is_mere_claim=not self._is_disputed_by_witnesses())

    def on_new_address(self) -> None:
        self._wait_anew()
        if not self._findings.is_vouched_for:
            self._restart()

    def on_next_log(self) -> None:
        """Repeat the check, since another copy of the store may have begun that log."""
        self._guard.on_next_log()
        self._shortcut = Shortcut.NONE
        self._restart()
        for link in self._peering.links.values():
            claim = self.answers[link]
            claim.lengths, claim.is_consistent = {}, False
            self.answers.ask(link)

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
        self.answers.record_entries(link, entries)
        self._paused_until_us = None
        if link is None:
            return
        self._length_claims.add(link.peer_id, self._claimed_length(link), has_delivered=True)
        self._restart()

    def _restart_for_claim(self) -> None:
        """Restart the check, because a link claims a longer log. For a sole witness that could
        sign, that is only a pause, unless the claim is backed.
        """
        paused_until_us = self._paused_until_us  # the restart clears it
        if self._guard.is_confirmed and self._sole_witness.is_this_peer:
            paused_until_us = self._outbox.now_us + CLAIM_PAUSE_US
        self._restart(is_mere_claim=True)
        self._paused_until_us = paused_until_us

    def _restart(self, *, is_mere_claim: bool = False) -> None:
        was_trusted = self._guard.is_confirmed or self.awaits_only_claims
        self.awaits_only_claims = was_trusted and is_mere_claim
        self._guard.revoke_confirmation()
        self.answers.reset_grace_period()
        self._has_passed, self._paused_until_us = False, None
        if not is_mere_claim:
            self._any_claim_timer.reset()

    def _request_missing(self, link: Link) -> None:
        """Request the last claimed entry separately too, because it proves the whole claim, even if
        the link closes before the rest has arrived.
        """
        if not self._length < self._claimed_length(link) <= self._length_claims.length:
            return
        self.answers.request_claimed(link)
        claim, own = self.answers[link], self._replica.log_id_of(self._own_id)
        log = self._replica.logs.get(own)
        last = min(claim.lengths.get(own, 0), MAX_REQUESTED_SEQ + 1) - 1
        follows_gap = last > self._gossip.fetching.length(own)
        if follows_gap and (log is None or log.next_missing(last) == last):
            self._outbox.send(link.id, GetEntries(((own, last, 1),)))

    # ---------------------------------------------------------------- questions

    @property
    def _length(self) -> int:
        return self._replica.length_of(self._own_id)

    @property
    def _length_written(self) -> int:
        """The most entries that the store, the watermark or an earlier run shows of our key."""
        recorded = 0 if self._consent.accepts_loss else self._findings.files.log_length
        return max(self._findings.length_written, recorded)

    def _claimed_length(self, link: Link) -> int:
        """Return the length that our log would have with all that a link has claimed."""
        return self._length + self.answers.missing_count(link)

    @property
    def is_only_reported(self) -> bool:
        """Whether this process has skipped the check because it trusts its folder, and all that
        members have said since is that another process has the key. This holds even once it has
        signed.
        """
        return self._shortcut is Shortcut.TAKEN and self._is_disputed()

    @property
    def awaits_only_recovery(self) -> bool:
        return self._has_passed and self.wait_us > 0 and not self._guard.is_confirmed

    @property
    def awaits_only_members(self) -> bool:
        """Whether the check has passed, and only a timed or endless wait prevents signing."""
        return (self._has_passed and bool(self._recovery().awaited)) or self.awaits_only_recovery

    @property
    def suspends_timeouts(self) -> bool:
        """Another process with our key would prolong the redial wait for as long as it signs."""
        is_contested = not self._has_passed and bool(self.answers.reporting_members())
        will_end = self._redial_wait.will_end and not is_contested
        return will_end or self._recovery().suspends_timeouts

    @property
    def wait_us(self) -> int:
        return max(self._redial_wait.remaining_us, self._recovery().remaining_us)

    @property
    def slack_us(self) -> int:
        return self._queries.slack_us()

    def reason_to_skip(self) -> Warn | None:
        guard = self._guard
        if self._shortcut is not Shortcut.AVAILABLE or guard.is_confirmed or self._peering.links:
            return None
        due_us = self._asked_since_us + self._config.confirm_grace_us + RETURN_US
        if self._outbox.now_us < due_us or not guard.is_member or guard.refusal() is not None:
            return None
        is_usual = has_patient_market(self._replica)
        return Warn(ALONE if is_usual else UNCHECKED, is_grave=not is_usual)

    def _is_dialling(self) -> bool:
        """Return whether a pending dial deserves the grace period. If our log has just grown, or
        the store has none of it, any peer may hold more, even one at an unproven address.
        """
        looks_unused = not self._length_written and not self._has_just_joined
        if looks_unused or self._length > self._length_written:
            return bool(self._gossip.dialling.pending)
        return self._gossip.dialling.is_awaited

    def _awaits_members(self) -> bool:
        """Return whether the store was lost or copied, and a member that is not linked may hold our
        entries. A seal that we lack may have admitted such a member.
        """
        if not self.answers.may_lack_entries:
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
        if self._sole_witness.is_this_peer:  # two processes with its key would both vote anyway
            return not self.is_only_reported
        is_disputed = self._is_disputed() and self._is_disputed_by_witnesses()
        if is_disputed and self.answers.reporting_members():
            return False
        links = self._peering.member_links()
        return not links or any(map(self._has_no_objection, links))

    def _has_no_objection(self, link: Link) -> bool:
        """Return whether a link has confirmed our log, or has had time to prove a longer one."""
        is_late = self._outbox.now_us >= link.opened_us + self._config.confirm_timeout_us
        return is_late or self.answers.is_confirmed_by(link)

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
        if self._sole_witness.is_this_peer and len(self.answers.reporting_members()) <= 1:
            return False
        return self.answers.is_disputed_among(self._gossip.access.may_read)

    def _is_disputed_by_witnesses(self) -> bool:
        witnesses = self._replica.sealed.membership.witnesses
        return self.answers.is_disputed_among(lambda key: key in witnesses)

    # ---------------------------------------------------------------- errors

    def waiting_error(self) -> GossipbookError | None:
        guard, recovery = self._guard, self._recovery()
        if guard.key_state is KeyState.BETWEEN_LOGS:
            return guard.obstacle(AWAITS_NEXT_LOG)
        if (notice := self._endless_wait_notice()) is not None:
            return guard.refusal() or OwnHeadUnconfirmed(notice)
        if self.awaits_only_recovery:
            reason = recovery.reason if recovery.remaining_us else self._redial_wait.reason
            return guard.refusal() or OwnHeadUnconfirmed(reason)
        return guard.obstacle(self.answers.second_process() or self._why_unconfirmed())

    def _endless_wait_notice(self) -> str | None:
        """Return whom a wait is for, unless a second process or an upgrade comes first."""
        notice = self._recovery().awaited
        if notice is None or self.answers.reporting_members() or self.answers.awaits_upgrades():
            return None
        problems = [] if self._peering.links else self._causes()
        return f"{notice}. No peer is linked: {'; '.join(problems)}" if problems else notice

    def _why_unconfirmed(self) -> str:
        causes, remedy = self._causes(), self.answers.remedy() or self._remedy()
        if self._peering.links and not self._replica.has_begun:
            causes, remedy = [LACKS_FIRST_STATE, *causes], remedy or KEEP_FOUNDER
        elif self._peering.links and self._is_log_incomplete() and not causes:
            causes, remedy = [HAS_GAP], remedy or "Join a peer that holds them"
        if self._findings.is_log_damaged:
            return DAMAGED.format(self.answers.summary(causes))
        return UNCONFIRMED.format(self.answers.explain(causes, remedy, if_no_address=AWAIT_A_PEER))

    def _causes(self) -> list[str]:
        if self._has_open_claim():
            return self.answers.causes(UNLINKED_CLAIM)
        missing = self._length_written - self._length
        if missing <= 0 or not self._peering.links:
            return self.answers.causes(None)
        what = "a later log" if self.answers.is_later_log(missing) else f"{missing} more entries"
        return self.answers.causes(f"this key has signed {what}, which no link holds")

    def _remedy(self) -> str | None:
        sealed, links = self._replica.sealed, self._peering.links
        if self._length < self._findings.earlier_runs.mark.proven_length and links:
            return f"Join a peer that holds them. If none is left, see {STOPPED_RECOVERY}"
        if self._sole_witness.is_this_peer and self._queries.are_votes_unknown():
            return None if self._peering.member_links() else NO_MEMBER
        if self._redial_wait.has_no_limit:
            return f"The store was lost. {WAYS_OUT}"
        is_last_member = [*(sealed.members or ())] == [self._own_id]
        has_history = sealed.number > self._replica.genesis.first_seal
        return LAST_MEMBER if is_last_member and has_history else None
