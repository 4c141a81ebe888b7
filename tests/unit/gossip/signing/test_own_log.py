"""``OwnLog``: batching submissions into entries, once the guard permits signing."""

from reference.authors import buy
from support.own_log import NOW, NOW_MS, WITNESSED, Harness

from gossipbook.book.payload import MAX_COMMANDS, decode_payload
from gossipbook.errors import IdentityForked, OwnHeadUnconfirmed, WriteRolledBack
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Submit
from gossipbook.gossip.signing.guard import KeyState
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.entry import NO_ENTRY, signature_is_valid


def test_queued_submissions_share_one_entry() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1), buy(2))), 0)
    harness.own.submit(Submit(2, (buy(3),)), 0)
    batch = harness.take()
    assert batch.submits == [(1, 0), (2, 2)]
    assert decode_payload(batch.entry.payload, 2) == (buy(1), buy(2), buy(3))
    assert (batch.entry.seq, batch.entry.prev) == (0, NO_ENTRY)
    assert signature_is_valid(batch.entry.author, batch.entry.id, batch.entry.signature)
    assert hlc_milliseconds(batch.entry.hlc) == NOW_MS
    assert harness.own.queued_count == 0


def test_submissions_wait_for_next_batch_while_an_entry_is_being_persisted() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    first = harness.take()
    harness.own.submit(Submit(2, (buy(2),)), 0)
    harness.own.submit(Submit(3, (buy(3),)), 0)
    assert harness.own.take_batch(NOW) == (None, [])
    harness.commit()
    second = harness.take()
    assert [token for token, _ in second.submits] == [2, 3]
    assert (second.entry.seq, second.entry.prev) == (1, first.entry.id)
    assert second.entry.hlc > first.entry.hlc


def test_entry_is_not_applied_to_replica_before_it_is_persisted() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.take()
    assert harness.replica.head(harness.author.author).length == 0


def test_batch_holds_at_most_256_commands_and_never_splits_a_submission() -> None:
    harness = Harness()
    for token, size in enumerate((100, 100, 100, MAX_COMMANDS)):
        harness.own.submit(Submit(token, (buy(1),) * size), 0)
    sizes = []
    while harness.own.queued_count:
        sizes.append([token for token, _ in harness.take().submits])
        harness.commit()
    assert sizes == [[0, 1], [2], [3]]


def test_sequence_number_is_reused_after_a_rolled_back_write() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.take()
    ((token, error),) = harness.own.failed("disk full")
    assert token == 1 and type(error) is WriteRolledBack and "disk full" in str(error)
    harness.own.submit(Submit(2, (buy(2),)), 0)
    assert harness.take().entry.seq == 0


def test_nothing_is_signed_before_head_of_own_log_is_confirmed() -> None:
    harness = Harness(confirmed=False)
    harness.own.submit(Submit(1, (buy(1),)), 10)
    harness.own.submit(Submit(2, (buy(1),)), 99)
    assert harness.own.take_batch(NOW) == (None, [])
    deadline_us = 10 + GossipConfig().confirm_timeout_us
    assert harness.own.next_deadline_us() == deadline_us
    assert harness.own.take_expired(deadline_us - 1) == []
    assert harness.own.take_expired(deadline_us) == [1]
    obstacle = harness.own.guard.obstacle("nobody answers at x:1")
    assert type(obstacle) is OwnHeadUnconfirmed and "nobody answers at x:1" in str(obstacle)
    harness.own.guard.confirm()
    assert harness.own.guard.obstacle() is None
    assert harness.own.next_deadline_us() is None
    assert [token for token, _ in harness.take().submits] == [2]


def test_submission_can_be_withdrawn_until_its_batch_is_signed() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.own.submit(Submit(2, (buy(2),)), 0)
    harness.own.withdraw(1)
    batch = harness.take()
    harness.own.withdraw(2)
    assert [token for token, _ in batch.submits] == [2] and harness.own.in_flight is batch


def test_unknown_entries_in_our_log_block_signing_once_we_have_signed() -> None:
    harness = Harness(genesis=WITNESSED)
    harness.own.guard.on_own_entries()
    assert not harness.own.guard.is_forked and harness.own.guard.obstacle() is None
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.take()
    harness.own.guard.on_own_entries()
    assert not harness.own.guard.is_forked, "the write may still be rolled back"
    harness.own.on_persisted()
    harness.own.guard.on_own_entries()
    assert not harness.own.guard.is_forked, "no fork is proven, so the key is usable"
    for _ in range(2):
        error = harness.own.guard.obstacle()
        assert type(error) is OwnHeadUnconfirmed and "stop one of the two" in str(error)
        harness.own.submit(Submit(2, (buy(1),)), 0)
        batch, ((_, error),) = harness.own.take_batch(NOW)
        assert batch is None and type(error) is OwnHeadUnconfirmed
        harness.own.guard.confirm()  # no link can rule out that the other process still runs


def test_no_pen_is_left_while_a_write_is_in_flight_or_undecided() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    first = harness.take().entry
    harness.commit()
    harness.own.submit(Submit(2, (buy(1),)), 0)
    second = harness.take().entry
    harness.own.undecided("no answer")
    harness.own.leave_pen()
    assert not harness.pens.take(first.id) and not harness.pens.take(second.id)
    harness.own.failed("it was not there")
    harness.own.leave_pen()
    assert harness.pens.take(first.id)


def test_log_that_a_clone_has_extended_is_not_continued() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.author.entries = [harness.take().entry]
    harness.commit()
    harness.replica.add([harness.author.write()], local_ms=NOW_MS)
    harness.own.submit(Submit(2, (buy(1),)), 0)
    entry = harness.take().entry
    assert (entry.key, entry.seq, len(entry.author)) == (harness.author.author, 0, 38)


def test_every_submission_is_refused_once_own_log_is_forked() -> None:
    harness = Harness(genesis=WITNESSED)
    harness.own.guard._key_state = KeyState.FORKED
    for token in (1, 2):
        harness.own.submit(Submit(token, (buy(1),)), 0)
    batch, refused = harness.own.take_batch(NOW)
    assert batch is None and [token for token, _ in refused] == [1, 2]
    assert all(isinstance(error, IdentityForked) for _, error in refused)
