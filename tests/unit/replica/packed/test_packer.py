"""The packer leaves no market and no log decoded, and lets the markets take turns."""

import pytest
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.old_replicas import PACE_MS, OldReplica, counting_block_decodes
from support.tiny_windows import TINY, tiny_windows

import gossipbook as gb
from gossipbook.replica.packed_replica import packer_of
from gossipbook.storage.restoring import new_replica


@pytest.mark.long
def test_many_quiet_markets_are_packed():
    """No market alone has the commands that make a replica old, or that a busy one keeps."""
    symbols = [f"M{number}" for number in range(12)]
    genesis = gb.Genesis("quiet", [*map(gb.Market, symbols)], start=START_MS)
    with tiny_windows(young=100, kept=24):
        old = OldReplica(genesis)
        for market in range(len(symbols)):
            old.trade(5, market=market)
        old.trade(10)
    for symbol in symbols:
        assert old.replica.market(symbol).engine.position < 4
        old.check(symbol)


def test_many_short_lived_keys_are_packed(old):
    visitors = [TestAuthor(number) for number in range(10, 30)]
    for visitor in visitors:
        old.write(visitor, buy(1))
    old.trade(3)
    assert [old.replica.logs[visitor.author].packed_length for visitor in visitors] == [1] * 20
    assert set(old.packer.growing) <= {old.bot.author}
    old.check()


def test_quiet_market_is_neither_replayed_nor_decoded_for_a_busy_one(old):
    old.trade(10, market=1)
    old.trade(2)
    quiet = old.replica.market("BBB")
    applied_count = quiet.applied_count
    with counting_block_decodes() as decode:
        old.trade(10)
    old.receive(TestAuthor(3).write(buy(100), hlc=at(1)))
    old.step_to_swap()
    assert (quiet.applied_count, decode.call_count) == (applied_count, 0)


def test_download_is_packed_before_it_is_applied():
    old = OldReplica()
    old.elapsed_ms = 100_000
    for number in range(40):
        old.add(old.bot.write((sell, buy)[number % 2](100), hlc=at(number)))
        assert old.history.live.waiting_commands <= TINY.young + TINY.tidy
    assert old.replica.logs[old.bot.author].packed_length > 40 - TINY.tidy
    old.apply(at_once=True)
    old.check()


def test_future_dated_entries_stay_decoded_until_they_are_due(old):
    hasty = TestAuthor(3)
    old.receive(*[hasty.write(buy(1), hlc=at(old.elapsed_ms + 15_000)) for _ in range(12)])
    old.trade(3)
    assert old.replica.logs[hasty.author].packed_length == 0
    old.trade(5)
    old.apply(at_once=True)
    assert old.replica.logs[hasty.author].packed_length == 12
    old.check()


def test_short_replay_does_not_wait_for_a_long_one(old):
    old.trade(6, market=1)
    old.receive(TestAuthor(3).write(buy(1), buy(1, market=1), hlc=at(1)))
    assert old.replica.queries.book("BBB").orders == ()
    while not old.replica.queries.book("BBB").orders:
        old.step()
    assert old.packer.is_replaying and old.replica.queries.book("AAA").orders == ()


SYMBOLS = [f"M{number}" for number in range(6)]


def many_markets(pairs):
    """Return a replica whose markets each have this many trades."""
    old = OldReplica(gb.Genesis("many", [*map(gb.Market, SYMBOLS)], start=START_MS))
    for _ in range(pairs):
        for market in range(len(SYMBOLS)):
            old.trade(1, market=market)
    return old


def late_bids(old):
    bids = [buy(100, market=market) for market in range(len(SYMBOLS))]
    return TestAuthor(3, old.genesis).write(*bids, hlc=at(1))


def early_fork(old):
    return old.bot.branch(0).write(buy(7), hlc=at(1))


