"""Name exchange: spreads the names that the keys of an open network announce.

A name is no log entry, so it changes no order's number and no root, and waits for no permission to
sign. ``replica/announced_names.py`` keeps the signed claims, in the order of their arrival. Each
peer reads that sequence from each link, a page at a time::

    holder                                    reader
       | -- NameSummary: root, latest serial ---> |   if the roots are equal, that is all
       | <-- GetNames: after this serial -------- |
       | -- Names: the next claims -------------> |

A summary goes to a new link, and to all links after a change. It is repeated now and then, which
repairs any lost message. A peer that holds no name sends none.

Only requested pages are read. All links take turns under one rate limit for reading, and one for
serving. So however many keys and links a liar has, it cannot raise the rate at which names are
verified, stored or passed on. Nor do names crowd out orders on a line that all links share.

A peer that returns lacks mostly the newest names. So it skips about as many of a new link's claims
as it holds itself, and reads those only if the roots still differ afterwards.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from gossipbook.errors import BadSignature
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.decoding import read_bytes, read_int, require
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.identity import Keypair, short
from gossipbook.replica.announced_names import NameClaim
from gossipbook.replica.stored import Write
from gossipbook.util.encoding import MAX_INTEGER
from gossipbook.util.limits import TokenBucket

PAGE_CLAIMS = 32
"""The most claims in one message, which is then still a small frame (``overlay/allowance.py``)."""

CLAIMS_PER_S = 16
CLAIMS_AT_ONCE = 2 * PAGE_CLAIMS
"""The rate limit in each direction, over all links. Claims with short names then take under half of
the slowest line, and a burst is a small frame (``overlay/allowance.py``).
"""

OVERLAP_CLAIMS = PAGE_CLAIMS // 2
"""How many fewer claims are skipped than we hold, since two peers get names in different orders."""

FAIR_TURN = 4
"""One of this many requests goes to the link that has waited longest, so a liar starves nobody. The
others go to the link with the least left to read: links mostly hold the same names, and once one
has been read, the roots of the others match.
"""

RETRY_US = 5_000_000
"""How long a request may be unanswered before the link's next summary repeats it."""

ANNOUNCE_US = 500_000
"""The shortest time between two announcements of changes."""

REPEAT_US = 10_000_000
"""The shortest time after which a link gets a summary again, although nothing has changed."""

MAX_CORRECTIONS = 4
"""How often one run outbids another claim of its own key. Two processes with one key and different
names would otherwise never stop.
"""


class NameSummary(NamedTuple):
    """The root of the sender's names, and the serial of their latest change."""

    root: bytes
    serial: int

    def fields(self) -> Iterable[Any]:
        return self

    @classmethod
    def read(cls, root: Any, serial: Any) -> NameSummary:
        return cls(read_bytes(root, 32), read_int(serial))


NO_NAMES = NameSummary(bytes(32), 0)


class GetNames(NamedTuple):
    """Requests the claims that follow one of the receiver's serials."""

    after: int


class Names(NamedTuple):
    """The sender's claims whose serials are above ``after``, up to and including ``last``."""

    after: int
    last: int
    claims: tuple[NameClaim, ...]

    def fields(self) -> Iterable[Any]:
        return (self.after, self.last, *[claim.encode() for claim in self.claims])

    @classmethod
    def read(cls, after: Any, last: Any, *claims: Any) -> Names:
        require(len(claims) <= PAGE_CLAIMS, f"a message has more than {PAGE_CLAIMS} names")
        decoded = tuple(NameClaim.decode(read_bytes(claim)) for claim in claims)
        return cls(read_int(after), read_int(last), decoded)


