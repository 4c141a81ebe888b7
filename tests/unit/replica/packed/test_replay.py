"""A deep replay runs in steps beside the old history, and nobody can keep it from its swap."""

from unittest.mock import patch

import pytest
from reference.authors import TestAuthor, at, buy, sell
from support.old_replicas import PACE_MS, OldReplica, counting_block_decodes
from support.tiny_windows import TINY, tiny_windows

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Cancellation
from gossipbook.replica.packed.compression import unpack
from gossipbook.replica.packed.replay import Replay


def late_bid(number=3, *, time_ms=1, price=100):
    return TestAuthor(number).write(buy(price), hlc=at(time_ms))


def test_books_and_subscriber_see_nothing_until_the_swap(old):
    root, trades = old.replica.book_root(), old.replica.queries.trades("AAA")
    update_count, steps = len(old.updates), 0
    old.receive(late_bid())
    while old.packer.is_replaying:
        assert (old.replica.book_root(), old.replica.queries.trades("AAA")) == (root, trades)
        assert len(old.updates) == update_count
        old.step()
        steps += 1
    assert steps > 10
    (update,) = old.updates[update_count:]
    assert update.position == 0 and set(update.reasons.values()) == {"late-order"}
    old.check()


def test_segments_before_a_late_order_are_kept(old):
    before = old.history.segments.all
    middle = before[len(before) // 2]
    old.receive(late_bid(time_ms=middle.end * PACE_MS - 1))
    old.step_to_swap()
    kept = [segment for segment in old.history.segments.all if segment in before]
    assert kept == before[: len(before) // 2]
    old.check()


def test_new_orders_trade_during_a_replay(old):
    old.receive(late_bid(price=1))
    old.step(3)
    old.trade(1, price=150)
    assert old.packer.is_replaying
    assert old.replica.queries.trades("AAA", 1)[0].price == 150
    old.step_to_swap()
    old.check()


def test_replay_catches_up_with_a_trade_in_every_step(old, counts):
    old.receive(late_bid())
    for _ in range(40):
        if not counts["swaps"]:
            old.trade(1)
            old.step()
    assert counts["swaps"] == 1
    old.check()


def test_successors_of_a_late_entry_wait_for_it(old):
    author = TestAuthor(3)
    old.receive(author.write(buy(1), hlc=at(1)))
    old.write(author, buy(2))
    assert old.replica.queries.book("AAA").orders == ()
    old.step_to_swap()
    assert [order.price for order in old.replica.queries.book("AAA").orders] == [2, 1]


def test_fork_voids_packed_entries(old):
    old.receive(old.bot.branch(5).write(buy(7), hlc=at(1)))
    assert old.packer.is_voiding(old.bot.author)
    old.step_to_swap()
    assert not old.packer.is_voiding(old.bot.author)
    assert old.history.command_count == old.replica.entry_count == 5
    old.check()


FORKER_ENTRIES = 60


def backdated_entry(number, forker, flooder):
    return late_bid(10 + number, time_ms=2)


def ever_earlier_fork(number, forker, flooder):
    return forker.branch(max(0, FORKER_ENTRIES - number)).write(sell(999), hlc=at(1))


def batch_ahead_of_the_cursor(number, forker, flooder):
    """Return more commands than a step matches, which follow the previous batch."""
    return flooder.write(*[Cancellation(0, 0, 0)] * 2 * TINY.step, hlc=at(30 * PACE_MS))


@pytest.mark.long
@pytest.mark.parametrize("disturb", [backdated_entry, ever_earlier_fork, batch_ahead_of_the_cursor])
def test_disturbance_in_every_step_neither_restarts_nor_starves_a_replay(disturb, counts):
    old, forker, flooder = OldReplica(), TestAuthor(4), TestAuthor(5)
    for _ in range(FORKER_ENTRIES):
        old.write(forker, buy(1))
    old.trade(10)
    old.receive(late_bid(6, price=1))
    undisturbed_steps, late, steps = old.step_to_swap(), late_bid(), 0
    counts.clear()
    with patch.object(Replay, "__init__", autospec=True, side_effect=Replay.__init__) as begin:
        old.receive(late)
        while not counts["swaps"]:
            steps += 1
            assert steps < 2 * undisturbed_steps, "the replay starves"
            old.receive(disturb(steps, forker, flooder))
            old.step()
        assert begin.call_count == 1
    assert steps > 5
    assert old.history.status_of((late.author, 0, 0)).state == "filled"
    old.apply(at_once=True)
    old.check()


def test_subscriber_that_comes_during_a_replay_gets_its_whole_change(old):
    old.replica.watched = False
    old.receive(late_bid())
    old.step(5)
    old.updates, old.replica.watched = old.replica.queries.snapshot(), True
    old.step_to_swap()
    old.check()


def test_segments_with_unchanged_results_are_not_decoded_for_a_subscriber():
    with tiny_windows(segment=1):
        old = OldReplica()
    old.trade(20)
    first, *_ = old.history.segments.all
    with counting_block_decodes() as decode:
        old.receive(late_bid(price=1))
        old.step_to_swap()
    assert {call.args[0] for call in decode.call_args_list} == {*first.blocks}
    old.check()


@pytest.mark.parametrize("time_ms", [lambda number: 1, lambda number: number * PACE_MS + 1])
def test_late_resting_orders_are_not_copied_into_every_old_segment(time_ms):
    with tiny_windows(per_resting=2):
        old, maker = OldReplica(), TestAuthor(3)
    old.trade(40)
    assert len(old.history.segments.all) > 20
    old.receive(*[maker.write(sell(500), hlc=at(time_ms(number))) for number in range(20)])
    old.step_to_swap()
    segments = old.history.segments
    books = [MatchingEngine(segments.market, begin=unpack(each.snapshot)) for each in segments.all]
    assert sum(book.resting_count for book in books) <= 100, "more than one for each command"
    old.check()
