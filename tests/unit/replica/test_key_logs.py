"""The logs of one key: their index, their common budget, and their overlaps."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import GENESIS, START_MS, TestAuthor, at

from gossipbook.errors import InvalidEntry
from gossipbook.log.clock import hlc_at
from gossipbook.replica.key_logs import MAX_HELD_BYTES, MAX_HOLDING_LOGS
from gossipbook.storage.restoring import new_replica

NOW_MS = START_MS + 1_000_000
FUTURE = hlc_at(NOW_MS + 10**9)
JUNK = b"x" * 64_000


def add(replica, *entries):
    return replica.add(entries, local_ms=NOW_MS, bounded=True)


def kept_bytes(replica):
    return sum(log.size_from(0) + log.waiting_bytes for log in replica.logs.values())


def test_logs_of_a_key_are_counted_together():
    replica, first, other = new_replica(GENESIS), TestAuthor(1), TestAuthor(2)
    second = first.further(1)
    add(replica, first.write(hlc=at(1)), second.write(hlc=at(5)), other.write(hlc=at(9)))
    add(replica, first.write(hlc=at(2)))
    logs = replica.key_logs
    assert [logs.entry_count(author.author) for author in (first, other, TestAuthor(3))] == [
        3,
        1,
        0,
    ]
    assert [log.author for log in logs.of(first.author)] == [first.author, second.author]
    assert [log.author for log in logs.latest(first.author, 1)] == [second.author]
    assert replica.authors() == [first.author, other.author]


def test_fork_voids_only_its_own_log():
    replica, first = new_replica(GENESIS), TestAuthor(1)
    second = first.further(1)
    add(replica, first.write(hlc=at(1)), second.write(hlc=at(2)), second.write(hlc=at(3)))
    (proof,) = add(replica, second.branch(1).write(hlc=at(4))).proofs
    assert (proof.author, proof.key, proof.seq) == (second.author, first.author, 1)
    assert replica.key_logs.entry_count(first.author) == 2


@pytest.mark.parametrize("payload", [b"", JUNK], ids=["small", "large"])
@pytest.mark.parametrize("reason", ["future-dated", "after a gap", "after a due entry"])
def test_many_logs_of_one_key_share_one_budget(reason, payload):
    replica, liar = new_replica(GENESIS), TestAuthor(1)
    for number in range(30):
        author = liar.further(number)
        first = author.write(hlc=FUTURE if reason == "future-dated" else at(1), payload=b"")
        if reason != "after a gap":
            add(replica, first)
        add(replica, *[author.write(hlc=FUTURE, payload=payload) for _ in range(5)])
    assert kept_bytes(replica) < MAX_HELD_BYTES + 2 * len(JUNK)
    holding = [log for log in replica.logs.values() if log.waiting_count or log.length > 1]
    assert 0 < len(holding) <= MAX_HOLDING_LOGS
    assert reason == "after a due entry" or len(replica.logs) == len(holding)


def test_full_budget_refuses_no_entry_that_can_be_applied():
    replica, liar = new_replica(GENESIS), TestAuthor(1)
    add(replica, *[liar.further(number).write(hlc=FUTURE) for number in range(50)])
    assert not replica.has_room_for(liar.author) and replica.has_room_for(TestAuthor(2).author)
    due = [liar.write(hlc=at(1)), liar.further(99).write(hlc=at(2))]
    assert add(replica, *due).entries == due


def test_gaps_that_a_relay_causes_leave_a_key_room_so_that_catching_up_awaits_it():
    replica, honest = new_replica(GENESIS), TestAuthor(1)
    for author in map(honest.further, range(30)):
        author.write(hlc=at(1))
        add(replica, author.write(hlc=at(2)))
    assert len(replica.logs) == MAX_HOLDING_LOGS
    assert replica.has_room_for(honest.further(99).author)


def test_gaps_that_are_filled_do_not_get_around_the_budget():
    replica, liar = new_replica(GENESIS), TestAuthor(1)
    for author in map(liar.further, range(50)):
        first = author.write(hlc=at(1))
        add(replica, author.write(hlc=FUTURE), first)
    assert len(replica.delivery.held_authors) == MAX_HOLDING_LOGS


def test_held_back_log_gets_no_gap_beyond_the_budget():
    replica, liar = new_replica(GENESIS), TestAuthor(1)
    for author in map(liar.further, range(MAX_HOLDING_LOGS)):
        author.write(hlc=at(1))
        add(replica, author.write(hlc=at(2)))
    first, _, third = [liar.write(hlc=FUTURE) for _ in range(3)]
    add(replica, first, third)
    assert sum(log.waiting_count for log in replica.logs.values()) == MAX_HOLDING_LOGS


@pytest.mark.parametrize("is_held", [False, True], ids=["future-dated", "after a held entry"])
def test_run_that_continues_its_log_does_not_get_around_the_budget(is_held):
    replica, liar = new_replica(GENESIS), TestAuthor(1)
    add(replica, liar.write(hlc=FUTURE if is_held else at(1)))
    add(replica, *[liar.write(hlc=at(2) if is_held else FUTURE, payload=JUNK) for _ in range(70)])
    assert kept_bytes(replica) < MAX_HELD_BYTES + 2 * len(JUNK)


def test_budget_is_free_again_once_the_entries_are_due():
    replica, author = new_replica(GENESIS), TestAuthor(1)
    add(replica, *[author.further(number).write(hlc=FUTURE) for number in range(50)])
    replica.release(NOW_MS + 2 * 10**9)
    assert replica.has_room_for(author.further(99).author)


def test_network_with_witnesses_refuses_a_further_log():
    genesis = GENESIS.changed(witnesses=[TestAuthor(2).author])
    replica = new_replica(genesis)
    added = add(replica, TestAuthor(1, genesis).further(1).write())
    assert isinstance(added.invalid, InvalidEntry) and "a further log of" in str(added.invalid)
    assert not replica.logs


def test_logs_that_follow_each_other_need_no_search_until_an_earlier_one_grows():
    replica, first = new_replica(GENESIS), TestAuthor(1)
    authors = [first, *map(first.further, range(3))]
    for step, author in enumerate(authors):
        add(replica, author.write(hlc=at(10 * step)))
        add(replica, author.write(hlc=at(10 * step + 1)))
    assert not replica.key_logs.unsearched
    add(replica, authors[1].write(hlc=at(25)))
    assert replica.key_logs.take_overlaps() == [(first.author, at(20))]


def test_latest_logs_follow_growth_and_forks():
    replica, first = new_replica(GENESIS), TestAuthor(1)
    second, third = first.further(1), first.further(2)

    def latest():
        return [log.author for log in replica.key_logs.latest(first.author, 2)]

    add(replica, first.write(hlc=at(1)), second.write(hlc=at(2)), third.write(hlc=at(3)))
    assert latest() == [third.author, second.author]
    add(replica, first.write(hlc=at(4)))
    assert latest() == [first.author, third.author]
    add(replica, first.branch(1).write(hlc=at(5)), third.branch(0).write(hlc=at(6)))
    assert latest() == [second.author, first.author]


@given(st.lists(st.integers(0, 3), max_size=12), st.data())
def test_overlap_is_reported_if_and_only_if_the_logs_interleave(writers, data):
    """``writers`` has the log of each entry, in the order of their times."""
    first = TestAuthor(1)
    authors = [first, *map(first.further, range(3))]
    entries = [authors[log].write(hlc=at(step)) for step, log in enumerate(writers)]
    replica, reported = new_replica(GENESIS), []
    for entry in data.draw(st.permutations(entries)):
        add(replica, entry)
        reported += replica.key_logs.take_overlaps()
    interrupting = {
        log
        for log in writers
        for begin in [writers.index(log)]
        if {*writers[:begin]} & {*writers[begin:]}
    }
    assert bool(reported) == bool(interrupting) and len(reported) <= len(interrupting)
    assert {hlc for _, hlc in reported} <= {at(writers.index(log)) for log in interrupting}
