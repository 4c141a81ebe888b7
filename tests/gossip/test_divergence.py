"""Replicas with the same entries and other books: each judges itself by replaying its history."""

from types import SimpleNamespace

from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, sell

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.interface import Divergence, Emit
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
    """An order in each market in each of 20 seconds; market BBB trades, AAA only rests."""
    entries = []
    author, other = TestAuthor(1), TestAuthor(2)
    for second in range(SECONDS):
        entries.append(author.write(buy(100 + second, 5), buy(50, 9, 1), hlc=at(1_000 * second)))
        entries.append(other.write(sell(50, 2, 1), hlc=at(1_000 * second + 1)))
    return entries


ENTRIES = make_entries()


class Side:
    """One peer's replica, and how it deals with divergence."""

    def __init__(self, entries: list[Entry] = ENTRIES) -> None:
        self.replica = Replica(GENESIS)
        self.outbox = Outbox(encode_message)
        self.part = Divergences(replica=self.replica, config=CONFIG, outbox=self.outbox)
        self.read(entries)

    def read(self, entries: list[Entry]) -> None:
        self.replica.add(map(fresh, entries), local_ms=NOW_MS)
        self.replica.settle(now_us=0, local_ms=NOW_MS, at_once=True)

    def cuts(self, after_s: int = 0) -> list[Cut]:
        return self.replica.cuts.recent(local_ms=NOW_MS + 1_000 * after_s, count=4)

    def hear(self, theirs: list[Cut], peer_id: PeerId = ALICE, now_us: int = 0) -> list[Divergence]:
        """Compare cuts, and let the audits run; the events."""
        self.outbox.now = Instant(now_us, 0)
        self.part.compare(SimpleNamespace(peer_id=peer_id, states={}), theirs)
        while self.outbox.due_us("audit") is not None:
            self.outbox.reset("audit", None)
            self.part.audit()
        emitted = [output.event for output in self.outbox.take() if isinstance(output, Emit)]
        return [event for event in emitted if isinstance(event, Divergence)]


def lie(cuts: list[Cut]) -> list[Cut]:
    return [cut._replace(book_root=b"lie".ljust(32)) for cut in cuts]


def statuses(events: list[Divergence]) -> list[str]:
    return [event.status for event in events]


def test_equal_replicas_and_those_with_other_entries_do_not_diverge() -> None:
    sound, other = Side(), Side(ENTRIES[:-5])
    assert sound.cuts() == Side().cuts()
    assert sound.part.compare(SimpleNamespace(peer_id=ALICE, states={}), Side().cuts()) == (
        True,
        False,
    )
    assert sound.part.compare(SimpleNamespace(peer_id=ALICE, states={}), other.cuts()) == (
        False,
        False,
    )


def test_a_damaged_side_heals_itself_and_names_the_place_and_a_sound_one_stays() -> None:
    for market, what in (("BBB", "trades"), ("AAA", "book")):
        sound, damaged = Side(), Side()
        assert corrupt(damaged.replica.market(market).engine, what, SeededRandom(19))
        books = [{*side.replica.book(market).orders} for side in (damaged, sound)]
        wrong = [int(order.price) for order in books[0] - books[1]]
        for second in range(4):  # each cut hashes 16 of the 20 levels again
            damaged.cuts(second)
        claimed, unresolved = sound.hear(damaged.cuts(4), now_us=sound.cuts(4) and 0)
        assert (claimed.status, unresolved.status) == ("claimed", "unresolved")
        claimed, healed = damaged.hear(sound.cuts(4))
        assert claimed.peer_id == ALICE and claimed.ours != claimed.theirs
        assert (healed.status, healed.cut, healed.market) == ("healed", claimed.cut, market)
        assert [healed.price_ticks] == (wrong if what == "book" else [None])
        assert healed.side == ("buy" if what == "book" else None)
        assert damaged.replica.book_root() == sound.replica.book_root()
        assert damaged.replica.trades("BBB") == sound.replica.trades("BBB")


def test_after_an_unresolved_claim_the_same_peer_buys_no_audit_for_ten_minutes() -> None:
    sound = Side()
    assert statuses(sound.hear(lie(sound.cuts()))) == ["claimed", "unresolved"]
    over_us = CONFIG.audit_per_link_us
    assert sound.hear(lie(sound.cuts(1)), now_us=over_us - 1) == []
    assert sound.hear(lie(sound.cuts()[:4]), now_us=over_us) == [], "this cut was audited for it"
    assert statuses(sound.hear(lie(sound.cuts(2)), now_us=over_us)) == ["claimed", "unresolved"]


def test_many_liars_share_one_budget_of_audits() -> None:
    sound = Side()
    lies = lie(sound.cuts())
    assert statuses(sound.hear(lies)) == ["claimed", "unresolved"]
    rest_us = REPLAY_PAUSE_FACTOR * sound.part._cost_us
    assert sound.hear(lies, BOB, rest_us - 1) == []
    assert statuses(sound.hear(lies, BOB, rest_us)) == ["claimed", "unresolved"]
