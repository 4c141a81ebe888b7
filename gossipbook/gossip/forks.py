"""Finds where an author's log forks, and spreads the proof.

An author that signs two entries with one number forks its log. When a link's log differs from ours,
the first entry that differs is found by bisection, sixteen ids a message, and fetched: the two
entries prove the fork. The proof goes to every link, and from that entry on nothing of the author
counts.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from struct import Struct
from typing import Any, NamedTuple

from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.decoding import read_bytes, read_int, read_peer_id, require
from gossipbook.gossip.events import ForkProven
from gossipbook.gossip.fetching import GetEntries
from gossipbook.gossip.flow_control import timeout_us
from gossipbook.gossip.interface import LinkId
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.gossip.write_queue import Saver
from gossipbook.identity import PeerId
from gossipbook.log.entry import EntryId
from gossipbook.log.fork import ForkProof
from gossipbook.replica.replica import Replica

MAX_IDS = 16
MAX_PROOFS = 64

MAX_SEARCHES = 16
"""Searches for a fork that one link may keep going."""

_ID = Struct(">Q32s")


class GetIds(NamedTuple):
    """Asks for the ids of an author's entries at these seqs."""

    author: PeerId
    seqs: tuple[int, ...]

    def fields(self) -> Iterable[Any]:
        return (self.author, *self.seqs)

    @classmethod
    def read(cls, author: Any, *seqs: Any) -> "GetIds":
        require(0 < len(seqs) <= MAX_IDS, f"1 to {MAX_IDS} seqs a message")
        return cls(read_peer_id(author), tuple(read_int(seq) for seq in seqs))


class Ids(NamedTuple):
    """The ids at seqs; a seq at which the sender has no entry is left out."""

    author: PeerId
    ids: tuple[tuple[int, EntryId], ...]

    def fields(self) -> Iterable[Any]:
        return (self.author, b"".join([_ID.pack(*pair) for pair in self.ids]))

    @classmethod
    def read(cls, author: Any, packed: Any) -> "Ids":
        ids = tuple(_ID.iter_unpack(read_bytes(packed)))
        require(len(ids) <= MAX_IDS, f"at most {MAX_IDS} ids a message")
        return cls(read_peer_id(author), ids)


class ForkProofs(NamedTuple):
    """Fork proofs, encoded."""

    proofs: tuple[bytes, ...]

    def fields(self) -> Iterable[Any]:
        return self.proofs

    @classmethod
    def read(cls, *proofs: Any) -> "ForkProofs":
        require(0 < len(proofs) <= MAX_PROOFS, f"1 to {MAX_PROOFS} proofs a message")
        return cls(tuple(read_bytes(proof) for proof in proofs))


