"""A recheck tries the live engine first, and then the logs, which no corruption has touched."""

from reference.authors import at, buy, sell

from gossipbook.book.payload import SELL
from gossipbook.replica.market import MarketReplica


def shrink_ask(old):
    """Take a lot from the only resting ask, as a flipped bit would."""
    engine = old.history.live.engine
    (order,) = engine._book.orders(SELL)
    order.level.resize(order, -1)
    engine._view = None


def begin_recheck(old):
    """Return the recheck of the first market at a cut after all entries."""
    for _ in range(3):  # each second scrubs the books
        old.elapsed_ms += 2_000
        (cut,) = old.replica.cuts.recent(local_ms=old.now_ms, count=1)
    return old.replica.rechecks(cut.number)[0]


def complete(recheck):
    steps = 1
    while not recheck.step(4):
        steps += 1
    return steps


def heal(old, recheck):
    old.updates += filter(None, [old.replica.heal(recheck)])


def test_sound_market_is_confirmed_from_the_logs_in_steps(old):
    recheck = begin_recheck(old)
    assert complete(recheck) > 10
    assert recheck.is_from_logs and recheck.damage() is None


def test_corrupt_live_book_is_found_without_the_logs(old):
    old.write(old.owner, sell(200, 5))
    shrink_ask(old)
    recheck = begin_recheck(old)
    complete(recheck)
    assert not recheck.is_from_logs and recheck.damage()[:2] == ("sell", 200)
    heal(old, recheck)
    old.check()


def test_repair_of_the_live_engine_keeps_the_replay_and_the_entries_since(old, monkeypatch):
    old.write(old.owner, sell(200, 5))
    shrink_ask(old)
    recheck = begin_recheck(old)
    recheck.step(0)
    old.add(old.owner.write(buy(200, 9), hlc=at(old.elapsed_ms)))
    complete(recheck)
    assert not recheck.is_from_logs
    monkeypatch.delattr(MarketReplica, "rebuild")  # which would replay everything in one step
    heal(old, recheck)
    old.check()


def corrupt_trade_and_pack(old):
    old.write(old.owner, sell(200, 5))
    old.trade(3)
    shrink_ask(old)
    old.write(old.bot, buy(200, 9))
    old.trade(5, price=300)
    trades = old.replica.queries.trades("AAA", author=old.owner.author)
    assert [trade.quantity for trade in trades] == [4]


def test_packed_corruption_is_repaired_from_the_logs(old):
    corrupt_trade_and_pack(old)
    recheck = begin_recheck(old)
    complete(recheck)
    assert recheck.is_from_logs and not recheck.damage().has_same_trades
    heal(old, recheck)
    assert set(old.updates[-1].reasons.values()) == {"repaired"}
    old.check()


def test_repair_keeps_the_entries_that_arrived_during_the_recheck(old):
    corrupt_trade_and_pack(old)
    recheck = begin_recheck(old)
    while not recheck.step(16):
        old.trade(1, price=300)
    assert recheck.damage()
    heal(old, recheck)
    old.check()


def test_fork_during_a_recheck_is_no_damage(old):
    recheck = begin_recheck(old)
    while not recheck.is_from_logs:
        recheck.step(4)
    old.receive(old.bot.branch(5).write(buy(7)))
    complete(recheck)
    assert recheck.damage() is None
