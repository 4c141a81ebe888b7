"""A candle opens and closes with its first and last trade in merge order."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial

import pytest
from support.lies import Club
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.market_data import Candles, Windows
from gossipbook.market_data.windows import add_trade

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)


def trade_at(second: int, price: int, *, final: bool = False) -> gb.Trade:
    bid, ask = (gb.OrderId("TEA", keypair(number).peer_id, second, 0) for number in (1, 2))
    time = NOON + timedelta(seconds=second)
    trade = gb.Trade(bid, bid, ask, Decimal(price), Decimal(1), "buy", "TEA", None, time)
    return replace(trade, final=final)


def ends(candles: Candles) -> tuple[float | None, float | None]:
    (candle,) = candles.rows
    return candle.open, candle.close


@pytest.mark.parametrize("witnesses", [0, 1])
@pytest.mark.parametrize("buyers", [(1, 2), (2, 1)], ids=str)
def test_trades_of_one_millisecond_are_in_merge_order(buyers: tuple[int, int], witnesses: int):
    """The seller's clock is fast, so both bids inherit the millisecond of its offers."""
    genesis = gb.Genesis("shop", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=witnesses, seed=1, watched=True)
    cluster.run_for(3)
    cluster.set_clock_offset(0, 0.3)
    cluster.submit(0, [gb.LimitOrder("TEA", "sell", price=price, quantity=1) for price in (50, 51)])
    cluster.run_for(0.1)
    for buyer in buyers:
        cluster.submit(buyer, gb.LimitOrder("TEA", "buy", price=60, quantity=1))
        cluster.run_for(0.06)
    cluster.run_until_converged()
    cluster.run_for(1)  # with witnesses, `add` takes only final trades
    for peer in cluster.peers:
        first, last = peer.trades("TEA")
        assert (first.price, last.price, first.time) == (50, 51, last.time)
        snapshot, followed, added = Candles("1d"), Candles("1d"), Candles("1d")
        snapshot.feed(peer.history("TEA"))
        for update in peer.updates:
            followed.feed(update)
        added.add(last)
        added.add(first)
        assert ends(snapshot) == ends(followed) == ends(added) == (50, 51)


@pytest.mark.parametrize("is_sealed", [False, True], ids=["tentative", "sealed"])
def test_late_trade_that_is_added_without_an_update_closes_the_candle(is_sealed: bool):
    cluster = Club(2, witnesses=1, checkpoint_every=4)
    witness, guest = cluster.peers

    def trade(index: int, price: int) -> None:
        orders = [gb.LimitOrder("TEA", side, price=price, quantity=1) for side in ("buy", "sell")]
        cluster.submit(index, orders)
        cluster.run_for(0.3)

    cluster.run_for(3)
    cluster.partition([guest.index])
    trade(guest.index, 10)
    for price in (20, 21, 22, 23, 24):
        trade(witness.index, price)
    cluster.heal()
    cluster.run_until_converged()
    cluster.run_for(1)
    *early, late = witness.trades("TEA", final=True)
    trades = [*early, replace(late, final=is_sealed)]
    from_ledger = list(witness.ledger("TEA"))
    pruned = from_ledger[: -len(trades)]
    orders = [pruned + trades]
    if is_sealed:
        orders += [from_ledger[::-1], trades + pruned]
    for order in orders:
        candles = Candles("1d")
        for added in order:
            add_trade(candles, added)
        assert ends(candles) == (20, 10)


@pytest.mark.parametrize("kind", [Candles, partial(Windows, summary=set)], ids=["candles", "any"])
@pytest.mark.parametrize("witnesses", [0, 1])
def test_trade_that_a_seal_may_move_is_added_only_by_feed(kind, witnesses: int):
    cluster = gb.sim.Cluster(gb.Genesis("shop", [gb.Market("TEA")]), peers=2, witnesses=witnesses)
    cluster.run_for(3)
    cluster.partition([1])
    cluster.submit(1, [gb.LimitOrder("TEA", side, price=5, quantity=1) for side in ("buy", "sell")])
    cluster.run_for(1)
    peer, fed, added = cluster.peers[1], kind("1d"), kind("1d")
    (trade,) = peer.trades("TEA")
    assert fed.feed(peer.history("TEA")) and trade in fed
    if witnesses:
        for aggregate in (fed, added):
            with pytest.raises(gb.UsageError, match="is tentative, and a seal may move it"):
                aggregate.add(trade)
        assert trade not in added and added.changes() is None
        cluster.heal()
        cluster.run_until_converged()
        (trade,) = peer.trades("TEA", final=True)
    added.add(trade)
    assert trade in added


def test_seal_that_passes_a_trade_moves_it_to_the_end():
    candles, late, newer, newest = Candles("1d"), trade_at(1, 10), trade_at(2, 20), trade_at(3, 30)
    candles.feed(gb.Update("TEA", 0, (), (late, newer)))
    assert ends(candles) == (10, 20)
    assert candles.feed(gb.Update("TEA", 0, (), (), final=(newer,))) == candles.rows
    assert ends(candles) == (20, 10)
    assert candles.feed(gb.Update("TEA", 0, (), (), final=(late,))) is None
    candles.feed(gb.Update("TEA", 0, (), (newest,)))
    assert ends(candles) == (20, 30)
    candles.feed(gb.Update("TEA", 0, (newest, newer), ()))
    assert ends(candles) == (10, 10) and late in candles and newer not in candles


def test_late_trade_follows_the_final_ones():
    candles, sealed = Candles("1d"), trade_at(2, 20, final=True)
    candles.feed(gb.Update("TEA", 0, (), (sealed,), final=(sealed,)))
    candles.feed(gb.Update("TEA", 0, (), (trade_at(1, 10),)))
    assert ends(candles) == (20, 10)


def test_trades_from_the_ledger_stay_before_those_of_later_updates():
    candles, sealed = Candles("1d"), trade_at(2, 20, final=True)
    candles.add(trade_at(1, 10, final=True))
    candles.feed(gb.Update("TEA", 0, (), (sealed,), final=(sealed,)))
    assert ends(candles) == (10, 20)


@pytest.mark.parametrize("has_tentative", [False, True])
def test_older_trade_that_is_added_after_the_updates_opens_the_candle(has_tentative: bool):
    older, sealed = (replace(trade_at(n, 10 * n, final=True), _position=n) for n in (1, 2))
    candles = Candles("1d")
    candles.feed(gb.Update("TEA", 0, (), (trade_at(2, 20),)))
    tentative = (trade_at(3, 20),) if has_tentative else ()
    candles.feed(gb.Update("TEA", 0, (), tentative, final=(sealed,)))
    candles.add(older)
    assert ends(candles) == (10, 20)