@pytest.mark.parametrize("kept", [1, 100], ids=["packed", "live"])
@pytest.mark.parametrize("change", [late_bids, early_fork])
def test_markets_share_the_work_of_a_step(change, kept):
    """Each market has six commands, so a step has room for one market of each kind of replay."""
    with tiny_windows(least_kept=kept):
        old = many_markets(3)
    old.updates.clear()
    old.receive(change(old))
    assert 1 <= len(old.updates) <= 2
    old.step_to_swap()
    assert sorted(update.market for update in old.updates) == SYMBOLS
    for symbol in SYMBOLS:
        assert old.replica.queries.book(symbol).root == old.model(symbol).root()


def test_new_order_gets_room_before_late_ones():
    with tiny_windows(least_kept=100, in_place=7):
        old = many_markets(3)
    late = TestAuthor(3, old.genesis).write(buy(100), buy(100, market=1), hlc=at(1))
    old.receive(late, old.bot.write(buy(1, market=5), hlc=at(old.elapsed_ms + 1)))
    assert old.replica.market("M5").backlog is None and old.replica.queries.book("M5").orders


def test_step_that_has_waited_long_completes_several_short_replays():
    with tiny_windows(in_place=1):
        old = many_markets(3)
    old.receive(late_bids(old))
    old.updates.clear()
    old.elapsed_ms += 1_000
    old.step()
    assert len(old.updates) > 1


def test_markets_that_are_due_together_are_packed_in_several_steps(counts):
    with tiny_windows(young=0, least_kept=2, per_kept=2, in_place=len(SYMBOLS)):
        old = OldReplica(gb.Genesis("many", [*map(gb.Market, SYMBOLS)], start=START_MS))
    for _ in range(6):
        old.write(old.bot, *[buy(1, market=market) for market in range(len(SYMBOLS))])
    assert counts["packings"] == 2
    old.apply()
    old.apply()
    assert counts["packings"] == 6


def test_own_entry_bypasses_a_running_replay_at_any_depth():
    with tiny_windows(kept=12, least_kept=12):
        old = OldReplica(settings=gb.ReplicaSettings(free_undo=1))
    old.trade(20)
    old.replica.deferrals.writer = old.owner.author
    old.receive(TestAuthor(3).write(buy(100), hlc=at(1)))
    own = old.owner.write(buy(1), hlc=at(old.elapsed_ms - 10 * PACE_MS))
    old.receive(own)
    assert old.packer.is_replaying and old.history.status_of((own.author, 0, 0)).state == "open"
    old.step_to_swap()
    old.check()


def test_recovered_own_log_is_replayed_in_steps_and_undeferred_once_the_peer_may_sign():
    old = OldReplica(settings=gb.ReplicaSettings(free_undo=0))
    old.trade(20)
    old.replica.deferrals.await_download(1 << 60)
    old.replica.market(old.symbol).extend_pause(1 << 60)
    old.receive(old.owner.write(buy(100), hlc=at(1)))
    assert old.replica.has_pending_work and not old.packer.is_replaying
    old.replica.deferrals.writer = old.owner.author
    assert old.replica.next_apply_us() == 0
    old.apply()
    assert old.step_to_swap() > 10
    assert not old.replica.has_pending_work
    old.check()


def test_wait_of_pending_entries_goes_on_in_the_backlog():
    with tiny_windows(kept=6, least_kept=6):
        old = OldReplica(settings=gb.ReplicaSettings(free_undo=0))
    old.trade(20)
    old.replica.market(old.symbol).extend_pause(1 << 60)
    old.receive(TestAuthor(3).write(buy(100), hlc=at(old.elapsed_ms - PACE_MS - 1)))
    assert old.history.live.backlog is None
    deferred_us = old.now_ms * 1_000
    old.elapsed_ms += PACE_MS
    old.receive(TestAuthor(4).write(buy(100), hlc=at(1)))
    old.trade(1)
    assert old.history.live.backlog.waiting_count == 2
    assert old.replica.deferrals.has_any(deferred_us)


def test_replica_with_witnesses_does_not_pack():
    genesis = gb.Genesis("sealed", [gb.Market("AAA")], witnesses=[TestAuthor(1).author])
    assert packer_of(new_replica(genesis)) is None
