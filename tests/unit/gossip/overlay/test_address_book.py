"""The address book: dial candidates, backoff, eviction, size limits and bootstrap addresses."""

from hypothesis import given
from hypothesis import strategies as st

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Address, FailureCause
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.gossip.overlay.dialling import dial_problems
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom

OWN, A, B, C = (PeerId(bytes([n]) * 32) for n in range(4))
CONFIG = GossipConfig(address_book_limit=5, forget_after_failures=3)
HOUR_US = 3_600_000_000


def new_book(*bootstrap: Address) -> AddressBook:
    book = AddressBook(OWN, CONFIG, SeededRandom(1))
    for address in bootstrap:
        book.add_bootstrap(address)
    return book


def addresses(book: AddressBook, now_us: int = HOUR_US) -> list[Address]:
    return [known.address for known in book.candidates(set(), set(), now_us)]


def test_learn_adds_other_peers_but_not_own_id() -> None:
    book = new_book()
    book.learn(A, b"a")
    book.learn(OWN, b"me")
    assert addresses(book) == [b"a"] and book.address_of(A) == b"a" and len(book) == 1


def test_gossiped_address_does_not_replace_verified_address() -> None:
    book = new_book()
    book.record_success(A, b"a")
    book.learn(A, b"elsewhere")
    book.learn(B, b"a")
    assert book.address_of(A) == b"a" and book.address_of(B) is None and len(book) == 1


def test_gossiped_address_replaces_address_that_failed() -> None:
    book = new_book(b"named")
    book.record_success(A, b"a")
    book.record_success(B, b"named")
    book.learn(A, b"a2")
    book.learn(B, b"b2")
    assert (book.address_of(A), book.address_of(B)) == (b"a", b"named")
    book.record_failure(b"a", 0)
    book.record_failure(b"named", 0)
    book.learn(A, b"a2")
    book.learn(B, b"b2")
    assert (book.address_of(A), book.address_of(B)) == (b"a2", b"b2")
    assert addresses(book) == [b"named", b"a2", b"b2"], "a bootstrap address is never evicted"


def test_peer_can_advertise_only_its_own_address() -> None:
    book = new_book(b"named")
    book.record_success(A, b"a")
    book.record_success(B, b"named")
    book.record_failure(b"a", 0)
    book.record_advertised(A, b"a")
    assert (A, b"a") in book.sample(9, leave_out=C), "a claim shows that the peer is alive"
    book.record_advertised(A, b"a2")
    assert book.address_of(A) == b"a2" and addresses(book) == [b"named", b"a2"]
    book.record_advertised(B, b"a2")
    assert (book.address_of(A), book.address_of(B)) == (b"a2", b"named")
    book.record_advertised(B, b"b2")
    assert book.address_of(B) == b"b2" and addresses(book) == [b"named", b"a2", b"b2"]


def test_successful_dial_reassigns_address_to_authenticated_peer() -> None:
    book = new_book()
    book.learn(A, b"a")
    book.record_success(B, b"a")
    assert book.address_of(B) == b"a" and book.address_of(A) is None
    book.record_success(B, b"b")  # B has moved
    assert book.address_of(B) == b"b" and addresses(book) == [b"b"]


def test_unreachable_peer_is_redialled_with_backoff_then_evicted() -> None:
    book = AddressBook(OWN, GossipConfig(), SeededRandom(1))
    book.learn(A, b"a")
    others = [PeerId(bytes([number]) * 32) for number in range(100, 108)]
    for number, other in enumerate(others):  # the last few addresses are never evicted
        book.learn(other, b"other %d" % number)
    now_us, pauses = 0, []
    while len(book) > len(others):
        book.record_failure(b"a", now_us)
        due_us = book.next_due_us(set(others), set())
        if due_us is not None:
            pauses.append(due_us - now_us)
            now_us = due_us
    assert len(pauses) == GossipConfig().forget_after_failures - 1
    assert 375_000 <= pauses[0] <= 625_000  # 0.5 s with 25 % jitter
    assert all(22_500_000 <= pause <= 37_500_000 for pause in pauses[8:])
    assert book.address_of(A) is None
    assert 300_000_000 < now_us < 900_000_000  # about ten minutes