class Forks:
    """The searches under way, and the proofs that links have or lack."""

    def __init__(
        self,
        *,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        saver: Saver,
        settling: Settling,
        peering: Peering,
    ) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._saver = saver
        self._settling = settling
        self._peering = peering
        self._searches: dict[tuple[LinkId, PeerId], Search] = {}
        self._proven = PerLink[dict[PeerId, int]](lambda _: {})
        """The seq at which each author forked, by the last proof that the link has."""
        peering.when_lost.append(lambda link: self._forget(lambda search: search.link == link.id))

    # ---------------------------------------------------------------- finding the place

    def search(self, link: Link, author: PeerId, differs_at: int) -> None:
        """Our log and the link's differ at this seq: find the least seq at which they do."""
        now_us = self._outbox.now_us
        known = self._searches.get((link.id, author))
        if known is not None and now_us < known.deadline_us:
            return
        if self._count(link) >= MAX_SEARCHES:
            self._forget(lambda search: search.deadline_us <= now_us)
            if self._count(link) >= MAX_SEARCHES:
                return
        if not self._peering.may_ask(link):
            return
        self._outbox.statistics.bisections += 1
        # Pruned entries are sealed, and have no ids. Of two peers, the one that has pruned more
        # gets its answers.
        low = min(self._replica.logs[author].first, differs_at)
        search = self._searches[link.id, author] = Search(author, link.id, differs_at, low=low)
        self._go_on(link, search)

    def _go_on(self, link: Link, search: "Search") -> None:
        search.deadline_us = self._outbox.now_us + timeout_us(link, self._config.fetch_timeout_us)
        seqs = search.next_seqs()
        if seqs:
            self._outbox.send(link.id, GetIds(search.author, seqs))
        else:
            del self._searches[link.id, search.author]
            self._outbox.send(link.id, GetEntries(((search.author, search.high, 1),)))

    def _count(self, link: Link) -> int:
        return sum(of == link.id for of, _ in self._searches)

    def _forget(self, forget: Callable[["Search"], bool]) -> None:
        kept = {key: search for key, search in self._searches.items() if not forget(search)}
        self._searches = kept

    def on_ids(self, link: Link, message: Ids) -> None:
        search = self._searches.get((link.id, message.author))
        if search is None:
            return
        log = self._replica.logs[message.author]
        if log.length <= search.high or not search.narrow(message.ids, log.id_at):
            del self._searches[link.id, message.author]  # a log has been cut meanwhile
            return
        self._go_on(link, search)

    def answer_ids(self, link: Link, wanted: GetIds) -> None:
        """The ids at the seqs that we hold."""
        log = self._replica.logs.get(wanted.author)
        ids = [(seq, log.id_at(seq)) for seq in wanted.seqs] if log is not None else []
        held = tuple((seq, entry_id) for seq, entry_id in ids if entry_id is not None)
        self._outbox.send(link.id, Ids(wanted.author, held))

    # ---------------------------------------------------------------- proofs

    def on_proofs(self, link: Link, message: ForkProofs) -> None:
        news: list[ForkProof] = []
        try:
            self._take(link, message, news)
        finally:  # what was good before the bad one counts
            if news:
                self._saver.add(proofs=news)
                self.announce(news)
                self._settling.schedule()

    def _take(self, link: Link, message: ForkProofs, news: list[ForkProof]) -> None:
        for data in message.proofs:
            proof = ForkProof.decode(data, self._replica.genesis.network_id)
            forked_at = self._replica.head(proof.author).forked_at
            if forked_at is not None and forked_at <= proof.seq:
                self._proven[link][proof.author] = proof.seq
                continue
            if not self._replica.may_write(proof.author) and self._replica.members_may_change:
                continue  # of an author who was admitted or removed, and we do not know it yet
            proof.check(self._replica.genesis.network_id)
            self._proven[link][proof.author] = proof.seq
            news += self._replica.add_proof(proof, local_ms=self._outbox.local_ms).proofs

    def announce(self, proofs: Sequence[ForkProof]) -> None:
        """Tell the user and every link of new proofs."""
        for proof in proofs:
            self._outbox.emit(ForkProven(proof))
            for link in list(self._peering.links.values()):
                self.prove_to(link, proof.author, again=False)

    def prove_to(self, link: Link, author: PeerId, *, again: bool) -> None:
        """Send the proof that the author forked, if the link does not have it, or ``again``."""
        proof = self._replica.logs[author].proof
        assert proof is not None
        if again or self._proven[link].get(author, proof.seq + 1) > proof.seq:
            self._proven[link][author] = proof.seq
            self._outbox.send(link.id, ForkProofs((proof.encode(),)))


@dataclass(slots=True)
class Search:
    """The search for the least seq at which a link's log of ``author`` differs from ours.

    Below ``low`` the two agree; at ``high`` they differ.
    """

    author: PeerId
    link: LinkId
    high: int
    deadline_us: int = 0
    low: int = 0
    asked: tuple[int, ...] = ()

    def next_seqs(self) -> tuple[int, ...]:
        """The seqs to ask about next; none when ``high`` is the answer."""
        self.asked = evenly_spread(self.low, self.high, MAX_IDS)
        return self.asked

    def narrow(
        self, ids: tuple[tuple[int, EntryId], ...], ours: Callable[[int], EntryId | None]
    ) -> bool:
        """Take the other side's ids; False if they do not answer what was asked."""
        answers = dict(ids)
        if any(seq not in answers for seq in self.asked):
            return False
        for seq in self.asked:
            if answers[seq] != ours(seq):
                self.high = seq
                return True
            self.low = seq + 1
        return True


def evenly_spread(low: int, high: int, count: int) -> tuple[int, ...]:
    """Up to ``count`` integers of [low, high), evenly spread, ``high - 1`` among them."""
    size = high - low
    if size <= count:
        return tuple(range(low, high))
    return tuple(low + size * (i + 1) // count - 1 for i in range(count))
