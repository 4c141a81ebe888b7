"""Divergence detection: if two replicas have equal entries but different books, each replica
rechecks itself by replaying its history.
"""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, sell

from gossipbook.finality.messages import encode_message
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.events import Divergence
from gossipbook.gossip.framework.interface import Emit
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.identity import PeerId
from gossipbook.log.clock import Instant
from gossipbook.log.entry import Entry
from gossipbook.randomness import SeededRandom
from gossipbook.replica.divergence.book_recheck import BookRecheck
from gossipbook.replica.divergence.cuts import Cut
from gossipbook.sim.corruption import corrupt
from gossipbook.storage.restoring import new_replica

CONFIG = GossipConfig(audit_slice_commands=7)
ALICE, BOB = PeerId(b"a" * 32), PeerId(b"b" * 32)
SECOND_US = 1_000_000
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
        self.replica = new_replica(GENESIS)
        self.outbox = Outbox(encode_message)
        self.detector = Divergences(Mock(replica=self.replica, config=CONFIG, outbox=self.outbox))
        self.links = {peer: SimpleNamespace(peer_id=peer, states={}) for peer in (ALICE, BOB)}
        self.elapsed_s = 0
        self.trader = TestAuthor(3)
        self.apply(entries)

    def apply(self, entries: list[Entry]) -> None:
        local_ms = NOW_MS + 1_000 * self.elapsed_s
        self.replica.add(map(fresh, entries), local_ms=local_ms)
        self.replica.apply_pending(now_us=0, local_ms=local_ms, at_once=True)

    def cuts(self) -> list[Cut]:
        return self.replica.cuts.recent(local_ms=NOW_MS + 1_000 * self.elapsed_s, count=1)

    def idle(self, seconds: int = 1) -> list[Cut]:
        """Let time pass, and return the newest cut."""
        for _ in range(seconds):
            self.elapsed_s += 1
            cuts = self.cuts()
        return cuts

    def trade(self) -> list[Cut]:
        """Let a second with one order pass, and return the newest cut, which covers that order."""
        second = SECONDS + self.elapsed_s + 1
        self.apply([self.trader.write(sell(900, 1), hlc=at(1_000 * second))])
        return self.idle()

    def corrupt(self, market: str = "AAA", target: str = "book") -> None:
        """Corrupt a market, and wait until the newest cut shows it."""
        assert corrupt(self.replica.market(market).engine, target, SeededRandom(19))
        self.idle(2)  # each second rehashes 16 of the 20 price levels

    def receive(self, theirs: list[Cut], peer_id: PeerId = ALICE) -> list[Divergence]:
        """Compare a peer's cuts (Merkle roots of log prefixes and of their books) with ours. Run
        any rechecks that are due, and return the ``Divergence`` events.
        """
        self.outbox.advance(Instant(self.elapsed_s * SECOND_US, 0), is_input=True)
        self.detector.compare(self.links[peer_id], theirs)
        while self.outbox.due_us("audit") is not None:
            self.outbox.reset("audit", None)
            self.detector.recheck()
        emitted = [output.event for output in self.outbox.take() if isinstance(output, Emit)]
        return [event for event in emitted if isinstance(event, Divergence)]

    def dispute(self, seconds: int) -> dict[int, list[str]]:
        """Trade, and receive a different root each second. Return the statuses by second."""
        found = {at: statuses(self.receive(falsified(self.trade()))) for at in range(seconds)}
        return {at: emitted for at, emitted in found.items() if emitted}


def falsified(cuts: list[Cut]) -> list[Cut]:
    return [cut._replace(book_root=b"lie".ljust(32)) for cut in cuts]


def statuses(events: list[Divergence]) -> list[str]:
    return [event.status for event in events]


def test_no_divergence_is_reported_if_books_match_or_entries_differ() -> None:
    healthy, other = Harness(), Harness(ENTRIES[:-5])
    assert healthy.cuts() == Harness().cuts()
    assert healthy.detector.compare(healthy.links[ALICE], Harness().cuts()) == (True, False)
    assert healthy.detector.compare(healthy.links[ALICE], other.cuts()) == (False, False)


def test_peer_answers_only_when_a_dispute_begins_or_ends() -> None:
    healthy = Harness()
    true, false = healthy.cuts(), falsified(healthy.cuts())
    reports = true, false, false, true, true, false
    answers = [
        healthy.detector.compare(healthy.links[ALICE], cuts).needs_answer for cuts in reports
    ]
    assert answers == [False, True, False, True, False, True]


@pytest.mark.parametrize(("market", "target"), [("BBB", "trades"), ("AAA", "book")])
def test_recheck_repairs_only_the_corrupt_replica(market: str, target: str) -> None:
    healthy, corrupted = Harness(), Harness()
    healthy.idle(2)
    corrupted.corrupt(market, target)
    books = [{*side.replica.queries.book(market).orders} for side in (corrupted, healthy)]
    wrong = [int(order.price) for order in books[0] - books[1]]
    assert statuses(healthy.receive(corrupted.cuts())) == ["claimed"]
    claimed, healed = corrupted.receive(healthy.cuts())
    assert claimed.peer_id == ALICE and claimed.ours != claimed.theirs
    assert (healed.status, healed.cut, healed.market) == ("healed", claimed.cut, market)
    assert [healed.price_ticks] == (wrong if target == "book" else [None])
    assert healed.side == ("buy" if target == "book" else None)
    assert corrupted.replica.book_root() == healthy.replica.book_root()
    assert corrupted.replica.queries.trades("BBB") == healthy.replica.queries.trades("BBB")


