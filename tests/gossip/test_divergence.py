"""Divergence detection: if two replicas have equal entries but different books, each replica audits
itself by replaying its history.
"""

from types import SimpleNamespace

from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, sell

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.events import Divergence
from gossipbook.gossip.interface import Emit
from gossipbook.gossip.outbox import Outbox
from gossipbook.identity import PeerId
from gossipbook.log.clock import Instant
from gossipbook.log.entry import Entry
from gossipbook.protocol.messages import encode_message
from gossipbook.randomness import SeededRandom
from gossipbook.replica.cuts import Cut
from gossipbook.replica.market import REPLAY_PAUSE_FACTOR
from gossipbook.replica.replica import Replica
from gossipbook.sim.corruption import corrupt

CONFIG = GossipConfig(audit_slice_commands=7)
ALICE, BOB = PeerId(b"a" * 32), PeerId(b"b" * 32)
SECONDS = 20
NOW_MS = START_MS + 1_000 * (SECONDS + 3)


def make_entries() -> list[Entry]:
    """Return 20 seconds of orders in two markets. The orders in market BBB match each other; those
    in market AAA stay in the book.
    """
    entries = []
    author, other = TestAuthor(1), TestAuthor(2)
    for second in range(SECONDS):
        entries.append(author.write(buy(100 + second, 5), buy(50, 9, 1), hlc=at(1_000 * second)))
        entries.append(other.write(sell(50, 2, 1), hlc=at(1_000 * second + 1)))
    return entries


ENTRIES = make_entries()


class Harness:
    """One peer's replica and its divergence detector."""

    def __init__(self, entries: list[Entry] = ENTRIES) -> None:
        self.replica = Replica(GENESIS)
        self.outbox = Outbox(encode_message)
        self.detector = Divergences(replica=self.replica, config=CONFIG, outbox=self.outbox)
        self.apply(entries)

    def apply(self, entries: list[Entry]) -> None:
        self.replica.add(map(fresh, entries), local_ms=NOW_MS)
        self.replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)

    def cuts(self, after_s: int = 0) -> list[Cut]:
        return self.replica.cuts.recent(local_ms=NOW_MS + 1_000 * after_s, count=4)

    def receive_cuts(
        self, theirs: list[Cut], peer_id: PeerId = ALICE, now_us: int = 0
    ) -> list[Divergence]:
        """Compare a peer's cuts (Merkle roots of log prefixes and of their books) with ours. Run
        any audits that are due, and return the ``Divergence`` events.
        """
        self.outbox.now = Instant(now_us, 0)
        self.detector.compare(SimpleNamespace(peer_id=peer_id, states={}), theirs)
        while self.outbox.due_us("audit") is not None:
            self.outbox.reset("audit", None)
            self.detector.audit()
        emitted = [output.event for output in self.outbox.take() if isinstance(output, Emit)]
        return [event for event in emitted if isinstance(event, Divergence)]


def falsified(cuts: list[Cut]) -> list[Cut]:
    return [cut._replace(book_root=b"lie".ljust(32)) for cut in cuts]


def statuses(events: list[Divergence]) -> list[str]:
    return [event.status for event in events]


def test_no_divergence_is_reported_if_books_match_or_entries_differ() -> None:
    healthy, other = Harness(), Harness(ENTRIES[:-5])
    assert healthy.cuts() == Harness().cuts()
    assert healthy.detector.compare(
        SimpleNamespace(peer_id=ALICE, states={}), Harness().cuts()
    ) == (
        True,
        False,
    )
    assert healthy.detector.compare(SimpleNamespace(peer_id=ALICE, states={}), other.cuts()) == (
        False,
        False,
    )


def test_audit_repairs_only_the_corrupt_replica() -> None:
    for market, target in (("BBB", "trades"), ("AAA", "book")):
        healthy, corrupted = Harness(), Harness()
        assert corrupt(corrupted.replica.market(market).engine, target, SeededRandom(19))
        books = [{*side.replica.queries.book(market).orders} for side in (corrupted, healthy)]
        wrong = [int(order.price) for order in books[0] - books[1]]
        for second in range(4):  # each cut rehashes 16 of the 20 price levels
            corrupted.cuts(second)
        claimed, unresolved = healthy.receive_cuts(corrupted.cuts(4), now_us=healthy.cuts(4) and 0)
        assert (claimed.status, unresolved.status) == ("claimed", "unresolved")
        claimed, healed = corrupted.receive_cuts(healthy.cuts(4))
        assert claimed.peer_id == ALICE and claimed.ours != claimed.theirs
        assert (healed.status, healed.cut, healed.market) == ("healed", claimed.cut, market)
        assert [healed.price_ticks] == (wrong if target == "book" else [None])
        assert healed.side == ("buy" if target == "book" else None)
        assert corrupted.replica.book_root() == healthy.replica.book_root()
        assert corrupted.replica.queries.trades("BBB") == healthy.replica.queries.trades("BBB")


def test_peer_is_ignored_for_ten_minutes_after_false_divergence_report() -> None:
    healthy = Harness()
    assert statuses(healthy.receive_cuts(falsified(healthy.cuts()))) == ["claimed", "unresolved"]
    over_us = CONFIG.audit_per_link_us
    assert healthy.receive_cuts(falsified(healthy.cuts(1)), now_us=over_us - 1) == []
    assert healthy.receive_cuts(falsified(healthy.cuts()[:4]), now_us=over_us) == [], (
        "cut already audited"
    )
    assert statuses(healthy.receive_cuts(falsified(healthy.cuts(2)), now_us=over_us)) == [
        "claimed",
        "unresolved",
    ]


def test_audit_rate_limit_is_shared_by_all_peers() -> None:
    healthy = Harness()
    false_cuts = falsified(healthy.cuts())
    assert statuses(healthy.receive_cuts(false_cuts)) == ["claimed", "unresolved"]
    pause_us = REPLAY_PAUSE_FACTOR * healthy.detector._cost_us
    assert healthy.receive_cuts(false_cuts, BOB, pause_us - 1) == []
    assert statuses(healthy.receive_cuts(false_cuts, BOB, pause_us)) == ["claimed", "unresolved"]
