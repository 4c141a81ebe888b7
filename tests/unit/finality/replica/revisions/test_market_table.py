"""Witnesses list and revise markets in a running network. Each approval takes effect, stays
pending, or is refused.
"""

from decimal import Decimal

import pytest
from support.geneses import with_witness_terms
from support.scenario import limit

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement
from gossipbook.finality.approvals.own_approvals import OwnApprovals
from gossipbook.finality.replica.checkpointer import MAX_HISTORY_INTERVALS
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.revisions.market_table import MAX_PENDING
from gossipbook.gossip.framework.interface import Submit
from gossipbook.replica.membership import approvals_in
from gossipbook.sim import Cluster
from gossipbook.sim.checkers import check_equal, check_replay
from gossipbook.util.encoding import encode

ONE, SOL, FINER = gb.Market("ONE"), gb.Market("SOL", "0.01"), gb.Market("ONE", "0.10", "0.5")
HUGE = 1 << 62


def cluster_of(peers=4, *, witnesses=4, every=1_000, seed=1):
    genesis = with_witness_terms(gb.Genesis("club", [ONE]), checkpoint_every=every)
    link = gb.sim.Link(latency=(0.01, 0.04))
    cluster = Cluster(genesis, peers=peers, witnesses=witnesses, seed=seed, link=link, watched=True)
    cluster.run_for(1)
    return cluster


def trade(cluster, seconds):
    """Let each peer in turn place an order that rests, and two that trade."""
    for count in range(round(seconds / 0.05)):
        index = count % len(cluster.peers)
        cluster.submit(index, [limit("sell", 9), limit("buy", 5), limit("sell", 5)])
        cluster.run_for(0.05)


def approve(cluster, market, witnesses=(0,)):
    for index in witnesses:
        cluster.approve(index, gb.ListMarket(market))
    cluster.run_for(1)


def sign_raw(cluster, index, commands=(), approval=b""):
    """Sign commands or an approval that the public API would refuse."""
    cluster._driver.give(cluster.peers[index], Submit(-1, commands, approval))


@pytest.mark.long
@pytest.mark.parametrize("market", [SOL, FINER])
def test_listing_under_load_delivers_each_final_trade_once(market):
    cluster = cluster_of(5)
    for index in range(3):
        cluster.approve(index, gb.ListMarket(market))
        trade(cluster, 0.3)
    cluster.run_for(2)
    check_equal(cluster)
    check_replay(cluster)
    placed, takers = cluster.receipts[::3], cluster.receipts[2::3]
    for peer in cluster.peers:
        final = [event for update in peer.updates for event in update.final]
        trades = [event for event in final if isinstance(event, gb.Trade)]
        assert trades == peer.trades("ONE") == peer.ledger("ONE")
        assert sorted(trade.taker for trade in trades) == sorted(r.order_id for r in takers)
        assert {order.order_id for order in peer.book("ONE").orders} == {r.order_id for r in placed}
        (event,) = [event for event in peer.events if isinstance(event, gb.NetworkContinued)]
        assert market in event.genesis.markets
    assert sum(peer.position("ONE").spent for peer in cluster.peers) == 5 * len(takers)
    finer = gb.LimitOrder(market.symbol, "sell", price="9.10", quantity=1)
    assert cluster.peers[4].place(finer).state == "open"


def test_only_revising_an_existing_market_forces_a_checkpoint():
    cluster = cluster_of(2, witnesses=1)
    approve(cluster, SOL)
    assert cluster.peers[1].checkpoint is None
    approve(cluster, FINER)
    assert len(cluster.peers[1].replica.checkpoints) == 2


def test_commands_signed_in_older_units_keep_their_meaning_and_ids():
    cluster = cluster_of(2, witnesses=1)
    cluster.partition({1})
    order = cluster.submit(1, limit("sell", 7, 3), client_id=1)
    cluster.submit(1, gb.ReplaceOrder(order.order_id, price=8, reduce_by=1))
    approve(cluster, FINER)
    cluster.heal()
    cluster.run_for(5)
    assert cluster.submit(1, limit("sell", 7, 3), client_id=1) == order
    result = cluster.peers[0].place(gb.LimitOrder("ONE", "buy", price="8.1", quantity="2.5"))
    assert (result.filled, result.average_price, result.remaining) == (2, 8, Decimal("0.5"))


def test_command_that_overflows_in_finer_units_is_rejected():
    cluster = cluster_of(2, witnesses=1)
    cluster.partition({1})
    small, large = cluster.submit(1, [limit("sell", 7), limit("sell", HUGE)])
    change = cluster.submit(1, gb.ReplaceOrder(small.order_id, quantity=HUGE))
    approve(cluster, FINER)
    cluster.heal()
    cluster.run_for(5)
    for peer in cluster.peers:
        order = peer.order(large.order_id)
        assert (order.state, order.reason, order.price) == ("rejected", "out-of-range", HUGE)
        assert peer.outcome(change.command_id).reason == "out-of-range"
        assert peer.order(small.order_id).remaining == 1
    check_replay(cluster)


