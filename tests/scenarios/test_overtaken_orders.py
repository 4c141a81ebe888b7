"""From level 3 on, no order trades with one that was signed after its expiry."""

from datetime import timedelta

import pytest
from oracles.judge import judge
from support.absent_host import at
from support.geneses import with_witness_terms
from support.levels import starting_at_level_1

import gossipbook as gb
from gossipbook.cli.replay.tape import replay_tape
from gossipbook.genesis import ms_at
from gossipbook.ledger.query import Query, Reading
from gossipbook.storage.tape import write_tape

pytestmark = pytest.mark.long

HOST, SELLER, BUYER = range(3)
SECOND = timedelta(seconds=1)


def network(*markets):
    markets = markets or (gb.Market("ALE"), gb.Market("TEA"))
    genesis = with_witness_terms(gb.Genesis("club", markets), checkpoint_every=64)
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=1)
    cluster.run_for(0.5)
    cluster.submit(HOST, gb.MarketOrder(markets[0].symbol, "buy", quantity=1))
    cluster.run_for(0.5)
    return cluster


def order(side, price=5, market="TEA", **options):
    return gb.LimitOrder(market, side, price=price, quantity=1, **options)


def delayed_bid(cluster, lifetime_s=0.2):
    """Sign a bid that cannot leave its peer, and let 0.3 s pass."""
    cluster.partition({BUYER})
    bid = cluster.submit(BUYER, order("buy", expires=lifetime_s * SECOND))
    cluster.run_for(0.3)
    return bid.order_id


def deliver(cluster):
    cluster.run_for(0.3)
    cluster.heal()
    cluster.run_for(5)
    judge(cluster)


@pytest.mark.parametrize("has_checkpoint", [False, True], ids=["at once", "after a checkpoint"])
@pytest.mark.parametrize("is_moved", [False, True], ids=["new offer", "replaced offer"])
def test_late_bid_does_not_take_an_offer_from_after_its_expiry(is_moved, has_checkpoint):
    cluster = network()
    offer = cluster.submit(SELLER, order("sell", 9)).order_id
    cluster.run_for(0.5)
    bid = delayed_bid(cluster)
    cluster.submit(SELLER, gb.ReplaceOrder(offer, price=5) if is_moved else order("sell"))
    if has_checkpoint:
        cluster.run_for(0.2)
        for _ in range(3):  # so that the offer is pruned
            cluster.submit(HOST, [gb.MarketOrder("ALE", "buy", quantity=1)] * 64)
            cluster.run_for(0.2)
    deliver(cluster)
    assert (cluster.peers[BUYER].order(bid).reason, cluster.peers[HOST].trades("TEA")) == (
        "expired",
        [],
    )
    assert bool(cluster.peers[HOST].replica.checkpoints[-1].number) == has_checkpoint
    cluster.leave(SELLER)
    cluster.restart(SELLER)
    cluster.join()
    cluster.run_for(5)
    judge(cluster)


def test_tape_replays_the_rejection(tmp_path):
    cluster = network()
    delayed_bid(cluster)
    cluster.submit(SELLER, order("sell"))
    deliver(cluster)
    host = cluster.peers[HOST]
    with (tmp_path / "tape").open("wb") as file:
        entries = host.replica.merged_entries()
        write_tape(file, host.genesis, entries, seals=host.final_seals, book_root=host.root)
    assert replay_tape(str(tmp_path / "tape"), check_signatures=True, trades=None, as_json=True)


def test_history_below_level_3_keeps_that_trade():
    with starting_at_level_1():
        cluster = network()
        bid = delayed_bid(cluster)
        cluster.submit(SELLER, order("sell"))
        deliver(cluster)
    assert cluster.peers[BUYER].order(bid).state == "filled"


@pytest.mark.parametrize("overtaker", ["cancel", "other market", "before the expiry"])
def test_late_bid_still_takes_an_earlier_offer(overtaker):
    cluster = network()
    _, other = cluster.submit(SELLER, [order("sell"), order("sell", 9)])
    cluster.run_for(0.5)
    bid = delayed_bid(cluster, 0.5 if overtaker == "before the expiry" else 0.2)
    market = "ALE" if overtaker == "other market" else "TEA"
    is_cancel = overtaker == "cancel"
    cluster.submit(
        SELLER, gb.CancelOrder(other.order_id) if is_cancel else order("sell", 9, market)
    )
    deliver(cluster)
    assert cluster.peers[BUYER].order(bid).state == "filled"


def test_order_after_the_close_does_not_undo_a_late_trade_from_before_it():
    cluster = network()
    closes = at(cluster.now + 1.2)
    cluster.propose(gb.ListMarket(gb.Market("TEA", closes=closes)))
    cluster.run_for(1)
    cluster.partition({HOST})
    cluster.submit(SELLER, order("sell"))
    bid = cluster.submit(BUYER, order("buy")).order_id
    cluster.run_for(0.3)
    too_late = cluster.submit(HOST, order("sell")).order_id
    deliver(cluster)
    assert cluster.peers[HOST].order(too_late).reason == "market-closed"
    assert cluster.peers[BUYER].order(bid).state == "filled"


def test_rule_holds_across_the_absence_of_the_host():
    cluster = network()
    cluster.partition({HOST})
    cluster.sleep(HOST)
    bid = cluster.submit(BUYER, order("buy", expires=15 * SECOND)).order_id
    cluster.run_for(20)
    cluster.wake(HOST)
    cluster.run_for(12)
    offer = cluster.submit(HOST, order("sell"))
    cluster.run_for(3)
    assert cluster.peers[HOST].is_final(offer)
    assert cluster.peers[HOST].replica.sealed.time_ms < ms_at(at(5)), "its seals hold the time"
    cluster.heal()
    cluster.run_until_converged()
    deliver(cluster)
    assert (cluster.peers[BUYER].order(bid).reason, cluster.peers[HOST].trades("TEA")) == (
        "expired",
        [],
    )


def test_ledger_of_a_slot_has_a_trade_that_was_signed_and_sealed_before_it_opened():
    family = gb.Market("CPU/*", every=60 * SECOND)
    cluster = network(gb.Market("ALE"), family)
    cluster.partition({HOST})
    cluster.sleep(HOST)
    slot = family.slot(at(cluster.now), 1)
    until_checkpoint = [gb.MarketOrder("ALE", "buy", quantity=1)] * 64
    cluster.submit(BUYER, [order("buy", market=slot), *until_checkpoint])
    cluster.run_for(60)
    cluster.wake(HOST)
    cluster.run_for(12)
    cluster.submit(HOST, order("sell", market=slot))  # moves the order time into the slot's hours
    cluster.run_for(3)
    cluster.heal()
    cluster.run_until_converged()
    deliver(cluster)
    host = cluster.peers[HOST]
    (trade,) = host.trades(slot, final=True)
    checkpointed_ms = host.replica.checkpoints[-1].state(host.genesis).time_ms
    assert max(ms_at(trade.time), checkpointed_ms) < host.genesis.market(slot).opens_ms
    ledger = host.replica.queries.ledger(slot)
    assert [Reading(ledger, Query()).advance()] == [*ledger.roots]
