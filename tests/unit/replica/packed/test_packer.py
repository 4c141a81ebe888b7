"""The packer leaves no market and no log decoded, and lets the markets take turns."""

import pytest
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.old_replicas import OldReplica, counting_segment_decodes
from support.tiny_windows import TINY, tiny_windows

import gossipbook as gb
from gossipbook.replica.replica import Replica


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
    with counting_segment_decodes() as decode:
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


def test_own_entry_never_waits_for_a_replay(old):
    old.replica.deferrals.writer = old.owner.author
    old.receive(old.owner.write(buy(100), hlc=at(1)))
    assert not old.replica.has_pending_work
    old.check()


def test_recovered_own_log_leaves_a_deferred_backlog_once_the_peer_may_sign(old):
    old.replica.deferrals.await_download(1 << 60)
    old.replica.market(old.symbol).extend_pause(1 << 60)
    old.replica.packer._markets[0]._free_undo = 0
    old.receive(old.owner.write(buy(100), hlc=at(1)))
    assert old.replica.has_pending_work and not old.packer.is_replaying
    old.replica.deferrals.writer = old.owner.author
    old.apply()
    assert not old.replica.has_pending_work
    old.check()


def test_replica_with_witnesses_does_not_pack():
    genesis = gb.Genesis("sealed", [gb.Market("AAA")], witnesses=[TestAuthor(1).author])
    assert Replica(genesis, packs=True).packer is None