def test_last_remaining_addresses_are_never_evicted() -> None:
    """Two peers that have only each other's address must reconnect after any partition."""
    book = new_book()
    book.learn(A, b"a")
    for _ in range(100):
        book.record_failure(b"a", 0)
    assert book.address_of(A) == b"a"
    assert book.next_due_us(set(), set()) is not None


def test_stable_link_resets_failure_count() -> None:
    book = new_book()
    book.learn(A, b"a")
    for _ in range(10):
        book.record_failure(b"a", 0)
        book.record_success(A, b"a")
        book.reset_backoff(A)
    assert len(book) == 1


def test_peer_that_drops_every_link_is_redialled_with_backoff() -> None:
    book = AddressBook(OWN, GossipConfig(), SeededRandom(1))
    book.add_bootstrap(b"full")
    now_us, dials = 0, 0
    while now_us < 600_000_000:
        book.record_success(A, b"full")
        assert (A, b"full") in book.sample(9, leave_out=C), "the address is still shared"
        book.record_failure(b"full", now_us)
        dials += 1
        now_us = book.next_due_us(set(), set()) or 0
    assert dials < 40


def test_bootstrap_address_is_never_evicted() -> None:
    book = new_book(b"seed")
    for _ in range(100):
        book.record_failure(b"seed", 0)
    assert addresses(book) == [b"seed"]
    book.record_success(A, b"seed")
    book.record_goodbye(A, 0)
    assert addresses(book) == [b"seed"]


def test_only_a_bootstrap_address_is_redialled_soon_after_goodbye() -> None:
    book = new_book(b"seed")
    for peer_id, address in ((A, b"seed"), (B, b"b")):
        book.record_success(peer_id, address)
        book.record_goodbye(peer_id, 0)
    assert addresses(book, 0) == []
    assert addresses(book, 1_000_000) == [b"seed"]


def test_peer_is_evicted_after_goodbye() -> None:
    book = AddressBook(OWN, GossipConfig(link_target=1), SeededRandom(1))
    book.record_success(A, b"a")
    book.record_success(B, b"b")
    book.record_goodbye(A, 0)
    book.record_goodbye(C, 0)
    assert len(book) == 1 and book.address_of(A) is None
    book.record_goodbye(B, 0)
    assert book.next_due_us(set(), set()) is not None, "the last address is retained"
    assert book.sample(9, leave_out=C) == []


def test_own_address_is_removed_even_if_given_as_bootstrap() -> None:
    book = new_book(b"me", b"seed")
    book.remove_own_address(b"me")
    assert (book.peer_count, addresses(book)) == (1, [b"seed"])


def test_dial_candidates_are_only_the_peers_that_may_be_dialled_now() -> None:
    book = new_book(b"seed")
    for peer_id, address in ((A, b"a"), (B, b"b"), (C, b"c")):
        book.learn(peer_id, address)
    book.bans.ban(C, 0)
    assert [candidate.address for candidate in book.candidates({A}, {b"b"}, 10)] == [b"seed"]
    assert book.bans.is_banned(C, CONFIG.ban_us - 1) and not book.bans.is_banned(C, CONFIG.ban_us)
    book.record_failure(b"b", 10)
    assert b"b" not in addresses(book, 10)
    assert addresses(book, CONFIG.ban_us) == [b"seed", b"a", b"b", b"c"]


@given(st.lists(st.tuples(st.integers(1, 40), st.integers(0, 40), st.integers(0, 3)), max_size=80))
def test_book_stays_bounded_and_consistent_under_random_operations(
    operations: list[tuple[int, int, int]],
) -> None:
    book = new_book(b"seed")
    reached = 0
    for number, port, operation in operations:
        peer_id, address = PeerId(bytes([number]) * 32), b"%d" % port
        if operation == 0:
            book.learn(peer_id, address)
        elif operation == 1:
            book.record_success(peer_id, address)
            reached += 1
        elif operation == 2:
            book.record_failure(address, 0)
        else:
            book.bans.ban(peer_id, 0)
    assert len(book) <= CONFIG.address_book_limit + reached
    assert len(book.bans.until_us) <= CONFIG.address_book_limit
    for known in book.candidates(set(), set(), HOUR_US):
        if known.peer_id is not None:
            assert book.address_of(known.peer_id) == known.address
    assert b"seed" in addresses(book)


def test_sample_excludes_failing_peers_and_recipient() -> None:
    book = new_book(b"seed")
    book.learn(A, b"a")
    book.learn(B, b"b")
    book.record_failure(b"b", 0)
    book.learn(C, b"c")
    assert sorted(book.sample(9, leave_out=C)) == [(A, b"a")]
    assert len(book.sample(1, leave_out=OWN)) == 1


