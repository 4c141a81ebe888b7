"""The first link: a peer that starts signs once it has fetched its key's earlier entries.

Its store may lack some of them (``start.py``), and its clock may be wrong. Other peers can correct
both. So unless the peer signs at once, its first entry waits for three steps::

    link    A member answers that it holds no more of our entries than we do (``your_head.py``).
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
With witnesses it could, so a subclass overrides many steps. That is why some here are so small.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from gossipbook.errors import (
    GossipbookError,
    OwnHeadUnconfirmed,
    ProtocolViolation,
    WriteRolledBack,
)
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.forks import GetIds
from gossipbook.gossip.framework.claims import CLAIM_TIMEOUT_US
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import FailureCause, Warn, shown
from gossipbook.gossip.overlay.dialling import dial_problems
from gossipbook.gossip.overlay.flow_control import round_trip_us, slowest_round_trip_us
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.signing.duplicate_reports import DuplicateReports
from gossipbook.gossip.signing.own_log import OwnLog
from gossipbook.gossip.signing.redial_wait import MAX_EXTENSIONS, RedialWait
from gossipbook.gossip.signing.start import Findings, StoreState
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.identity import PeerId, short
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head
from gossipbook.log.ids import LogId, is_further_log, key_of_log

UNLINKED_US = 10_000_000
"""How long an intact store waits for a link: for its network to come up, and for a slow dial."""

DIAL_TRIPS = 3
"""The number of round trips that a dial takes. The grace period is at least as long."""

RETURN_US = 2_000_000
"""After a lost store, the grace period is longer by this: the time in which a member that nobody
can dial finds a restarted peer, and returns our entries to it.
"""

MAX_ADDRESSES_IN_ERROR = 5

AWAITS_FIRST_LINK = (
    f"orders wait up to {UNLINKED_US // 1_000_000} s for a link to another peer, and are then "
    "signed without one"
)
ALONE = "no peer is linked, so this one orders alone; the others get its orders once it has a link"
AWAITS_UPGRADES = (
    "A peer of another release may hold this key's latest orders, so upgrade and start the one at "
    "{}. If it holds none, start this peer without that address"
)
IN_GRACE_PERIOD = "every link has answered, and other peers may yet report more"


@dataclass(slots=True, eq=False, repr=False)
class Answer:
    """What one link has reported about our own entries."""

    asked_us: int
    took_us: int = 0
    """The delay of its first answer, which stands in for a round trip until one is measured."""
    lengths: dict[LogId, int] = field(default_factory=dict)
    entry_count: int = 0
    is_consistent: bool = False
    """Whether it has reported a head that does not contradict our copy."""
    has_reported_duplicate: bool = False
    is_withdrawn: bool = False
    """Whether it has admitted that it holds less than it has claimed."""

    @property
    def has_reported_head(self) -> bool:
        return self.is_consistent or any(self.lengths.values())


class FirstLink(Component):
    """Collects the links' answers, and decides when the first entry may be signed."""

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
        self._may_lack_entries = findings.is_store_lost and not findings.earlier_runs.have_settled
        self._began_empty = not self._replica.logs
        self._answers = PerLink(lambda link: Answer(link.opened_us))  # it answers unasked
        self._duplicate_reports = DuplicateReports(context, peering=gossip.peering)
        self._unlinked_claim = 0  # the most entries that a link has claimed before it closed
        self._claims_end_us: int | None = None
        self._grace_since_us: int | None = None
        self._has_passed = False
        self._asked_since_us = 0  # the start, a pause, or the user's latest address
        self._extension_count = 0
        gossip.peering.link_lost_callbacks.append(self._keep_claim)
        self._outbox.standstill_callbacks.append(lambda _: self._wait_anew())  # no dial has run

    # ---------------------------------------------------------------- the rule

    def advance(self) -> None:
        """Take the step that is due, and set a timer for the next one."""
        if self._has_passed:
            return
        if not self._confirming_links():
            # A claim delays nothing yet. If its time ran now, a holder that returns after an outage
            # would count no more than the stranger that links with it.
            self._claims_end_us = None
        elif self.is_unopposed:
            self._run_grace_period()
        else:
            if self._claims_end_us is None and self._has_open_claim():
                self._claims_end_us = self._outbox.now_us + CLAIM_TIMEOUT_US
            self._grace_since_us = None
            self._outbox.after("confirm", self._config.confirm_retry_us)

    def permits_signing(self) -> bool:
        """Return whether the wait is over. A pass lasts, even if the links that gave it leave."""
        return self._has_passed and not self._redial_wait.is_running

    @property
    def is_unopposed(self) -> bool:
        """Whether a member has confirmed our entries, and only the grace period may be left."""
        is_opposed = self._has_open_claim() or self._is_disputed() or self._awaits_upgrades()
        return self._has_passed or (bool(self._confirming_links()) and not is_opposed)

    def _confirming_links(self) -> list[Link]:
        return [*filter(self.is_confirmed_by, self._peering.member_links())]

    def is_confirmed_by(self, link: Link) -> bool:
        """Return whether a link has answered, and holds no more of our entries than we do."""
        return self._answers[link].is_consistent and not self._missing_count(link)

    def _has_open_claim(self) -> bool:
        """All claims share one deadline, so a liar gains no time by further links or keys."""
        if self._claims_end_us is not None and self._outbox.now_us >= self._claims_end_us:
            return False
        links = self._peering.links.values()
        return self._length < self._unlinked_claim or any(map(self._is_claiming, links))

    def _is_claiming(self, link: Link) -> bool:
        return self._missing_count(link) > 0 and not self._answers[link].is_withdrawn

    def _is_disputed(self) -> bool:
        """Return whether as many members report another process with our key as have answered."""
        links = self._peering.member_links()
        answered_count = sum(self._answers[link].is_consistent for link in links)
        return len(self._reporting_members()) >= answered_count

    def _awaits_upgrades(self) -> bool:
        """Return whether a peer that the user has named runs another release. The members that
        were upgraded first then lack what this key has signed since, and would confirm too little.
        """
        is_in_doubt = self._may_lack_entries or self._began_empty
        return is_in_doubt and bool(self._peering.awaited_upgrades)

    def _run_grace_period(self) -> None:
        """Pass once other peers have had time to link, to answer, and to provide clock samples."""
        if self._grace_since_us is None:
            self._grace_since_us = self._outbox.now_us
        grace_us = max(self._config.confirm_grace_us, DIAL_TRIPS * self._round_trip_us())
        if self._may_lack_entries:
            grace_us += RETURN_US
        until_us = self._grace_since_us + grace_us
        has_every_answer = all(map(self._has_answered_all, self._peering.links.values()))
        if self._outbox.now_us >= until_us or (has_every_answer and not self._expects_links()):
            self._has_passed = True
        else:
            self._outbox.at("confirm", until_us)

    def _has_answered_all(self, link: Link) -> bool:
        """Return whether a link has answered, and has given a clock sample or had time to. Without
        samples, a fast clock could date the first entry ahead, and the next would have to wait.
        """
        answer = self._answers[link]
        due_us = link.opened_us + self._config.confirm_grace_us + 3 * answer.took_us
        has_sample = link.clock.offset_us is not None or self._outbox.now_us >= due_us
        return answer.is_consistent and has_sample

    def _expects_links(self) -> bool:
        awaits_members = self._may_lack_entries and self._peering.misses_members
        return awaits_members or bool(self._gossip.dialling.pending)

    def _round_trip_us(self) -> int:
        links = self._confirming_links()
        measured_us = slowest_round_trip_us(links)
        return measured_us or min(2 * self._answers[link].took_us for link in links)

    def _restart(self) -> None:
        """Begin the steps anew. The guard ignores that once this process has signed."""
        self._guard.revoke_confirmation()
        self._grace_since_us, self._has_passed = None, False

    # ---------------------------------------------------------------- without a link

    @property
    def will_sign_unlinked(self) -> bool:
        """Whether an intact store has no link, and knows of no other process with its key."""
        has_contact = self._peering.links or self._duplicate_reports.reporters
        is_intact = self._findings.store is StoreState.INTACT
        return is_intact and not (self._guard.is_confirmed or has_contact)

    def reason_to_skip(self) -> Warn | None:
        """Return the warning with which the peer may sign although nobody has answered, if any."""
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
        self._peering.pings.ping_callbacks.append(self._ask)
        self._wait_anew()

    def greet(self, link: Link) -> None:
        """Tell a link what we hold of its key, unless another process with it linked first."""
        if self._peering.duplicate_keys.has_key(link, self._outbox.now_us):
            self._outbox.send(link.id, self._heads_of(link.peer_id))

    def _heads_of(self, key: PeerId) -> YourHead:
        return YourHead.of(key, self._replica)

    def on_your_head(self, link: Link, message: YourHead) -> None:
        """Record a link's answer, and fetch what it claims."""
        head, answer = message.head, self._answers[link]
        if not self._is_about_us(message):
            raise ProtocolViolation(f"YourHead lists a log that is not {short(self._own_id)}'s")
        log, seq = self._replica.logs.get(head.author), head.length - 1
        if log is not None and not self._peering.allow_read(link, log, range(seq, seq + 1)):
            return  # we ask again if we still need it
        is_first = not answer.has_reported_head
        if is_first:
            delay_us = self._outbox.now_us - link.opened_us
            answer.took_us = min(delay_us, self._config.confirm_grace_us)
        ours = None if log is None else log.id_at(seq)  # None too if we lack that entry
        agrees = answer.is_consistent = head.length == 0 or ours in (None, head.head_id)
        self._duplicate_reports.withdraw(link.peer_id)
        self._record_claim(link, message, is_first=is_first)
        for listed in (head, *message.further):
            self._gossip.push.on_head(link, listed, from_frontier=True)
        if is_first:
            self._on_first_answer(link)
        holds_our_entry = agrees and 0 < head.length <= self._replica.head(head.author).length
        self._redial_wait.on_answer(
            holds_our_entry=holds_our_entry or any(map(self._is_our_head, message.further)),
            is_stranger=head.length == 0 and head.author == self._own_id and not message.further,
        )

    def _is_about_us(self, message: YourHead) -> bool:
        further = [head.author for head in message.further]
        are_ours = all(key_of_log(log) == self._own_id and is_further_log(log) for log in further)
        return are_ours and message.head.author == self._own_id

    def _is_our_head(self, head: Head) -> bool:
        return head.length > 0 and head == self._replica.head(head.author)

    def _record_claim(self, link: Link, message: YourHead, *, is_first: bool) -> None:
        """A later answer cannot shorten our first log. Further logs are replaced, to stay few."""
        answer = self._answers[link]
        first_length = max(message.head.length, answer.lengths.get(self._own_id, 0))
        further = {head.author: head.length for head in message.further}
        answer.lengths = {self._own_id: first_length, **further}
        answer.entry_count = message.entry_count
        if is_first and self._missing_count(link) and self._has_open_claim():
            self._restart()

    def on_unavailable(self, link: Link, head: Head) -> None:
        """Record that a link has answered a request for our entries with the head of its copy."""
        if head.length < self._answers[link].lengths.get(head.author, 0):
            self._answers[link].is_withdrawn = True

    def _keep_claim(self, link: Link) -> None:
        """A claim outlasts its link, or a stranger could confirm half of our entries."""
        if self._is_claiming(link):
            claim = self._length + self._missing_count(link)
            self._unlinked_claim = max(self._unlinked_claim, claim)

    def on_own_entries(self, link: Link | None, entries: Sequence[Entry]) -> None:
        """Record that a peer has sent entries of our own key that we did not hold."""
        self._redial_wait.on_own_entries()
        self._asked_since_us = self._outbox.now_us  # if their sender leaves, it may return
        self._claims_end_us = None
        if link is not None:
            self._raise_claim(link, entries)
        self._restart()

    def _raise_claim(self, link: Link, entries: Sequence[Entry]) -> None:
        """A link that is itself catching up may hold far more by now than it has answered."""
        answer = self._answers[link]
        answer.is_withdrawn = False
        for log in dict.fromkeys([entry.author for entry in entries]):
            answer.lengths[log] = max(answer.lengths.get(log, 0), link.reported_length(log))

    def on_key_in_use(self, link: Link, _: KeyInUse) -> None:
        """Record that a link has another process with our key, and so will not answer."""
        answer = self._answers[link]
        is_first = not (answer.has_reported_head or answer.has_reported_duplicate)
        answer.has_reported_duplicate = True
        self._duplicate_reports.add(link.peer_id)
        if is_first:
            self._on_first_report()

    def _on_first_report(self) -> None:
        if self._is_disputed() and not self._findings.is_vouched_for:
            self._restart()

    def on_new_address(self) -> None:
        """Wait for the peer that the user has added, which may hold more of our entries."""
        self._wait_anew()
        if not self._findings.is_vouched_for:
            self._restart()

    # ---------------------------------------------------------------- requests

    @property
    def heeds_answers(self) -> bool:
        return not self._guard.is_confirmed

    def ask_again(self) -> None:
        """Repeat the requests that have timed out. Otherwise each ping does."""
        for link in self._peering.links.values():
            retry_us = max(self._config.confirm_retry_us, round_trip_us(link))
            if self._outbox.now_us >= self._answers[link].asked_us + retry_us:
                self._ask(link)

    def _ask(self, link: Link) -> None:
        """Ask a link for what it has claimed, or else for an answer: a request for ids of our own
        log makes it repeat its ``YourHead``.
        """
        if not self.heeds_answers:
            return
        answer, own = self._answers[link], self._replica.log_id_of(self._own_id)
        if answer.is_consistent:
            self._request_missing(link)
        if not answer.is_consistent or answer.entry_count > self._length:  # a fork lowers a count
            answer.asked_us = self._outbox.now_us
            last_seq = max(self._gossip.fetching.length(own) - 1, 0)
            self._outbox.send(link.id, GetIds(own, (last_seq, last_seq + 1)))

    def _on_first_answer(self, link: Link) -> None:
        self._request_missing(link)

    def _request_missing(self, link: Link) -> None:
        answer, fetching = self._answers[link], self._gossip.fetching
        if self._missing_count(link):
            answer.asked_us = self._outbox.now_us
            for log, length in answer.lengths.items():
                if length > fetching.length(log) and self._replica.may_write(log):
                    fetching.expect([link], log, length)

    @property
    def _length(self) -> int:
        """The number of entries in all our logs."""
        return self._replica.key_logs.entry_count(self._own_id)

    def _missing_count(self, link: Link) -> int:
        """Return the number of our key's entries that a link has claimed, and that we lack."""
        answer, missing_count = self._answers[link], 0
        for log, length in answer.lengths.items():
            ours = self._replica.head(log)
            if ours.forked_at is not None:
                length = min(length, ours.forked_at)  # the rest is void, and the key goes on
            missing_count += max(0, length - ours.length)
        return max(missing_count, answer.entry_count - self._length)

    def _reporting_members(self) -> list[PeerId]:
        """Return the members that have reported another process with our key."""
        return [*filter(self._gossip.access.may_read, self._duplicate_reports.reporters)]

    # ---------------------------------------------------------------- what a caller is told

    @property
    def wait_us(self) -> int:
        """The rest of the wait after a lost store."""
        return self._redial_wait.remaining_us

    @property
    def awaits_only_recovery(self) -> bool:
        """Whether the links have confirmed our entries, and only that wait prevents signing."""
        return self._has_passed and self.wait_us > 0 and not self._guard.is_confirmed

    @property
    def suspends_timeouts(self) -> bool:
        """Whether submissions outlast a running wait, because its end is in sight. Another process
        with our key would prolong the redial wait for as long as it signs.
        """
        is_contested = not self._has_passed and bool(self._reporting_members())
        return self.will_sign_unlinked or (self._redial_wait.will_end and not is_contested)

    @property
    def slack_us(self) -> int:
        """The further time that a submission gets before it times out."""
        return 0

    def obstacle(self) -> GossipbookError | None:
        """Return the error that would block a submission now, or None if nothing would."""
        if not self.reason_to_skip() and self._guard.obstacle(()) is not None:
            return self._waiting_error()
        if (clock_error := self._own.clock_check.error(self._outbox.now)) is not None:
            return clock_error  # first, since a submit would not even try the store
        if self._gossip.write_queue.is_failing:
            return WriteRolledBack(
                "the latest write to the store failed and is being retried; free disk space or "
                "check the disk. The cause has been logged"
            )
        return None

    def _waiting_error(self) -> GossipbookError | None:
        if self.awaits_only_recovery:
            return OwnHeadUnconfirmed(self._redial_wait.reason)
        if self.will_sign_unlinked:
            return OwnHeadUnconfirmed(AWAITS_FIRST_LINK)
        if reporters := self._reporting_members():
            return self._guard.obstacle([*map(short, reporters)], is_in_use=True)
        causes, remedy = self._causes(), self._remedy()
        if self._peering.links and not causes:
            causes, remedy = [IN_GRACE_PERIOD], remedy or "Wait a few seconds"
        return self._guard.obstacle(causes, remedy=remedy)

    def _causes(self) -> list[str]:
        """Return why each link and address has not confirmed our entries."""
        causes = [*filter(None, map(self._objection_of, self._peering.links.values()))]
        if not causes and (cause := self._cause_beyond_links()):
            causes.append(cause)
        return causes + self._dial_problems()

    def _objection_of(self, link: Link) -> str | None:
        if missing_count := self._missing_count(link):
            return f"{short(link.peer_id)} holds {missing_count} missing entries of our log"
        if not self._answers[link].is_consistent:
            return f"{short(link.peer_id)} is linked but has not answered yet"
        return None

    def _cause_beyond_links(self) -> str | None:
        if self._has_open_claim():
            return "a peer that is no longer linked has claimed a longer log"
        return None

    def _remedy(self) -> str | None:
        """Return what helps in this case, or None if the guard's usual advice does."""
        if any(map(self._missing_count, self._peering.links.values())):
            return "Wait until they are fetched"
        if self._awaits_upgrades() and self._confirming_links():
            addresses = sorted(map(shown, self._peering.awaited_upgrades))
            return AWAITS_UPGRADES.format(", ".join(addresses))
        if any(map(self._dial_problems, (FailureCause.NO_ROOM, FailureCause.OTHER_RELEASE))):
            return "This peer keeps trying"
        return None

    def _dial_problems(self, cause: FailureCause | None = None) -> list[str]:
        book, linked = self._peering.address_book, self._peering.by_peer
        return dial_problems(book, linked, MAX_ADDRESSES_IN_ERROR, cause=cause)
