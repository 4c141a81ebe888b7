"""The links' answers about our own entries, from which a start concludes that it may sign.

Each link reports unasked what it holds of our key (``your_head.py``), or else that it is linked to
another process with that key. ``Answers`` keeps those reports, fetches what they claim, and times
the grace period in which further links may object. What follows from them is decided by the
signer's ``StartPolicy``: ``first_link.py`` without witnesses, and
``finality/signing/head_check.py`` with them.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from gossipbook.errors import ProtocolViolation
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.forks import GetIds
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import FailureCause, shown
from gossipbook.gossip.overlay.dialling import dial_problems
from gossipbook.gossip.overlay.flow_control import round_trip_us, slowest_round_trip_us
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.signing.duplicate_reports import DuplicateReports
from gossipbook.gossip.signing.guard import STOP_ONE
from gossipbook.gossip.signing.redial_wait import RedialWait
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.identity import PeerId, short
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head
from gossipbook.log.ids import GENERATION_NUMBERS, LogId, numbered

DIAL_TRIPS = 3
"""The number of round trips that a dial takes. The grace period is at least as long."""

RETURN_US = 2_000_000
"""After a lost store, the grace period is longer by this: the time in which a member that nobody
can dial finds a restarted peer, and returns our entries to it.
"""

MAX_ADDRESSES_IN_ERROR = 5

NO_ADDRESS = "no address of another peer is known"
CHECK_ADDRESSES = "Check the addresses, or join a running peer"
AWAIT_A_LINK = "Wait until a peer dials this one, or specify a running peer (--join)"
AWAITS_UPGRADES = (
    "A peer of another release may hold this key's latest orders, so upgrade and start the one at "
    "{}. If it holds none, start this peer without that address"
)
IN_GRACE_PERIOD = "every link has answered, and other peers may yet report more"
UNLINKED_CLAIM = "a peer that is no longer linked has claimed a longer log"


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


class Answers(Component):
    """Collects the links' answers, and asks again while ``is_heeded``."""

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        *,
        redial_wait: RedialWait,
        may_lack_entries: bool,
        began_empty: bool,
        is_heeded: Callable[[], bool],
        request_missing: Callable[[Link], None] | None = None,
    ) -> None:
        super().__init__(context)
        self._gossip, self._peering = gossip, gossip.peering
        self._redial_wait = redial_wait
        self.may_lack_entries = may_lack_entries
        self._began_empty = began_empty
        self.is_heeded = is_heeded
        self._request_missing = request_missing or self.request_claimed
        self._by_link = PerLink(lambda link: Answer(link.opened_us))  # it answers unasked
        self.duplicate_reports = DuplicateReports(context, peering=gossip.peering)
        self._grace_since_us: int | None = None

    def __getitem__(self, link: Link) -> Answer:
        return self._by_link[link]

    # ---------------------------------------------------------------- messages

    def start(self) -> None:
        self._peering.pings.ping_callbacks.append(self.ask)
        self._redial_wait.start()

    def greet(self, link: Link) -> None:
        """Tell a link what we hold of its key, unless another process with it linked first."""
        if self._peering.duplicate_keys.has_key(link, self._outbox.now_us):
            self._outbox.send(link.id, YourHead.of(link.peer_id, self._replica))

    def record(self, link: Link, message: YourHead) -> bool:
        """Record a link's answer. Return False if it must be ignored for now."""
        head, answer, replica = message.head, self[link], self._replica
        if not message.is_about(self._own_id, has_witnesses=replica.has_witnesses):
            raise ProtocolViolation(f"YourHead lists a log that is not {short(self._own_id)}'s")
        log, seq = replica.logs.get(head.author), head.length - 1
        if log is not None and not self._peering.allow_read(link, log, range(seq, seq + 1)):
            return False  # we ask again if we still need it
        if not answer.has_reported_head:
            delay_us = self._outbox.now_us - link.opened_us
            answer.took_us = min(delay_us, self._config.confirm_grace_us)
        ours = None if log is None else log.id_at(seq)  # None too if we lack that entry
        agrees = head.length == 0 or ours in (None, head.head_id)
        # Of a log that has forked, it may hold either branch.
        answer.is_consistent = agrees or head.author != replica.log_id_of(self._own_id)
        # A later answer cannot shorten that log. Further logs are replaced, to stay few.
        length = max(head.length, answer.lengths.get(head.author, 0))
        further = {listed.author: listed.length for listed in message.further}
        answer.lengths, answer.entry_count = {head.author: length, **further}, message.entry_count
        self.duplicate_reports.withdraw(link.peer_id)
        for listed in (head, *message.further):
            self._gossip.push.on_head(link, listed, from_frontier=True)
        holds_our_entry = agrees and 0 < head.length <= replica.head(head.author).length
        self._redial_wait.on_answer(
            holds_our_entry=holds_our_entry or any(map(self._is_our_head, message.further)),
            is_stranger=head.length == 0 and head.author == self._own_id and not message.further,
        )
        return True

    def _is_our_head(self, head: Head) -> bool:
        return head.length > 0 and head == self._replica.head(head.author)

    def record_duplicate(self, link: Link) -> bool:
        """Record that a link has another process with our key. Return whether that is its first
        answer.
        """
        answer = self[link]
        is_first = not (answer.has_reported_head or answer.has_reported_duplicate)
        answer.has_reported_duplicate = True
        self.duplicate_reports.add(link.peer_id)
        return is_first

    def record_entries(self, link: Link | None, entries: Sequence[Entry]) -> None:
        """Record that a peer has sent entries of our own key that we did not hold. A link that is
        itself catching up may hold far more by now than it has answered.
        """
        self._redial_wait.on_own_entries()
        if link is None:
            return
        answer = self[link]
        answer.is_withdrawn = False
        for log in dict.fromkeys([entry.author for entry in entries]):
            answer.lengths[log] = max(answer.lengths.get(log, 0), link.reported_length(log))

    def ask_again(self) -> None:
        """Repeat the requests that have timed out. Otherwise each ping does."""
        for link in self._peering.links.values():
            retry_us = max(self._config.confirm_retry_us, round_trip_us(link))
            if self._outbox.now_us >= self[link].asked_us + retry_us:
                self.ask(link)

    def ask(self, link: Link) -> None:
        """Ask a link for what it has claimed, or else for an answer: a request for ids of our own
        log makes it repeat its ``YourHead``.
        """
        if not self.is_heeded():
            return
        answer, own = self[link], self._replica.log_id_of(self._own_id)
        if answer.is_consistent:
            self._request_missing(link)
        if not answer.is_consistent or answer.entry_count > self.length:  # a fork lowers a count
            answer.asked_us = self._outbox.now_us
            last_seq = max(self._gossip.fetching.length(own) - 1, 0)
            self._outbox.send(link.id, GetIds(own, (last_seq, last_seq + 1)))

    def request_claimed(self, link: Link) -> None:
        answer, fetching = self[link], self._gossip.fetching
        if self.missing_count(link):
            answer.asked_us = self._outbox.now_us
            for log, length in answer.lengths.items():
                if length > fetching.length(log) and self._replica.may_write(log):
                    fetching.expect([link], log, length)

    # ---------------------------------------------------------------- what the answers show

    @property
    def length(self) -> int:
        """The number of entries in all our logs; with witnesses, the number of our next entry."""
        if self._replica.has_witnesses:
            return self._replica.length_of(self._own_id)
        return self._replica.key_logs.entry_count(self._own_id)

    def missing_count(self, link: Link) -> int:
        """Return by how much a link's claim exceeds our ``length``."""
        answer, missing_count = self[link], 0
        if self._replica.has_witnesses:
            ends = [numbered(log, length)[1] for log, length in answer.lengths.items()]
            return max([self.length, *ends]) - self.length
        for log, length in answer.lengths.items():
            ours = self._replica.head(log)
            if ours.forked_at is not None:
                length = min(length, ours.forked_at)  # the rest is void, and the key goes on
            missing_count += max(0, length - ours.length)
        return max(missing_count, answer.entry_count - self.length)

    def is_confirmed_by(self, link: Link) -> bool:
        """Return whether a link has answered, and holds no more of our entries than we do."""
        return self[link].is_consistent and not self.missing_count(link)

    def confirming_links(self) -> list[Link]:
        return [*filter(self.is_confirmed_by, self._peering.member_links())]

    def reporting_members(self) -> list[PeerId]:
        """Return the members that have reported another process with our key."""
        return [*filter(self._gossip.access.may_read, self.duplicate_reports.reporters)]

    def is_disputed_among(self, is_counted: Callable[[PeerId], bool]) -> bool:
        """Return whether as many of these report another process with our key as have answered."""
        links = self._peering.links.values()
        answered = {link.peer_id for link in links if self[link].is_consistent}
        reporters = self.duplicate_reports.reporters
        return sum(map(is_counted, reporters)) >= sum(map(is_counted, answered))

    def awaits_upgrades(self) -> bool:
        """Return whether a peer that the user has named runs another release. The members that
        were upgraded first then lack what this key has signed since, and would confirm too little.
        """
        is_in_doubt = self.may_lack_entries or self._began_empty
        return is_in_doubt and bool(self._peering.awaited_upgrades)

    # ---------------------------------------------------------------- the grace period

    def run_grace_period(self, *, expects_links: bool) -> bool:
        """Return whether other peers have had time to link, to answer, and to provide clock
        samples. If not, set a timer.
        """
        if self._grace_since_us is None:
            self._grace_since_us = self._outbox.now_us
        grace_us = max(self._config.confirm_grace_us, DIAL_TRIPS * self.round_trip_us())
        if self.may_lack_entries:
            grace_us += RETURN_US
        until_us = self._grace_since_us + grace_us
        has_every_answer = all(map(self._has_answered_all, self._peering.links.values()))
        is_over = self._outbox.now_us >= until_us or (has_every_answer and not expects_links)
        if not is_over:
            self._outbox.at("confirm", until_us)
        return is_over

    def reset_grace_period(self) -> None:
        self._grace_since_us = None

    def _has_answered_all(self, link: Link) -> bool:
        """Return whether a link has answered, and has given a clock sample or had time to. Without
        samples, a fast clock could date the first entry ahead, and the next would have to wait.
        """
        answer = self[link]
        due_us = link.opened_us + self._config.confirm_grace_us + 3 * answer.took_us
        has_sample = link.clock.offset_us is not None or self._outbox.now_us >= due_us
        return answer.is_consistent and has_sample

    def round_trip_us(self) -> int:
        links = self.confirming_links()
        return slowest_round_trip_us(links) or min(2 * self[link].took_us for link in links)

    # ---------------------------------------------------------------- what a caller is told

    def second_process(self) -> str | None:
        """Return the report of another process with our key, if a member has made one."""
        if not (reporters := self.reporting_members()):
            return None
        return (
            f"{STOP_ONE}. This peer can sign once the other process has stopped. "
            f"The other process is linked to {', '.join(map(short, reporters))}"
        )

    def causes(self, beyond_links: str | None) -> list[str]:
        """Return why each link and address has not confirmed our entries. ``beyond_links`` is the
        cause if no link objects.
        """
        causes = [*filter(None, map(self._objection_of, self._peering.links.values()))]
        if not causes and beyond_links:
            causes.append(beyond_links)
        return causes + self._dial_problems()

    def summary(self, causes: list[str]) -> str:
        return "; ".join(causes) or (IN_GRACE_PERIOD if self._peering.links else NO_ADDRESS)

    def explain(self, causes: list[str], remedy: str | None, *, if_no_address: str) -> str:
        """Return the causes and the remedy as two sentences. Either may be missing."""
        usual = "Wait a few seconds" if self._peering.links else if_no_address
        return f"{self.summary(causes)}. {remedy or (CHECK_ADDRESSES if causes else usual)}"

    def remedy(self) -> str | None:
        """Return what helps with these links, or None if the usual advice does."""
        if any(map(self.missing_count, self._peering.links.values())):
            return "Wait until they are fetched"
        if self.awaits_upgrades() and self.confirming_links():
            addresses = sorted(map(shown, self._peering.awaited_upgrades))
            return AWAITS_UPGRADES.format(", ".join(addresses))
        if any(map(self._dial_problems, (FailureCause.NO_ROOM, FailureCause.OTHER_RELEASE))):
            return "This peer keeps trying"
        return None

    def is_later_log(self, missing_count: int) -> bool:
        """Return whether a difference of lengths is no count, because it spans a fork."""
        return (
            self.length + missing_count
        ) // GENERATION_NUMBERS > self.length // GENERATION_NUMBERS

    def _objection_of(self, link: Link) -> str | None:
        name, missing_count = short(link.peer_id), self.missing_count(link)
        if self.is_later_log(missing_count):
            return f"{name} holds a later log of our key"
        if missing_count:
            return f"{name} holds {missing_count} missing entries of our log"
        if not self[link].is_consistent:
            return f"{name} is linked but has not answered yet"
        if not self._gossip.access.may_read(link.peer_id):
            return f"{name} is linked but not known to be a member"
        return None

    def _dial_problems(self, cause: FailureCause | None = None) -> list[str]:
        book, linked = self._peering.address_book, self._peering.by_peer
        return dial_problems(book, linked, MAX_ADDRESSES_IN_ERROR, cause=cause)