def test_peer_needed_for_finality_is_redialled_quickly_and_never_evicted() -> None:
    config = GossipConfig(link_target=1, forget_after_failures=3)
    book = AddressBook(OWN, config, SeededRandom(1))
    for peer_id in (A, B):
        book.record_success(peer_id, peer_id[:1])
    now_us = 0
    for _ in range(100):
        book.record_failure(B[:1], now_us, needed=[B])
        now_us += 1_000_000
        assert B[:1] in addresses(book, now_us)


def test_quick_redials_do_not_lengthen_the_backoff() -> None:
    book = new_book()
    book.record_success(A, b"a")
    for _ in range(20):
        book.record_failure(b"a", 0, needed=[A])
    book.record_success(A, b"a")
    book.record_failure(b"a", 0)
    assert addresses(book, 1_000_000) == [b"a"]


def test_sample_prefers_verified_addresses_only_if_it_cannot_hold_all() -> None:
    book = new_book()
    book.learn(A, b"a")
    book.learn(B, b"b")
    book.record_success(C, b"c")
    assert book.sample(3, leave_out=OWN) == [(A, b"a"), (B, b"b"), (C, b"c")]
    samples = {frozenset(dict(book.sample(2, leave_out=OWN))) for _ in range(20)}
    assert samples == {frozenset([A, C]), frozenset([B, C])}


def test_problems_are_selected_by_the_cause_of_the_latest_failure() -> None:
    book = new_book(b"x:1", b"x:2", b"x:3")
    book.record_failure(b"x:1", 0, "x:1 is full", cause=FailureCause.NO_ROOM)
    assert dial_problems(book, (), 2, cause=FailureCause.NO_ROOM) == ["x:1 is full"]
    assert dial_problems(book, (), 2, cause=FailureCause.OTHER_NETWORK) == []
    book.record_failure(b"x:1", 0, "nobody answers at x:1")
    assert dial_problems(book, (), 2, cause=FailureCause.NO_ROOM) == []


def test_address_that_is_named_again_gets_one_dial_and_keeps_its_backoff() -> None:
    book = new_book(b"named")
    for _ in range(10):
        book.record_failure(b"named", 0)
    book.add_bootstrap(b"named")
    assert addresses(book, 0) == [b"named"]
    book.record_failure(b"named", 0)
    assert addresses(book, 10_000_000) == []


def test_lost_peer_is_unreachable_unless_it_has_said_goodbye() -> None:
    book = new_book()
    book.record_success(A, b"a")
    book.record_advertised(B, b"b")
    book.learn(C, b"c")  # never met
    book.standings.update([A, B], 0)
    book.standings.update([], 1)
    assert book.unreachable() == []
    book.record_goodbye(B, 1)
    for address in b"a", b"b", b"c":
        book.record_failure(address, 2)
    assert book.unreachable() == [A]

    book.record_advertised(B, b"b")
    book.record_failure(b"b", 3)
    assert book.unreachable() == [A, B]
    book.standings.update([PeerId(bytes([9, n]) * 16) for n in range(CONFIG.link_target)], 4)
    assert book.unreachable() == [], "a peer with enough links does not redial them all"


def test_peer_of_an_earlier_run_is_not_unreachable() -> None:
    """It may have said goodbye then, which is not stored."""
    book = new_book()
    book.restore(A, b"a")
    book.standings.update([A], 0)
    book.standings.update([], 1)
    book.record_failure(b"a", 2)
    assert book.unreachable() == []


def test_peer_of_another_release_is_kept_and_redialled_soon_unless_only_gossiped() -> None:
    book = new_book(b"named")
    book.record_success(A, b"worked")
    book.learn(B, b"gossiped")
    for _ in range(20):
        for address in b"named", b"worked", b"gossiped":
            book.record_failure(address, HOUR_US, cause=FailureCause.OTHER_RELEASE)
    assert addresses(book, HOUR_US + 1_000_000) == []
    assert addresses(book, HOUR_US + 2_500_000) == [b"named", b"worked"]
    book.record_failure(b"worked", HOUR_US)  # it has stopped for its upgrade
    assert b"worked" in addresses(book, HOUR_US + 2_500_000)
