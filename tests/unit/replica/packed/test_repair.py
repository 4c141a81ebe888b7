"""Packed bytes that fail their checksum are rebuilt from the logs, by whatever finds them."""

import pytest
from reference.authors import TestAuthor, at, buy, sell
from support.old_replicas import PACE_MS, corrupt_segment, flipped

DECODED_FIELDS = "commands", "results"


def assert_repaired_once(old):
    old.apply(at_once=True)
    ((symbol, error),) = old.replica.repairs.take_errors()
    assert symbol == "AAA" and error.startswith("CorruptHistory")
    old.check()
    assert old.replica.rebuilt_count == 1


@pytest.mark.parametrize("field", DECODED_FIELDS)
def test_read_repairs_a_corrupt_segment_and_gives_the_right_result(old, field):
    corrupt_segment(old.history.segments.all[2], field)
    update_count = len(old.updates)
    outcomes = [record.outcome for record in old.replica.queries.commands("AAA")]
    assert outcomes == [outcome for outcome, *_ in old.model().events]
    assert_repaired_once(old)
    assert len(old.updates) == update_count, "the subscriber had the right events"


@pytest.mark.parametrize("field", ["places", "traders", "closed"])
def test_small_read_repairs_a_corrupt_table_and_gives_the_right_result(old, field):
    history = old.history
    segment = next(segment for segment in history.segments.all if segment.trade_count)
    key = old.bot.author, segment.start, 0

    def read():
        reads = history.retained
        return reads.outcome(key), history.status_of(key), reads.fills(old.bot.author)

    expected = read()
    corrupt_segment(segment, field)
    assert read() == expected
    assert_repaired_once(old)


def test_replay_repairs_the_corrupt_snapshot_at_which_it_begins(old):
    segment = old.history.segments.all[2]
    corrupt_segment(segment, "snapshot")
    old.receive(TestAuthor(3).write(buy(100), hlc=at(segment.end * PACE_MS - 1)))
    old.step_to_swap()
    assert_repaired_once(old)


@pytest.mark.parametrize("field", [*DECODED_FIELDS, "totals"])
def test_replay_repairs_a_corrupt_segment_and_still_merges_its_late_order(old, field):
    corrupt_segment(old.history.segments.all[2], field)
    old.receive(TestAuthor(3).write(buy(100), hlc=at(1)))
    old.step_to_swap()
    assert_repaired_once(old)


def test_read_during_a_replay_repairs_and_loses_no_late_order(old):
    old.receive(TestAuthor(3).write(buy(100), hlc=at(1)))
    old.step(3)
    corrupt_segment(old.history.segments.all[-1], "results")
    assert len(old.replica.queries.commands("AAA")) == 40
    assert_repaired_once(old)


def test_corrupt_latest_snapshot_is_repaired_before_it_is_cached(old):
    segments = old.history.segments
    segments.snapshot = flipped(segments.snapshot)
    old.trade(3)
    assert old.replica.queries.trades("AAA") == old.model().all_trades()
    list(old.packer.verify())
    assert_repaired_once(old)


def test_corrupt_backlog_is_read_again_from_the_log(old):
    late = TestAuthor(3)
    old.receive(*[late.write(buy(100), hlc=at(number)) for number in range(9)])
    chunks = old.packer._markets[0].backlog.chunks
    chunks[1] = chunks[1]._replace(data=flipped(chunks[1].data))
    old.step_to_swap()
    assert_repaired_once(old)


def test_repair_keeps_a_fork_that_waits_for_its_replay(old):
    old.receive(old.bot.branch(21).write(buy(7), hlc=at(1)))
    corrupt_segment(old.history.segments.all[1], "commands")
    old.replica.queries.commands("AAA")
    assert_repaired_once(old)


def test_inconsistent_book_is_rebuilt_before_it_is_packed(old):
    old.write(old.owner, sell(200, 5))
    (order,) = old.history.live.engine._book.orders(sell(200).side)
    order.level.volume += 1
    old.trade(4)
    assert old.replica.rebuilt_count == 1
    old.check()


def test_order_that_the_state_table_has_lost_is_not_packed_as_closed(old):
    entry = old.write(old.owner, sell(200, 5))
    del old.history.live.engine._states[entry.author, 0, 0]
    old.trade(4)
    assert old.replica.rebuilt_count == 1
    old.check()
