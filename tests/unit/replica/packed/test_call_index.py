"""Packed history finds the original of a repeat, at a cost that does not grow with its length."""

from collections import deque
from unittest.mock import patch

import pytest
from reference.authors import TestAuthor, at, buy
from support.old_replicas import OldReplica, counting_block_decodes
from support.tiny_windows import tiny_windows

from gossipbook.book.payload import Cancellation
from gossipbook.replica.packed import rows
from gossipbook.replica.packed.segment import Segment

HIGHEST_ID = 2**63 - 1


def reason_of(old, log):
    """Return why the latest entry of a log was rejected or has cancelled, or None."""
    key = log.keypair.peer_id, log.number(len(log.entries) - 1), 0
    return getattr(old.history.reads.outcome(key), "reason", None)


def with_falling_ids(count):
    """Return a replica and a further log, whose first call has had the highest client id."""
    old = OldReplica()
    log = old.bot.further(1)
    for client_id in (HIGHEST_ID, *range(1, count)):
        old.write(log, buy(5), client_id=client_id)
    return old, log


@pytest.mark.parametrize("client_id", [HIGHEST_ID, 1, 20, 38])
def test_repeat_is_found_in_any_segment_without_decoding(client_id):
    old, _ = with_falling_ids(40)
    old.trade(4)
    with counting_block_decodes() as decode:
        old.write(old.bot, buy(5), client_id=client_id)
    assert decode.call_count == 0 and reason_of(old, old.bot) == "repeated"
    old.check()


def test_cancel_of_a_packed_repeat_reaches_its_packed_original(old):
    log = old.owner.further(1)
    for author in (old.owner, log):
        old.write(author, buy(5), client_id=7)
        old.trade(4)
    old.write(log, Cancellation(0, log.number(0), 0))
    assert reason_of(old, log) == "requested"
    old.check()


def test_verification_does_not_see_later_segments(old):
    first, log, other = old.owner, old.owner.further(1), old.owner.further(2)
    old.write(first, buy(5), client_id=7)
    old.write(other, Cancellation(0, log.number(0), 0), Cancellation(0, log.number(1), 0))
    old.trade(4)
    old.write(log, buy(5), client_id=7)
    old.write(log, buy(6), Cancellation(0, log.number(1), 0), client_id=8)
    old.trade(4)
    deque(old.packer.verify(), maxlen=0)
    assert old.replica.rebuilt_count == 0
    old.check()


def test_index_follows_a_deep_replay_that_moves_and_voids_calls():
    old, log = with_falling_ids(40)
    old.receive(TestAuthor(3).write(*[buy(1)] * 9, hlc=at(30_001)))
    old.receive(log.branch(30).write(buy(9), hlc=at(60_000)))
    old.apply(at_once=True)
    for client_id, reason in ((25, "repeated"), (35, None)):
        old.write(old.bot, buy(5), client_id=client_id)
        assert reason_of(old, old.bot) == reason
    assert old.replica.rebuilt_count == 0
    old.check()


def test_one_high_client_id_does_not_make_each_later_call_search_all_segments():
    old, log = with_falling_ids(120)
    assert len(old.history.segments.all) > 25
    original = Segment.first_call
    with patch.object(Segment, "first_call", autospec=True, side_effect=original) as searches:
        old.add(log.write(buy(5), hlc=at(old.elapsed_ms + 1), client_id=500))
        old.history.live.apply_pending(now_us=0, watched=False)
    assert 0 < searches.call_count <= 4


def test_increasing_client_ids_build_no_index():
    old = OldReplica()
    log = old.bot.further(1)
    for client_id in range(1, 60):
        old.write(log, buy(5), client_id=client_id)
    old.write(old.bot, buy(5), client_id=3)
    deque(old.packer.verify(), maxlen=0)
    assert old.history.segments._call_index.segment_count == 0


def test_lookup_does_not_visit_each_log_of_a_segment():
    with tiny_windows(young=64):
        old = OldReplica()
        for draw in range(70):
            old.write(old.bot.further(draw), buy(5), client_id=7)
    segment = old.history.segments.all[0]
    (_, original, command), (_, repeat, _), *_ = segment.rows()
    with patch.object(rows, "numbered", side_effect=rows.numbered) as numbered:
        assert segment.first_call(old.bot.author, command.call_id) == original
        assert segment.original_of(repeat) == original
    assert len(segment.authors) > 20 and numbered.call_count == 2


@pytest.mark.parametrize("trades_between", [0, 6])
def test_colliding_hashes_of_two_client_ids_make_no_repeat(old, trades_between):
    """An author can find such a pair. Peers that pack at other times must agree on it."""
    log = old.owner.further(1)
    with patch("gossipbook.book.repeats._hash", return_value=1):
        old.write(old.owner, buy(5), client_id=9)
        old.trade(trades_between)
        old.write(log, buy(6), client_id=8)
        assert reason_of(old, log) is None
        old.check()


def test_colliding_hashes_of_two_keys_make_no_repeat(old):
    log = old.owner.further(1)
    with patch("gossipbook.book.repeats._hash", return_value=1):
        old.write(old.bot, buy(5), client_id=8)
        old.write(old.owner, buy(5), client_id=9)
        old.trade(6)
        old.write(log, buy(5), client_id=8)
    segment = old.history.segments.with_command((old.bot.author, 40, 0))
    assert segment.first_call(old.bot.author, 8 << 64 | 1) is not None
    assert segment.first_call(old.owner.author, 8 << 64 | 1) is None
    assert reason_of(old, log) is None


def test_replay_leaves_the_index_of_the_old_segments_unchanged():
    old, _ = with_falling_ids(40)
    index = old.history.segments._call_index
    count = index.segment_count
    deque(old.history.segments.prefix(1), maxlen=0)
    assert index.segment_count == count > 1
