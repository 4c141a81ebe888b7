"""The head check: asks the links for the length of this key's log before anything is signed::

start ---> links say how much of our log they hold (the first word on every link)
             |-- another process with our key is linked: nothing is signed until it is gone
             |-- more than we do: nothing is signed until it is fetched
             '-- what we have, or less: confirmed; the other links get up to a second to object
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
from gossipbook.gossip.write_queue import Saver
from gossipbook.identity import PeerId, short
from gossipbook.log.frontier import Head, unpack_heads
from gossipbook.replica.replica import Replica
from gossipbook.signing.guard import Permission

ADDRESSES_NAMED = 5
"""The most addresses that an error names."""


class YourHead(NamedTuple):
    """The first word on every link: how much of the receiver's own log the sender holds."""

    head: Head

    def fields(self) -> Iterable[Any]:
        return (self.head.pack(),)

    @classmethod
    def read(cls, packed: Any) -> "YourHead":
        heads = tuple(unpack_heads(read_bytes(packed)))
        require(len(heads) == 1, "exactly one head")
        return cls(heads[0])


@dataclass(slots=True)
class _Word:
    """The claims of one link about our own log."""

    asked_us: int
    took_us: int = 0
    """The time from the opening of the link to its first word, up to ``confirm_grace_us``."""
    length: int = 0
    fits_ours: bool = False
    knows_another: bool = False
    """Whether it is linked to another process with our key."""