def test_entry_sealed_before_its_market_is_listed_is_permanently_ignored():
    cluster = cluster_of(2, witnesses=1)
    sign_raw(
        cluster,
        1,
        (
            Placement(0, BUY, price=5, quantity=1, order_type=GTC),
            Placement(1, BUY, price=5, quantity=1, order_type=GTC),
        ),
    )
    cluster.run_for(1)
    approve(cluster, SOL)
    cluster.crash(1)
    cluster.restart(1)
    cluster.run_until_converged()
    for peer in cluster.peers:
        assert peer.commands("ONE") == peer.commands("SOL") == []


@pytest.mark.parametrize("market", [SOL, FINER])
def test_unsealed_entry_is_matched_once_its_market_revision_is_known(market):
    cluster = cluster_of(3, witnesses=1)
    cluster.partition({0})
    approve(cluster, market)
    sign_raw(cluster, 1, (Placement(1, BUY, price=5, quantity=2, order_type=GTC),))
    cluster.run_for(1)
    assert (cluster.peers[2].entry_count, cluster.peers[2].genesis.markets) == (1, (ONE,))
    cluster.heal()
    cluster.run_until_converged()
    for peer in cluster.peers:
        assert [order.price for order in peer.book(market.symbol).orders] == [5 * market.tick_size]


@pytest.mark.long
def test_pending_approvals_survive_checkpoints_and_state_sync():
    cluster = cluster_of(every=20)
    approve(cluster, SOL, (0, 1))
    cluster.crash(0)
    for _ in range(4):
        cluster.peers[2].place([limit()] * 100)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(3)
    assert newcomer.replica.checkpoints[0].number > 0
    (listing,) = newcomer.listings
    assert (listing.market, len(listing.approved_by), listing.missing) == (SOL, 2, 1)
    assert newcomer.why_pending(listing) == "it lacks 1 of the 3 approvals needed"
    assert newcomer.replica.head(cluster.peers[1].peer_id).length == 1
    approve(cluster, SOL, (2,))
    cluster.restart(0)
    cluster.run_until_converged()
    assert {peer.genesis.markets for peer in cluster.peers} == {(ONE, SOL)}


def test_approvals_in_one_seal_take_effect_in_order():
    cluster, finest = cluster_of(1, witnesses=1), gb.Market("SOL", "0.001")
    for market in (SOL, finest, FINER):
        cluster.approve(0, gb.ListMarket(market))
    cluster.run_for(1)
    assert cluster.genesis.revisions == (ONE, SOL, FINER, finest)  # the last by its renewal
    assert cluster.peers[0].listings == []


def test_conflicting_approval_stays_pending_until_it_is_replaced():
    cluster, first, second = (
        cluster_of(1, witnesses=1),
        gb.Market("ONE", "0.1"),
        gb.Market("ONE", "0.5"),
    )
    cluster.approve(0, gb.ListMarket(first))
    cluster.approve(0, gb.ListMarket(second), force=True)
    cluster.run_for(1)
    (peer,) = cluster.peers
    (listing,) = peer.listings
    assert (peer.genesis.markets, listing.market) == ((first,), second)
    assert "a size that divides this" in peer.why_pending(listing)
    approve(cluster, FINER)
    assert (peer.genesis.markets, peer.listings) == ((FINER,), [])


@pytest.mark.parametrize(
    ("first", "reason"),
    [
        (gb.Market("ONE", self_trade="cancel-both"), "changed to self_trade='cancel-both'"),
        (gb.Market("ONE", closes=gb.HALTED), "the hours of ONE have changed"),
    ],
)
def test_approval_that_would_revert_a_revision_is_void(first, reason):
    cluster = cluster_of()
    approve(cluster, FINER, (3,))
    cluster.crash(3)
    approve(cluster, first, (0, 1, 2))
    cluster.run_for(3)
    (listing,) = cluster.peers[0].listings
    assert (listing.market, listing.missing) == (FINER, 3)
    assert reason in cluster.peers[0].why_pending(listing)


def test_late_approval_does_not_undo_a_later_change():
    cluster, guarded = cluster_of(1, witnesses=1), gb.Market("ONE", self_trade="cancel-both")
    approve(cluster, guarded)
    approve(cluster, gb.Market("ONE", self_trade="allow"))
    sign_raw(cluster, 0, approval=encode([4, guarded.fields(), 1]))
    cluster.run_for(1)
    assert (cluster.genesis.revisions, cluster.peers[0].listings) == ((ONE, guarded, ONE), [])


def test_revision_blocked_by_a_resting_order_forces_no_checkpoint():
    cluster = cluster_of(2, witnesses=1)
    huge = cluster.submit(1, limit("sell", HUGE))
    cluster.run_for(0.009)  # the order is older than the approval, but still in flight
    approve(cluster, FINER)
    witness = cluster.peers[0]
    (listing,) = witness.listings
    assert (listing.missing, witness.checkpoint) == (0, None)
    assert str(huge.order_id) in witness.why_pending(listing)
    with pytest.raises(gb.UsageError, match=r"more than 2\^63 ticks or lots"):
        cluster.approve(0, gb.ListMarket(FINER))
    cluster.submit(1, gb.CancelOrder(huge.order_id))
    cluster.run_for(1)
    approve(cluster, FINER)
    assert (cluster.genesis.markets, witness.listings) == ((FINER,), [])


