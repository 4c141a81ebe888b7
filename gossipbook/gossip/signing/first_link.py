"""The first link: a peer that starts signs once it has fetched its key's earlier entries.

Its store may lack some of them (``start.py``), and its clock may be wrong. Other peers can correct
both. So unless the peer signs at once, its first entry waits for three steps::

    link    A member answers that it holds no more of our entries than we do (``answers.py``).
    fetch   We fetch whatever any link claims to hold. A claim may be a lie, so we give up once
            the link denies it, or ``CLAIM_TIMEOUT_US`` have passed without an entry.
    sign    We sign once every link has answered and given a clock sample, or after a grace period.

Until the first entry, news begins these steps anew: a claim, our own entries, or a new address.
After a lost store, ``redial_wait.py`` waits too.

A member that is linked to another process with our key reports that instead of answering. We wait
while as many members report it as have answered. The other process goes on signing.

If there is no link for ``UNLINKED_US``, an intact store signs without one, as in a partition. Any
other store waits on, because an empty one more probably has a mistyped address. Its submissions
fail after ``GossipConfig.confirm_timeout_us``, as in any wait whose end is not in sight.

A wrong answer forks nothing (``pens.py``): the program merely acts without some earlier orders.
With witnesses it could, so they have another policy (``finality/signing/head_check.py``).
"""

from collections.abc import Sequence

from gossipbook.errors import GossipbookError, OwnHeadUnconfirmed
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.claims import CLAIM_TIMEOUT_US
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.signing.answers import AWAIT_A_LINK, UNLINKED_CLAIM, Answers
from gossipbook.gossip.signing.own_log import OwnLog
from gossipbook.gossip.signing.redial_wait import MAX_EXTENSIONS, RedialWait
from gossipbook.gossip.signing.start import Findings, StoreState
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head

UNLINKED_US = 10_000_000
"""How long an intact store waits for a link: for its network to come up, and for a slow dial."""

AWAITS_FIRST_LINK = (
    f"orders wait up to {UNLINKED_US // 1_000_000} s for a link to another peer, and are then "
    "signed without one"
)
ALONE = "no peer is linked, so this one orders alone; the others get its orders once it has a link"
UNREPORTED = (
    "nothing is signed before another peer has reported this key's earlier orders: {}. To order "
    "without one, use --alone (alone=True)"
)


