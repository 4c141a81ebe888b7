"""Compare all we hold with one link, about once a second.

Pushes may be lost; this finds whatever is missing, and it never stops. Two peers compare one hash
over all logs. If it differs, they exchange the heads of all logs, or, if there are very many, of
the parts whose short hashes differ. The same message carries the roots of the books at recent cuts,
which ``divergence`` looks at.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.decoding import (
    MAX_CUTS,
    pack_cuts,
    read_bytes,
    read_cuts,
    read_heads,
    read_int,
    require,
)
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.fetching import Fetching, News
from gossipbook.gossip.forks import Forks
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.gossip.relay import Relay
from gossipbook.identity import PeerId
from gossipbook.log.frontier import ALL_PARTS, PARTS, Head, pack_heads
from gossipbook.randomness import SeededRandom, jittered
from gossipbook.replica.cuts import Cut
from gossipbook.replica.replica import Replica

PART_HASH_BYTES = 8

MAX_COMPARES_SKIPPED = 8
"""Entries dated ahead are in no cut yet: now and then the whole frontier is compared."""


class Compare(NamedTuple):
    """Are our logs, and our books at recent cuts, the same?"""

    frontier_root: bytes
    author_count: int
    seal_number: int
    view: int
    """In which the sender votes on the next seal."""
    checkpoint: int
    """Up to which the sender knows all checkpoints to be right."""
    history_begins: int
    """The seal up to which the sender has dropped everything."""
    cuts: tuple[Cut, ...]

    def fields(self) -> Iterable[Any]:
        return (*self[:6], pack_cuts(self.cuts))

    @classmethod
    def read(cls, root: Any, *fields: Any) -> "Compare":
        *numbers, cuts = fields
        require(len(numbers) == 5, "five numbers between the root and the cuts")
        authors, seal_number, view, checkpoint, begins = map(read_int, numbers)
        root = read_bytes(root, 32)
        return cls(root, authors, seal_number, view, checkpoint, begins, read_cuts(cuts))


class AllHeads(NamedTuple):
    """The heads of all logs that the sender holds in some parts.

    Authors whose ids begin with the same byte are a part. Each bit of ``parts`` stands for one.
    """

    heads: tuple[Head, ...]
    parts: int = ALL_PARTS
    has_more: bool = False
    """Another message like this follows. It may go on with the last part of this one."""

    def fields(self) -> Iterable[Any]:
        return (pack_heads(self.heads), self.parts.to_bytes(PARTS // 8, "big"), int(self.has_more))

    @classmethod
    def read(cls, heads: Any, parts: Any, has_more: Any) -> "AllHeads":
        require(read_int(has_more) in (0, 1), "a flag is 0 or 1")
        mask = int.from_bytes(read_bytes(parts, PARTS // 8), "big")
        return cls(read_heads(heads), mask, bool(has_more))


class GetHeads(NamedTuple):
    """Asks for the heads in each part whose hash differs from the sender's."""

    hashes: bytes

    def fields(self) -> Iterable[Any]:
        return (self.hashes,)

    @classmethod
    def read(cls, hashes: Any) -> "GetHeads":
        return cls(read_bytes(hashes, PARTS * PART_HASH_BYTES))