@dataclass(slots=True)
class _Progress:
    """How far we have read one link's names, and when it has last had our summary."""

    read_serial: int = 0
    has_skipped: bool = False
    latest: NameSummary = NO_NAMES
    requested_us: int | None = None
    """When we requested the page that is outstanding, if any is."""
    waiting: tuple[NameClaim, ...] = ()
    """Up to a page of its claims for which we have no room, until their keys write entries."""
    logs_at_refusal: int | None = None
    """How many logs we had when we first had to drop such a claim."""
    summary_us: int = 0

    @property
    def unread_count(self) -> int:
        """An upper bound: a serial whose claim has been replaced counts too."""
        return self.latest.serial - self.read_serial


class NameExchange(Component):
    """Signs this peer's name, and exchanges all names with the links."""

    def __init__(
        self, context: Context, *, keypair: Keypair, write_queue: WriteQueue, peering: Peering
    ) -> None:
        super().__init__(context)
        self._keypair = keypair
        self._write_queue = write_queue
        self._peering = peering
        self._names = context.replica.announced_names
        self._own_name: str | None = None
        self._corrections = 0
        self._progress = PerLink(lambda _: _Progress())
        self._turns: dict[LinkId, None] = {}
        """The links that have a page for us, starting with the one that has waited longest."""
        self._request_count = 0
        self._reading = TokenBucket(CLAIMS_PER_S, CLAIMS_AT_ONCE)
        self._requests: dict[LinkId, GetNames] = {}
        """The latest request of each link that awaits a page, in the order of service."""
        self._serving = TokenBucket(CLAIMS_PER_S, CLAIMS_AT_ONCE)
        self._announce_us = 0
        self._outbox.add_timer("announce names", self._announce)
        self._outbox.add_timer("request names", self._request_pages)
        self._outbox.add_timer("serve names", self._serve_pages)

    def claim(self, name: str) -> None:
        """Take a valid name, in place of any that our key has taken before.

        Our store may be an old backup, and lack the key's latest claim. So the version is the time,
        and we sign even a name that the store has already. A wrong clock cannot make the version
        fall below one that we hold.
        """
        self._own_name = name
        held = self._names.claim_of(self._own_id)
        least = 0 if held is None else held.version + 1
        version = min(max(least, self._outbox.local_ms), MAX_INTEGER)
        network_id = self._replica.genesis.network_id
        self._keep(NameClaim.sign(self._keypair, name, version=version, network_id=network_id))

    def _keep(self, claim: NameClaim) -> None:
        self._names.add(claim)
        self._write_queue.add_write(Write(names={claim.key: claim.encode()}))
        self._outbox.at("announce names", max(self._outbox.now_us, self._announce_us))

    # ---------------------------------------------------------------- the holder

    def send_summary(self, link: Link) -> None:
        if self._names.serial:
            self._progress[link].summary_us = self._outbox.now_us
            self._outbox.send(link.id, NameSummary(self._names.root, self._names.serial))

    def repeat_summary(self, link: Link) -> None:
        """Send a summary if it is due. The link's comparisons call this, so no timer is needed."""
        if (
            self._names.serial
            and self._outbox.now_us >= self._progress[link].summary_us + REPEAT_US
        ):
            self.send_summary(link)

    def _announce(self) -> None:
        for link in self._peering.links.values():
            self._announce_us = self._outbox.now_us + ANNOUNCE_US
            self.send_summary(link)

    def on_get_names(self, link: Link, request: GetNames) -> None:
        self._requests[link.id] = request
        self._serve_pages()

    def _serve_pages(self) -> None:
        for link_id, request in list(self._requests.items()):
            if self._must_wait(self._serving, "serve names"):
                return
            del self._requests[link_id]
            page = self._names.after(request.after, PAGE_CLAIMS)
            if page and link_id in self._peering.links:
                self._serving.take(len(page), self._outbox.now_us)
                self._outbox.send(link_id, Names(request.after, max(page), tuple(page.values())))

    def _must_wait(self, limit: TokenBucket, timer: str) -> bool:
        if is_empty := limit.is_empty(self._outbox.now_us):
            self._outbox.after(timer, 1_000_000 // CLAIMS_PER_S)
        return is_empty

    # ---------------------------------------------------------------- the reader

    def on_summary(self, link: Link, summary: NameSummary) -> None:
        """Raises BadSignature, for a claim that has been waiting."""
        if self._replica.genesis.members is not None:
            return  # the members of a closed group have their names from the network file
        progress = self._progress[link]
        if progress.latest is NO_NAMES:
            progress.read_serial = max(0, min(len(self._names), summary.serial) - OVERLAP_CLAIMS)
            progress.has_skipped = progress.read_serial > 0
        progress.latest = summary
        self._admit(progress, ())
        if progress.unread_count <= 0 and (progress.has_skipped or self._may_have_room(progress)):
            progress.read_serial, progress.waiting, progress.logs_at_refusal = 0, (), None
            progress.has_skipped = False
        self._skip_if_equal(progress)
        if progress.requested_us is None or self._outbox.now_us >= progress.requested_us + RETRY_US:
            self._turns[link.id] = None
            self._request_pages()

    def _skip_if_equal(self, progress: _Progress) -> None:
        """Count a link's names as read if we hold the same, from whichever link."""
        if progress.unread_count >= 0 and progress.latest.root == self._names.root:
            progress.read_serial, progress.logs_at_refusal = progress.latest.serial, None
            progress.has_skipped = False

    def _may_have_room(self, progress: _Progress) -> bool:
        """Return whether a key whose name we have dropped may have begun a log since."""
        return progress.logs_at_refusal not in (None, len(self._replica.frontier))

    def _request_pages(self) -> None:
        links = self._peering.links
        turns = {link: self._progress[links[link]] for link in self._turns if link in links}
        turns = {link: progress for link, progress in turns.items() if progress.unread_count > 0}
        while turns and not self._must_wait(self._reading, "request names"):
            self._request_count += 1
            link_id = next(iter(turns))
            if self._request_count % FAIR_TURN:
                link_id = min(turns, key=lambda link: turns[link].unread_count)
            progress = turns.pop(link_id)
            progress.requested_us = self._outbox.now_us
            self._reading.take(PAGE_CLAIMS, self._outbox.now_us)  # a shorter page gets a refund
            self._outbox.send(link_id, GetNames(progress.read_serial))
        self._turns = dict.fromkeys(turns)

    def on_names(self, link: Link, page: Names) -> None:
        """Keep the new claims of a requested page. Raises BadSignature."""
        progress = self._progress[link]
        if progress.requested_us is None or page.after > progress.read_serial:
            return
        progress.requested_us, progress.read_serial = None, max(progress.read_serial, page.last)
        self._reading.refund(PAGE_CLAIMS - max(1, len(page.claims)))
        self._names.free_places()
        self._admit(progress, page.claims)
        for other in self._peering.links.values():
            self._skip_if_equal(self._progress[other])
        self._turns[link.id] = None
        self._request_pages()

    def _admit(self, progress: _Progress, claims: Iterable[NameClaim]) -> None:
        """Keep those of a link's waiting and new claims that have room. Raises BadSignature."""
        waiting = []
        for claim in (*progress.waiting, *claims):
            if not self._names.has_room_for(claim.key):
                waiting.append(claim)
            # An invalid name is no offence: another version of Python may know other characters.
            elif self._names.is_news(claim):
                if not claim.is_signed(self._replica.genesis.network_id):
                    raise BadSignature(f"the name of {short(claim.key)} has an invalid signature")
                self._keep(claim)
                if claim.key == self._own_id and claim.text != self._own_name:
                    self._correct_own_name()
        progress.waiting = tuple(waiting[:PAGE_CLAIMS])
        if len(waiting) > PAGE_CLAIMS and progress.logs_at_refusal is None:
            progress.logs_at_refusal = len(self._replica.frontier)

    def _correct_own_name(self) -> None:
        """Outbid a claim that our key has signed with another store, and a clock that was ahead."""
        if self._own_name is not None and self._corrections < MAX_CORRECTIONS:
            self._corrections += 1
            self.claim(self._own_name)