class FirstLink(Component):
    """The ``StartPolicy`` of a peer without witnesses."""

    slack_us = 0

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        *,
        findings: Findings,
        own: OwnLog,
        redial_wait: RedialWait,
    ) -> None:
        super().__init__(context)
        self._gossip, self._peering = gossip, gossip.peering
        self._own, self._guard = own, own.guard
        self._findings = findings
        self._redial_wait = redial_wait
        self.answers = Answers(
            context,
            gossip,
            redial_wait=redial_wait,
            may_lack_entries=findings.is_store_lost and not findings.earlier_runs.have_settled,
            began_empty=not self._replica.logs,
            is_heeded=lambda: not own.guard.is_confirmed,
        )
        self._unlinked_claim = 0  # the most entries that a link has claimed before it closed
        self._claims_end_us: int | None = None
        self._has_passed = False
        self._asked_since_us = 0  # the start, a pause, or the user's latest address
        self._extension_count = 0
        gossip.peering.link_lost_callbacks.append(self._keep_claim)
        self._outbox.standstill_callbacks.append(lambda _: self._wait_anew())  # no dial has run

    # ---------------------------------------------------------------- the rule

    def advance(self) -> None:
        if self._has_passed:
            return
        answers = self.answers
        if not answers.confirming_links():
            # A claim delays nothing yet. If its time ran now, a holder that returns after an outage
            # would count no more than the stranger that links with it.
            self._claims_end_us = None
        elif self.is_unopposed:
            awaits_members = answers.may_lack_entries and self._peering.misses_members
            expects_links = awaits_members or bool(self._gossip.dialling.pending)
            self._has_passed = answers.run_grace_period(expects_links=expects_links)
        else:
            if self._claims_end_us is None and self._has_open_claim():
                self._claims_end_us = self._outbox.now_us + CLAIM_TIMEOUT_US
            answers.reset_grace_period()
            self._outbox.after("confirm", self._config.confirm_retry_us)

    def permits_signing(self) -> bool:
        return self._has_passed and not self._redial_wait.is_running

    @property
    def is_unopposed(self) -> bool:
        is_opposed = self._has_open_claim() or self._is_disputed() or self.answers.awaits_upgrades()
        return self._has_passed or (bool(self.answers.confirming_links()) and not is_opposed)

    def _has_open_claim(self) -> bool:
        """All claims share one deadline, so a liar gains no time by further links or keys."""
        if self._claims_end_us is not None and self._outbox.now_us >= self._claims_end_us:
            return False
        links = self._peering.links.values()
        return self.answers.length < self._unlinked_claim or any(map(self._is_claiming, links))

    def _is_claiming(self, link: Link) -> bool:
        return self.answers.missing_count(link) > 0 and not self.answers[link].is_withdrawn

    def _is_disputed(self) -> bool:
        return self.answers.is_disputed_among(self._gossip.access.may_read)

    def _restart(self) -> None:
        """Begin the steps anew. The guard ignores that once this process has signed."""
        self._guard.revoke_confirmation()
        self.answers.reset_grace_period()
        self._has_passed = False

    # ---------------------------------------------------------------- without a link

    @property
    def will_sign_unlinked(self) -> bool:
        """Whether an intact store has no link, and knows of no other process with its key."""
        has_contact = self._peering.links or self.answers.duplicate_reports.reporters
        is_intact = self._findings.store is StoreState.INTACT
        return is_intact and not (self._guard.is_confirmed or has_contact)

    def reason_to_skip(self) -> Warn | None:
        is_late = self._outbox.now_us >= self._asked_since_us + UNLINKED_US
        return Warn(ALONE, is_grave=False) if is_late and self.will_sign_unlinked else None

    def _wait_anew(self) -> None:
        """A submission cannot time out during this wait, so it must not be prolonged for ever."""
        is_prolonging = self.will_sign_unlinked and self._own.queued_count > 0
        self._extension_count = self._extension_count + 1 if is_prolonging else 0
        if self._extension_count <= MAX_EXTENSIONS:
            self._asked_since_us = self._outbox.now_us

    # ---------------------------------------------------------------- events

    def start(self) -> None:
        self.answers.start()
        self._wait_anew()

    def on_your_head(self, link: Link, message: YourHead) -> None:
        is_first = not self.answers[link].has_reported_head
        if self.answers.record(link, message) and is_first:
            if self.answers.missing_count(link) and self._has_open_claim():
                self._restart()
            self.answers.request_claimed(link)

    def on_unavailable(self, link: Link, head: Head) -> None:
        if head.length < self.answers[link].lengths.get(head.author, 0):
            self.answers[link].is_withdrawn = True

    def _keep_claim(self, link: Link) -> None:
        """A claim outlasts its link, or a stranger could confirm half of our entries."""
        if self._is_claiming(link):
            claim = self.answers.length + self.answers.missing_count(link)
            self._unlinked_claim = max(self._unlinked_claim, claim)

    def on_own_entries(self, link: Link | None, entries: Sequence[Entry]) -> None:
        self.answers.record_entries(link, entries)
        self._asked_since_us = self._outbox.now_us  # if their sender leaves, it may return
        self._claims_end_us = None
        self._restart()

    def on_key_in_use(self, link: Link) -> None:
        is_first = self.answers.record_duplicate(link)
        if is_first and self._is_disputed() and not self._findings.is_vouched_for:
            self._restart()

    def on_new_address(self) -> None:
        self._wait_anew()
        if not self._findings.is_vouched_for:
            self._restart()

    # ---------------------------------------------------------------- what a caller is told

    @property
    def wait_us(self) -> int:
        return self._redial_wait.remaining_us

    @property
    def awaits_only_recovery(self) -> bool:
        return self._has_passed and self.wait_us > 0 and not self._guard.is_confirmed

    @property
    def suspends_timeouts(self) -> bool:
        """Another process with our key would prolong the redial wait for as long as it signs."""
        is_contested = not self._has_passed and bool(self.answers.reporting_members())
        return self.will_sign_unlinked or (self._redial_wait.will_end and not is_contested)

    def waiting_error(self) -> GossipbookError | None:
        answers = self.answers
        if self.awaits_only_recovery:
            return OwnHeadUnconfirmed(self._redial_wait.reason)
        if self.will_sign_unlinked:
            return OwnHeadUnconfirmed(AWAITS_FIRST_LINK)
        causes = answers.causes(UNLINKED_CLAIM if self._has_open_claim() else None)
        details = answers.explain(causes, answers.remedy(), if_no_address=AWAIT_A_LINK)
        return self._guard.obstacle(answers.second_process() or UNREPORTED.format(details))