class AntiEntropy:
    """Sends and answers the messages that compare frontiers."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        random: SeededRandom,
        settling: Settling,
        peering: Peering,
        fetching: Fetching,
        forks: Forks,
        relay: Relay,
        divergences: Divergences,
        view: Callable[[], int],
        checkpoint_number: Callable[[], int],
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._random = random
        self._settling = settling
        self._peering = peering
        self._fetching = fetching
        self._forks = forks
        self._relay = relay
        self._divergences = divergences
        self._view = view
        self._checkpoint_number = checkpoint_number
        self._skipped = PerLink(lambda _: 0)
        """Comparisons in a row that went no further, because recent cuts agreed."""
        outbox.add_timer("compare", self.compare_with_one)

    def compare_with_one(self) -> None:
        self._outbox.after("compare", jittered(self._config.compare_us, self._random))
        if self._peering.links:
            self.compare(self._random.choice(list(self._peering.links.values())))

    def compare(self, link: Link) -> None:
        """Tell the link what our logs and books come to."""
        self._outbox.send(link.id, self.comparison())

    def comparison(self) -> Compare:
        """The roots of our logs and books."""
        cuts = self._recent_cuts()
        frontier = self._replica.frontier
        return Compare(
            frontier.root(),
            len(frontier),
            self._replica.sealed.number,
            self._view(),
            self._checkpoint_number(),
            self._replica.checkpoints[0].number,
            tuple(cuts),
        )

    def _recent_cuts(self) -> list[Cut]:
        self._settling.release()
        self._settling.settle_for_cuts()
        count = min(self._config.cuts_sent, MAX_CUTS)
        return self._replica.cuts.recent(local_ms=self._outbox.local_ms, count=count)

    def on_compare(self, link: Link, theirs: Compare) -> None:
        self._recent_cuts()  # it notes those that the link may have noted
        recent_cuts_agree, is_replaying = self._divergences.compare(link, theirs.cuts)
        if is_replaying:
            self.compare(link)  # so that the other side sees the difference, too
        frontier, config = self._replica.frontier, self._config
        if theirs.frontier_root == frontier.root():
            self._fetching.learn(link, self._own_id, self._replica.head(self._own_id).length)
            if len(frontier) <= config.whole_frontier_limit:
                for head in frontier.heads():
                    self._fetching.note_held(link, head.author, head.length)
            link.has_told = True
            return
        authors = max(len(frontier), theirs.author_count)
        if recent_cuts_agree and authors > config.small_frontier_limit:
            self._skipped[link] += 1
            if self._skipped[link] < MAX_COMPARES_SKIPPED:
                return  # what differs is younger than the cut, and on its way
        self._skipped[link] = 0
        if authors <= config.whole_frontier_limit:
            self._outbox.send(link.id, AllHeads(tuple(frontier.heads())))
        else:
            self.ask_for_all(link)

    # ---------------------------------------------------------------- which logs differ

    def restart(self) -> None:
        """Ask all links again what they hold: after a state sync, other authors may count."""
        for link in self._peering.links.values():
            link.has_told = False
            self.ask_for_all(link)

    def ask_for_all(self, link: Link) -> None:
        """Ask for the heads of all logs that differ from ours."""
        self._outbox.send(link.id, GetHeads(b"".join(map(self._part_hash, range(PARTS)))))

    def _part_hash(self, part: int) -> bytes:
        return self._replica.frontier.part_root(part)[:PART_HASH_BYTES]

    def on_get_heads(self, link: Link, theirs: GetHeads) -> None:
        heads, begins = list[Head](), dict[int, int]()
        for part in range(PARTS):
            at = part * PART_HASH_BYTES
            if theirs.hashes[at : at + PART_HASH_BYTES] != self._part_hash(part):
                begins[part] = len(heads)
                heads += self._replica.frontier.heads(1 << part)
        link.requests.take(len(heads) // 64, self._outbox.now_us)  # as it costs us to hear them
        limit = self._config.whole_frontier_limit
        for at in range(0, len(heads) + 1, limit):
            parts = sum(1 << part for part, begin in begins.items() if at <= begin < at + limit)
            has_more = at + limit <= len(heads)
            self._outbox.send(link.id, AllHeads(tuple(heads[at : at + limit]), parts, has_more))

    def on_all_heads(self, link: Link, message: AllHeads) -> None:
        """The truth about what the link holds."""
        self._fetching.forget_held(link, message.parts)
        for head in message.heads:
            self._relay.on_head(link, head, from_frontier=True)
        self._tell_lacking(link, message)
        if not message.has_more:
            link.has_told = True

    def _tell_lacking(self, link: Link, theirs: AllHeads) -> None:
        """Tell the link of the logs of which we hold more than it does."""
        named = {head.author for head in theirs.heads}
        heads = []
        for ours in self._replica.frontier.heads(theirs.parts):
            if ours.author not in named and ours.forked_at is not None:
                self._forks.prove_to(link, ours.author, again=True)
            if link.known_length(ours.author) < ours.length:
                heads.append(ours)
        for at in range(0, len(heads), self._config.whole_frontier_limit):
            part = heads[at : at + self._config.whole_frontier_limit]
            self._outbox.send(link.id, News((), tuple(part)))