def test_blocked_revision_is_retried_at_the_next_checkpoint():
    cluster = cluster_of(2, witnesses=1, every=20)
    huge = cluster.submit(1, limit("sell", HUGE))
    cluster.run_for(0.009)  # the order is older than the approval, but still in flight
    approve(cluster, FINER)
    cluster.submit(1, [gb.CancelOrder(huge.order_id)] * 20)
    cluster.run_for(1)
    assert cluster.genesis.markets == (FINER,)


@pytest.mark.long
def test_approval_above_the_pending_limit_is_refused_unless_forced():
    cluster, markets = cluster_of(), [gb.Market(f"H{hour}") for hour in range(MAX_PENDING + 1)]
    for market in markets[:-1]:
        cluster.approve(0, gb.ListMarket(market))
    for _ in ("unsealed", "sealed"):
        with pytest.raises(gb.UsageError, match="64 of this witness's approvals are pending"):
            cluster.approve(0, gb.ListMarket(markets[-1]))
        cluster.run_for(1)
    cluster.approve(0, gb.ListMarket(markets[-1]), force=True)
    cluster.run_for(1)
    assert [listing.market for listing in cluster.peers[1].listings] == markets[1:]


@pytest.mark.long
def test_removing_a_witness_drops_its_approvals_and_may_complete_a_quorum():
    cluster, jam = cluster_of(5, witnesses=5), gb.Market("JAM")
    approve(cluster, SOL, (0, 1, 2))
    approve(cluster, jam, (0, 1, 4))
    cluster.propose(gb.Remove(cluster.peers[4].peer_id))
    cluster.run_for(2)
    cluster.crash(4)
    assert cluster.genesis.markets == (ONE, SOL)
    assert [(listing.market, listing.missing) for listing in cluster.peers[3].listings] == [
        (jam, 1)
    ]
    assert cluster.peers[3].place(limit(market="SOL")).state == "open"
    check_replay(cluster)


def test_history_is_retained_for_a_bounded_number_of_forced_checkpoints():
    cluster = cluster_of(1, witnesses=1)
    (peer,) = cluster.peers
    _, taker = peer.place([limit("sell", 5), limit("buy", 5)])
    trades = peer.trades("ONE")
    for count in range(MAX_HISTORY_INTERVALS + 1):
        assert peer.trades("ONE") == trades and len(peer.fills("ONE", since=0)) == 2
        assert peer.outcome(taker.receipt.command_id) is not None
        approve(cluster, gb.Market("ONE", Decimal(1) / 2 ** (count + 1)))
    assert (peer.trades("ONE"), peer.ledger("ONE")) == ([], trades)
    assert len(peer.replica.checkpoints) == MAX_HISTORY_INTERVALS + 1


def test_listing_approval_is_not_a_membership_change():
    cluster = cluster_of()
    cluster.approve(0, gb.ListMarket(SOL))
    (entry,) = cluster.peers[0].replica.logs[cluster.peers[0].peer_id].entries
    assert list(approvals_in([entry])) == []


@pytest.mark.parametrize(
    ("market", "message"),
    [
        (ONE, "is listed like this already"),
        (gb.Market("ONE", "2"), "a size that divides this"),
        ("TEA", r"write ListMarket\(Market\(symbol\)\)"),
    ],
)
def test_impossible_listing_is_refused_with_the_reason(market, message):
    with pytest.raises(gb.UsageError, match=message):
        cluster_of().approve(0, gb.ListMarket(market))


def test_market_with_funds_needs_no_conversion_while_no_key_is_replaced():
    cluster = cluster_of(1, witnesses=1)
    approve(cluster, gb.Market("TEA", funds={cluster.peers[0].peer_id: gb.Funds(5, 500)}))
    replica = cluster.peers[0].replica
    assert not replica.table.changes(replica.genesis.market("TEA"))


def test_pending_approval_is_behind_only_until_new_revisions_are_followed():
    cluster = cluster_of(2, witnesses=2)
    approve(cluster, FINER)
    listings = OwnApprovals(cluster.peers[0].replica, cluster.peers[0].peer_id, list).listings
    assert not listings.is_behind
    approve(cluster, SOL, witnesses=(0, 1))
    assert listings.is_behind
    listings.follow_revisions()
    assert not listings.is_behind


def test_new_symbol_is_listed_as_soon_as_its_seal_is_applied(monkeypatch):
    cluster, listed = cluster_of(1, witnesses=1), []
    apply_seal = SealedReplica.seal

    def seal(replica, *arguments):
        apply_seal(replica, *arguments)
        listed.append(replica.genesis.lists("SOL"))

    monkeypatch.setattr(SealedReplica, "seal", seal)
    approve(cluster, SOL)
    assert listed == [True]