def test_one_report_repairs_every_corrupt_market() -> None:
    corrupted = Harness()
    corrupted.corrupt("AAA", "book")
    corrupted.corrupt("BBB", "trades")
    _, *healed = corrupted.receive(Harness().idle(4))
    assert [event.market for event in healed] == ["AAA", "BBB"]
    assert corrupted.replica.book_root() == Harness().replica.book_root()


def test_corruption_during_a_dispute_is_repaired_at_the_next_report() -> None:
    peer = Harness()
    peer.dispute(60)
    peer.corrupt()
    assert statuses(peer.receive(falsified(peer.cuts()))) == ["healed"]


def test_report_about_an_old_cut_repairs_a_later_corruption() -> None:
    """Otherwise a liar could spend the budget on cuts that are known to be intact."""
    peer = Harness()
    old = peer.cuts()
    peer.corrupt()
    claimed, healed = peer.receive(falsified(old))
    assert (healed.status, healed.cut) == ("healed", claimed.cut + 2)


def test_unchanged_books_are_rechecked_once() -> None:
    healthy = Harness()
    for peer_id in (ALICE, BOB) * 5:
        healthy.receive(falsified(healthy.idle()), peer_id)
    assert healthy.outbox.statistics.audits == 1


# ---------------------------------------------------------------- alerts


def test_lasting_dispute_alerts_after_the_grace_period_and_every_ten_minutes() -> None:
    healthy = Harness()
    assert healthy.dispute(30) == {0: ["claimed"], 21: ["unresolved"]}
    healthy.elapsed_s += 580
    assert healthy.dispute(20) == {621 - 610: ["unresolved"]}


def test_dispute_over_confirmed_books_alerts_without_another_recheck() -> None:
    healthy = Harness()
    healthy.receive(falsified(healthy.idle()), ALICE)
    assert healthy.receive(falsified(healthy.idle()), BOB) == []
    (event,) = healthy.receive(falsified(healthy.idle(21)), BOB)
    assert (event.status, event.peer_id) == ("unresolved", BOB)


def test_disputes_that_end_within_the_grace_period_never_alert() -> None:
    healthy = Harness()
    for _ in range(3):
        assert healthy.dispute(20) == {0: ["claimed"]}
        assert healthy.receive(healthy.cuts()) == []


def test_own_repair_restarts_the_grace_period() -> None:
    peer = Harness()
    peer.dispute(18)
    peer.corrupt()
    assert statuses(peer.receive(falsified(peer.cuts()), BOB)) == ["claimed", "healed"]
    peer.trade()
    assert peer.dispute(25) == {0: ["claimed"], 21: ["unresolved"]}


def test_peer_is_not_blamed_before_our_books_are_confirmed() -> None:
    healthy = Harness()
    healthy.receive(falsified(healthy.trade()), BOB)
    healthy.detector._budget.take(10**9, healthy.outbox.now_us)
    assert healthy.dispute(30) == {}


def test_link_does_not_show_different_books_once_the_cuts_are_withdrawn() -> None:
    healthy = Harness()
    healthy.receive(falsified(healthy.cuts()))
    assert healthy.detector.are_equal(healthy.links[ALICE]) is False
    healthy.receive([])
    assert healthy.detector.are_equal(healthy.links[ALICE]) is None


# ---------------------------------------------------------------- the CPU budget


@pytest.fixture
def slow_rechecks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a recheck of the two markets count as two seconds."""
    monkeypatch.setattr(BookRecheck, "cost_us", SECOND_US)


@pytest.mark.usefixtures("slow_rechecks")
@pytest.mark.parametrize("agrees_in_turn", [False, True])
def test_liars_share_a_twentieth_of_a_core(agrees_in_turn: bool) -> None:
    healthy = Harness()
    for second in range(80):
        healthy.links[BOB] = SimpleNamespace(peer_id=PeerId(second.to_bytes(32)), states={})
        lie = falsified(healthy.trade())
        healthy.receive(lie, ALICE)
        healthy.receive(lie, BOB)  # a new key each time
        if agrees_in_turn:
            healthy.receive(healthy.cuts())
    assert healthy.outbox.statistics.audits == (30 + 80 // 20) // 2


@pytest.mark.usefixtures("slow_rechecks")
def test_exhausted_budget_delays_a_repair_by_at_most_twenty_recheck_costs() -> None:
    peer = Harness()
    peer.dispute(42)
    assert peer.outbox.statistics.audits == 17, "the last recheck has just run"
    peer.corrupt()
    assert ["healed"] in peer.dispute(38).values()


@pytest.mark.usefixtures("slow_rechecks")
def test_grace_period_grows_with_the_cost_of_a_recheck() -> None:
    assert Harness().dispute(80) == {0: ["claimed"], 20 + 25 * 2: ["unresolved"]}


@pytest.mark.usefixtures("slow_rechecks")
def test_repairs_do_not_use_up_the_budget() -> None:
    peer = Harness()
    for _ in range(30):
        peer.corrupt()
        assert statuses(peer.receive(falsified(peer.cuts()))) == ["claimed", "healed"]


def test_recheck_cost_counts_commands_and_resting_orders() -> None:
    healthy = Harness()
    (cut,) = healthy.cuts()
    recheck, _ = healthy.replica.cuts.rechecks(cut.number)
    assert recheck.step(1_000)
    assert recheck.cost_us == 100 + 4 * SECONDS + 15 * SECONDS