class Confirmation:
    """Asks the links how long our own log is, and tells whether their answers let us sign."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        saver: Saver,
        peering: Peering,
        permission: Permission,
        alone: bool | None,
        length_written: int,
        fetching: Fetching,
        relay: Relay,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._saver = saver
        self._peering = peering
        self._permission = permission
        self._alone = alone
        self._length_written = length_written
        self._fetching = fetching
        self._relay = relay
        self._first_us: int | None = None  # when links first confirmed our log
        self._lengths_shown: dict[PeerId, int] = {}
        """The length that peers claimed which gave some of our log back. It outlives their
        links."""
        self._words = PerLink(lambda link: _Word(link.opened_us))  # its first word is on its way
        peering.when_pinged.append(self.ask)
        peering.when_lost.append(self._forget_objection)

    def greet(self, link: Link) -> None:
        """Tell the link how much of its log we hold, unless another process has its key: it asks
        again as long as it is not told."""
        if self._peering.key_use.has_key(link, self._outbox.now_us):
            self._outbox.send(link.id, YourHead(self._replica.head(link.peer_id)))

    def on_your_head(self, link: Link, message: YourHead) -> None:
        """The other side tells what it holds of our own log: the confirmation before signing."""
        head = message.head
        if head.author != self._own_id:
            raise ProtocolViolation("the first word is about somebody else's log")
        own, word = self._replica.head(self._own_id), self._words[link]
        is_first_word = not (word.fits_ours or word.length)
        if is_first_word:
            word.took_us = min(self._outbox.now_us - link.opened_us, self._config.confirm_grace_us)
        word.length = max(head.length, word.length)
        word.knows_another = False
        if head.length > own.length and is_first_word:  # a later lie must not block signing
            self._doubt()
        log = self._replica.logs.get(self._own_id)
        ours = None if log is None else log.id_at(head.length - 1)
        agrees = head.length == 0 or ours in (None, head.head_id)  # it may be long sealed
        word.fits_ours = agrees or head.length > own.length
        self._relay.on_head(link, head, from_frontier=True)

    def on_key_in_use(self, link: Link, _: KeyInUse) -> None:
        """Another process uses our key. Which of the two may sign is for the links to say: this one
        confirms nothing as long as the other one lives."""
        word = self._words[link]
        is_first_word = not (word.fits_ours or word.length or word.knows_another)
        word.knows_another = True
        if is_first_word and not self._alone:
            self._doubt()

    def heard_of_others(self) -> None:
        """The user names another address: the peer there may know our log."""
        if not self._alone:
            self._doubt()

    def came_back(self, link: Link | None, length_before: int) -> None:
        """Entries of our own came from a peer."""
        self._permission.saw_entries_elsewhere()
        if link is not None and self._replica.head(self._own_id).length > length_before:
            claimed = max(self._words[link].length, link.known_length(self._own_id))
            self._lengths_shown[link.peer_id] = claimed
            self._doubt()

    def _doubt(self) -> None:
        """A peer may hold more of our log than we do: the one that confirmed it knew too little."""
        self._permission.doubt()
        self._first_us = None

    def ask_again(self) -> None:
        """Ask the links that have not told for long enough."""
        for link in self._peering.links.values():
            retry_us = max(self._config.confirm_retry_us, round_trip_us(link))
            if self._outbox.now_us >= self._words[link].asked_us + retry_us:
                self.ask(link)

    def ask(self, link: Link) -> None:
        """The first word of the other side was lost: ask for our own last id and the one after."""
        if self._permission.is_confirmed or self._words[link].fits_ours:
            return
        self._words[link].asked_us = self._outbox.now_us
        length = self._replica.head(self._own_id).length
        self._outbox.send(link.id, GetIds(self._own_id, (max(length - 1, 0), max(length, 1))))

    def await_objections(self) -> bool:
        """Whether a link has confirmed our head, and the others had a second to object and to tell
        what time it is. The second begins here."""
        log = self._replica.logs.get(self._own_id)
        length = 0 if log is None else log.length
        links = self._peering.links.values()
        claims = [self._words[link].length for link in links]
        claims += self._lengths_shown.values()
        if not self._replica.has_begun:
            return False  # how long our log was in the network before this one is on its way
        if max(claims, default=0) > length or (log and log.waiting_count):
            return False  # a link holds more of our log than we do: it is fetched first
        if length < self._length_written:
            return False  # we held more of it once, and no link has given it back yet
        answered = [link for link in links if self._words[link].fits_ours]
        if len(answered) <= len(self._links_that_know_another):
            return False  # no link confirms it, or as many know another process with our key
        now_us = self._outbox.now_us
        if self._first_us is None:
            self._first_us = now_us
        # A dial takes three round trips. The first word took half of one, if no pong has come yet.
        trip_us = slowest_round_trip_us(answered) or min(
            2 * self._words[link].took_us for link in answered
        )
        grace_over_us = self._first_us + max(self._config.confirm_grace_us, 3 * trip_us)
        have_told = len(answered) == len(links) and all(map(self._has_told_time, links))
        if now_us >= grace_over_us or (have_told and not self._peering.dialling):
            return True
        self._outbox.at("confirm", grace_over_us)
        return False

    @property
    def _links_that_know_another(self) -> list[Link]:
        return [link for link in self._peering.links.values() if self._words[link].knows_another]

    def _has_told_time(self, link: Link) -> bool:
        """An entry that a wrong clock dates ahead blocks our key, so links tell the time before the
        first one. Those that do not are given a second."""
        grace_us = self._config.confirm_grace_us + 3 * self._words[link].took_us
        is_late = self._outbox.now_us >= link.opened_us + grace_us
        return link.clock.offset_us is not None or is_late

    def _forget_objection(self, link: Link) -> None:
        """A link that claimed entries of ours and never showed them takes its claim along."""
        if self._fetching.reliability[link].unanswered > MAX_OBJECTIONS:
            self._lengths_shown.pop(link.peer_id, None)

    def obstacle(self) -> GossipbookError | None:
        """Why a submit would not be signed at once, and what to do; None if it would."""
        if self._permission.obstacle(()) is None:
            if self._saver.is_failing:
                return WriteRolledBack(
                    "the store could not be written a moment ago, and is tried again: make room on "
                    "the disk, or see to it; the log has the reason"
                )
            return self._permission.clock_error(self._outbox.now)
        if others := self._links_that_know_another:
            return self._permission.obstacle(
                [short(link.peer_id) for link in others], is_in_use=True
            )
        length = self._replica.head(self._own_id).length
        answers = []
        for link in self._peering.links.values():
            more = max(self._words[link].length, link.known_length(self._own_id)) - length
            if more > 0:
                answers.append(f"{short(link.peer_id)} holds {more} of its entries that we lack")
            elif not self._words[link].fits_ours:
                answers.append(f"{short(link.peer_id)} is linked and has not said so yet")
        linked = self._peering.by_peer
        answers += self._peering.address_book.problems(linked, ADDRESSES_NAMED)
        return self._permission.obstacle(answers)
