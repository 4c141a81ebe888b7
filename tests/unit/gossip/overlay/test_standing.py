"""The ranking of peers, and what the address book keeps and shares by it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.gossip.overlay.standing import UNRANKED, Standings
from gossipbook.randomness import SeededRandom

SECOND_US, HOUR_S, DAY_S = 1_000_000, 3_600, 86_400
NEIGHBOURS = [b"neighbour %d" % number for number in range(8)]


class Life:
    """An address book over time. Each peer's address equals its id."""

    def __init__(self, linked=NEIGHBOURS, **settings):
        self.config = GossipConfig(forget_after_failures=8, **settings)
        self.book = AddressBook(b"own", self.config, SeededRandom(1))
        self.linked, self.now_us = linked, 0
        for peer in linked:
            self.book.record_success(peer, peer)

    def wait(self, seconds, *guests):
        self.book.standings.update([*self.linked, *guests], self.now_us)
        self.now_us += seconds * SECOND_US
        self.book.standings.update(self.linked, self.now_us)

    def meet_and_lose(self, peer, stay_s):
        self.book.record_success(peer, peer)
        self.wait(stay_s, peer)
        for _ in range(self.config.forget_after_failures):
            self.book.record_failure(peer, self.now_us)

    def fate(self, peer):
        """Fail one more dial, and return what follows."""
        self.book.record_failure(peer, self.now_us)
        if self.book.address_of(peer) is None:
            return "evicted"
        soon = self.book.candidates(set(), set(), self.now_us + 38 * SECOND_US)
        soon += self.book.regulars()  # they are probed
        return "awaited" if peer in [known.peer_id for known in soon] else "dormant"


