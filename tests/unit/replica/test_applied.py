"""The applied frontier describes the books, whatever is held back or deferred."""

from itertools import takewhile

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, sell
from support.repetition import example_counts

from gossipbook.replica.market import NEVER, ReplicaSettings
from gossipbook.storage.restoring import new_replica

LATER_MS = START_MS + 60_000


def downloading(genesis=GENESIS):
    """Return a replica that defers each replay of more than two steps."""
    replica = new_replica(genesis, ReplicaSettings(free_undo=2))
    replica.deferrals.await_download(NEVER)
    return replica


def add(replica, *entries, at_once=False):
    replica.add(map(fresh, entries), local_ms=LATER_MS)
    replica.apply_pending(now_us=0, local_ms=LATER_MS, at_once=at_once)
    return replica


def triple(replica):
    return replica.book_root(), replica.applied_frontier_root(), replica.applied_entry_count()


def triple_after(entries):
    replica = add(new_replica(GENESIS), *entries, at_once=True)
    return replica.book_root(), replica.frontier.root(), len(entries)


def busy_entry():
    return TestAuthor(1).write(*[buy(5)] * 5, hlc=at(100))


def test_deferred_entry_and_its_successors_do_not_count():
    first, late = busy_entry(), TestAuthor(2)
    early = late.write(sell(9, market=1), hlc=at(40))
    replica = add(downloading(), first, early)
    add(replica, late.write(sell(4), hlc=at(50)), late.write(sell(4), hlc=at(200)))
    assert triple(replica) == triple_after([first, early])
    assert triple(add(replica, at_once=True)) == triple_after([first, *late.entries])


def test_entry_that_is_dated_ahead_counts_once_it_is_due():
    author = TestAuthor(1)
    due, ahead = author.write(buy(5), hlc=at(1)), author.write(buy(6), hlc=at(3_600_000))
    assert triple(add(new_replica(GENESIS), due, ahead)) == triple_after([due])


def test_entry_that_waits_for_its_seal_counts_once_it_is_matched():
    genesis = GENESIS.changed(witnesses=[TestAuthor(1).author])
    replica = new_replica(genesis)
    empty = triple(replica)
    replica.add([TestAuthor(1, genesis).write(buy(5), hlc=at(1))], local_ms=LATER_MS)
    assert triple(replica) == empty
    assert triple(add(replica))[1:] == (replica.frontier.root(), 1)


def test_entry_that_only_one_market_has_applied_gives_the_root_of_no_frontier():
    first, split = busy_entry(), TestAuthor(2).write(sell(4), sell(9, market=1), hlc=at(50))
    _, frontier_root, count = triple(add(add(downloading(), first), split))
    assert count == 1
    assert frontier_root not in (triple_after([first])[1], triple_after([first, split])[1])


def test_void_entry_counts_until_the_books_lose_it():
    first, void = busy_entry(), TestAuthor(2).write(sell(9), hlc=at(50))
    replica = add(downloading(), first, void)
    root, _, _ = triple(replica)
    during = triple(add(replica, TestAuthor(2).write(sell(8), hlc=at(50))))
    after = triple(add(replica, at_once=True))
    assert (during[0], during[2], after[2]) == (root, 2, 1)
    assert during[1] != after[1] == replica.frontier.root()


ORDERS = st.builds(
    lambda side, market: side(5, market=market), st.sampled_from([buy, sell]), st.integers(0, 1)
)


@pytest.mark.long
@example_counts(in_ci=25, in_soaks=100)
@given(st.lists(st.tuples(st.integers(1, 3), st.integers(0, 3_000), ORDERS), min_size=8))
def test_triple_is_that_of_a_peer_with_only_the_applied_entries(writes):
    replica, authors = downloading(), {number: TestAuthor(number) for number in (1, 2, 3)}
    for number, time_ms, order in writes:
        add(replica, authors[number].write(order, hlc=at(time_ms)))
        ids = {entry.id for symbol in ("AAA", "BBB") for entry in replica.market(symbol).order}
        logs = [author.entries for author in authors.values()]
        prefixes = [e for log in logs for e in takewhile(lambda e, ids=ids: e.id in ids, log)]
        if len(prefixes) == len(ids):
            assert triple(replica) == triple_after(prefixes)
        else:
            assert replica.applied_entry_count() == len(prefixes)
            assert replica.applied_frontier_root() != triple_after(prefixes)[1]