@given(st.lists(st.tuples(st.sets(st.integers(0, 3)), st.integers(1, 30)), max_size=12))
def test_rank_equals_a_recount_by_the_second(spells):
    standings, seconds = Standings(limit=4), []
    for linked, length_s in spells:
        standings.update(linked, len(seconds) * SECOND_US)
        seconds += [linked] * length_s
    standings.update([], len(seconds) * SECOND_US)
    for peer in range(4):
        present = [second for second, linked in enumerate(seconds, start=1) if peer in linked]
        away_s = len(seconds) - max(present, default=0)
        assert standings.rank(peer) == (len(present) >= 10, 10**6 * len(present) // (away_s + 60))


def test_visitors_fill_no_memory_and_displace_no_lasting_peer():
    life = Life(linked=[], address_book_limit=10)
    life.wait(20, b"regular")
    for number in range(100):
        life.wait(9, number)
    standings = life.book.standings
    assert len(standings) <= 10 and standings.rank(0) == UNRANKED
    assert standings.best_absent()[:2] == [b"regular", 99]


def test_successor_overtakes_a_peer_that_left_after_a_year():
    life = Life()
    life.wait(365 * DAY_S, b"founder")
    life.wait(HOUR_S, b"successor")
    assert life.book.standings.best_absent() == [b"successor", b"founder"]


def test_peer_beyond_a_partition_is_awaited_despite_enough_links_and_many_visitors():
    life, visitors = Life(), [b"visitor %d" % number for number in range(50)]
    life.meet_and_lose(b"regular", 60)
    life.wait(10 * HOUR_S)
    for visitor in visitors:
        life.meet_and_lose(visitor, 3)
    assert life.fate(b"regular") == "awaited"
    assert [*map(life.fate, visitors)] == ["evicted"] * 19 + ["dormant"] * 31
    assert life.book.peer_count == len(NEIGHBOURS)


def test_only_sixteen_departed_peers_are_awaited_and_none_after_a_week():
    life, departed = Life(), [b"departed %d" % number for number in range(20)]
    for peer in departed:
        life.meet_and_lose(peer, HOUR_S)
    assert [*map(life.fate, departed)] == ["dormant"] * 4 + ["awaited"] * 16
    life.wait(7 * DAY_S + 1)
    assert {*map(life.fate, departed)} == {"dormant"}


def test_brief_visitor_is_awaited_for_an_hour_while_links_are_few_and_for_ever_without_any():
    life = Life(linked=NEIGHBOURS[:2])
    life.meet_and_lose(b"visitor", 1)
    life.wait(HOUR_S)
    assert life.fate(b"visitor") == "awaited"
    life.wait(1)
    assert life.fate(b"visitor") == "dormant"
    life.linked = []
    life.wait(30 * DAY_S)
    assert life.fate(b"visitor") == "awaited"


@pytest.mark.parametrize("link_count", [0, 6, 7, 8])
def test_former_regular_that_left_last_is_awaited_beside_the_best(link_count):
    life, stored = Life(linked=NEIGHBOURS[:link_count]), [b"stored %d" % n for n in range(8)]
    for peer in stored:
        life.book.restore(peer, peer)
    life.book.standings.presume(stored)
    life.meet_and_lose(b"earlier", 60)
    life.meet_and_lose(b"latest", 40)
    life.meet_and_lose(b"visitor", 1)
    life.wait(30 * DAY_S)
    awaited = [known.peer_id for known in life.book.regulars()]
    assert awaited == stored[: 8 - link_count] + [b"latest"] * (link_count < 8)


def test_gossip_wakes_a_dormant_address():
    life = Life()
    life.meet_and_lose(b"visitor", 1)
    dormant_until_us = life.book.next_due_us({*NEIGHBOURS}, set())
    life.book.record_sample([b"visitor"])
    due_us = life.book.next_due_us({*NEIGHBOURS}, set())
    assert due_us == dormant_until_us - 600 * SECOND_US
    assert due_us <= life.now_us + 38 * SECOND_US  # the longest backoff, with its jitter


def test_flood_of_gossip_displaces_only_itself_and_a_lasting_peer_still_gets_in():
    life = Life(address_book_limit=32)
    book = life.book
    book.learn(b"hearsay", b"hearsay")
    book.learn(b"witness", b"witness")
    book.record_failure(b"witness", 0)
    life.meet_and_lose(b"regular", 60)
    for number in range(400):
        book.learn(b"lie %d" % number, b"lie %d" % number)
        if number % 40 == 0:
            book.make_room(kept=[b"witness"])
    book.record_advertised(b"new", b"new")
    assert len(book) == 32 and book.address_of(b"new") is None
    life.wait(10, b"new")
    book.make_room(kept=[b"witness"])
    book.record_advertised(b"new", b"new")
    assert all(map(book.address_of, [*NEIGHBOURS, b"hearsay", b"witness", b"regular", b"new"]))


def test_lasting_peer_takes_over_the_address_of_a_visitor_but_not_of_a_regular():
    life = Life()
    life.meet_and_lose(b"regular", 10)
    life.meet_and_lose(b"visitor", 1)
    life.book.record_advertised(b"new", b"visitor")
    life.wait(HOUR_S, b"new")
    life.book.record_advertised(b"new", b"regular")
    assert life.book.address_of(b"new") is None
    life.book.record_advertised(b"new", b"visitor")
    assert life.book.address_of(b"new") == b"visitor"


def test_sample_begins_with_the_longest_links():
    life = Life(linked=[])
    for number in range(100):
        life.book.record_success(b"%d" % number, b"%d" % number)
    for neighbour in NEIGHBOURS:
        life.book.record_advertised(neighbour, neighbour)
        life.linked.insert(0, neighbour)
        life.wait(5)
    sample = [peer for peer, _ in life.book.sample(16, leave_out=NEIGHBOURS[0])]
    assert sample[:4] == NEIGHBOURS[1:5] and len({*sample}) == 16


def test_lasting_liar_takes_no_address_before_it_has_failed():
    life = Life(linked=[b"liar", b"liar without address"])
    life.book.remove_own_address(b"liar without address")
    life.book.record_failure(b"liar", life.now_us)
    life.book.record_success(b"honest", b"honest")
    life.book.learn(b"untried", b"untried")
    life.wait(20)
    for liar in life.linked:
        for victim in b"honest", b"untried":
            life.book.record_advertised(liar, victim)
            assert life.book.address_of(victim) == victim


def test_lasting_peer_moves_to_a_past_visitors_address():
    life = Life(linked=[b"mover"])
    life.meet_and_lose(b"visitor", stay_s=2)
    life.wait(20)
    life.book.record_advertised(b"mover", b"visitor")
    assert life.book.addresses_by_peer == {b"mover": b"visitor"}


def test_address_that_became_dormant_during_a_link_is_due_soon_after_the_link():
    life = Life(linked=[b"peer"])
    life.wait(20)
    fates = [life.fate(b"peer") for _ in range(life.config.forget_after_failures)]
    assert fates[-1] == "dormant"
    life.linked = []
    life.wait(0)
    assert [known.peer_id for known in life.book.regulars()] == [b"peer"]


def test_regular_is_still_awaited_at_its_address_after_stale_gossip():
    life = Life()
    life.meet_and_lose(b"regular", HOUR_S)
    life.book.learn(b"regular", b"its earlier address")
    life.book.learn(b"past visitor", b"regular")
    awaited = [(known.peer_id, known.address) for known in life.book.regulars()]
    assert awaited == [(b"regular", b"regular")]


def test_displaced_address_does_not_change_the_count_of_peers():
    life = Life()
    life.meet_and_lose(b"regular", HOUR_S)
    life.book.learn(b"regular", b"elsewhere")
    assert life.book.peer_count == len(NEIGHBOURS) + 1


def test_displaced_address_does_not_make_a_small_network_large():
    life = Life(linked=NEIGHBOURS[:7])
    life.meet_and_lose(b"regular", HOUR_S)
    life.book.learn(b"regular", b"elsewhere")
    life.book.record_goodbye(NEIGHBOURS[0], life.now_us)
    assert [known.address for known in life.book if known.has_lapsed] == [b"regular"]


def test_displaced_addresses_do_not_keep_a_book_full():
    life = Life(linked=[], address_book_limit=16)
    for peer in NEIGHBOURS:
        life.meet_and_lose(peer, HOUR_S)
        life.book.learn(peer, b"not " + peer)
    assert len(life.book) == 16
    life.book.make_room(kept=())
    assert len(life.book) == 15


def test_one_former_regular_is_awaited_for_each_lacking_link_despite_visitors():
    life = Life(linked=NEIGHBOURS[:2], address_book_limit=64)
    departed = [b"departed %d" % number for number in range(10)]
    for hours, peer in enumerate(departed, start=1):
        life.meet_and_lose(peer, hours * HOUR_S)
    life.wait(365 * DAY_S)
    for number in range(100):
        life.meet_and_lose(b"visitor %d" % number, 5)
    assert [*map(life.fate, departed)] == ["dormant"] * 4 + ["awaited"] * 6
    life.linked = []
    life.wait(365 * DAY_S)
    assert len(life.book.regulars()) == 8


def test_linked_peer_is_shared_although_a_late_dial_has_failed():
    life = Life(linked=[b"peer"])
    life.wait(1)
    life.book.record_failure(b"peer", life.now_us)
    assert life.book.sample(8, leave_out=b"other") == [(b"peer", b"peer")]


def test_dormant_address_is_due_once_its_peer_is_needed():
    life = Life()
    life.meet_and_lose(b"witness", 1)
    question = {*NEIGHBOURS}, set(), life.now_us + 38 * SECOND_US
    assert not life.book.candidates(*question)
    assert life.book.candidates(*question, needed=[b"witness"])
