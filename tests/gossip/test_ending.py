"""Witnesses list a market: the network goes on with it, and nobody has to stop."""

from __future__ import annotations

import pytest
from twins.scenario import limit

import gossipbook as gb
from gossipbook.gossip.ending import LINGER_US
from gossipbook.replica.membership import approvals_in
from gossipbook.sim import Cluster
from gossipbook.sim.checkers import check_equal

ONE, SOL, FINER = gb.Market("ONE"), gb.Market("SOL", "0.01"), gb.Market("ONE", "0.10", "0.5")


def cluster_of(peers: int, *, every: int = 1_000, seed: int = 1) -> Cluster:
    genesis = gb.Genesis("club", [ONE], checkpoint_every=every)
    link = gb.sim.Link(latency=(0.01, 0.04))
    cluster = Cluster(genesis, peers=peers, witnesses=4, seed=seed, link=link, watched=True)
    cluster.run_for(1)
    return cluster


def trade(cluster: Cluster, seconds: float) -> None:
    """Each peer in turn places a sale that rests, and two orders that trade."""
    until_s, count = cluster.now + seconds, 0
    while cluster.now < until_s:
        index = count % len(cluster.peers)
        if cluster.peers[index].alive:
            cluster.submit(index, [limit("sell", 9), limit("buy", 5), limit("sell", 5)])
        cluster.run_for(0.02)
        count += 1


def list_market(cluster: Cluster, market: gb.Market, witnesses: int = 3) -> None:
    for index in range(witnesses):
        cluster.approve(index, gb.ListMarket(market))
        trade(cluster, 0.3)


def everybody_goes_on(cluster: Cluster) -> bool:
    return {peer.genesis.network_id for peer in cluster.correct_peers} == {
        cluster.genesis.network_id
    } and cluster.genesis.continues is not None


@pytest.mark.long
def test_under_load_each_order_is_there_once_and_sol_is_traded() -> None:
    cluster = cluster_of(6)
    list_market(cluster, SOL)
    trade(cluster, 2)
    assert everybody_goes_on(cluster)
    cluster.run_for(3)
    placed = [receipt for receipt in cluster.receipts if receipt.order_id.index == 0]
    for peer in cluster.peers:
        resting = {order.order_id for order in peer.book("ONE").orders}
        assert resting == {receipt.order_id for receipt in placed}
    check_equal(cluster)
    assert cluster.peers[5].place(limit("sell", 25, market="SOL")).state == "open"


def test_every_final_trade_is_told_once() -> None:
    cluster = cluster_of(4)
    list_market(cluster, SOL)
    trade(cluster, 1)
    cluster.run_for(3)
    for peer in cluster.peers:
        final = [event for update in peer.updates for event in update.final]
        trades = [event.command_id for event in final if isinstance(event, gb.Trade)]
        assert len(trades) == len(set(trades)) == len(cluster.receipts) // 3


def test_positions_go_on_in_finer_units() -> None:
    cluster = cluster_of(4)
    list_market(cluster, FINER)
    cluster.run_for(4)
    assert cluster.genesis.markets == (FINER,)
    count = len(cluster.receipts) // 3
    bought = sum(peer.position("ONE").bought for peer in cluster.peers)
    assert bought == count
    half = gb.LimitOrder("ONE", "buy", price="9.10", quantity="0.5")
    assert cluster.peers[0].place(half).state == "filled"


def test_a_change_of_members_that_waits_for_approvals_goes_on_waiting() -> None:
    cluster, new = cluster_of(4), gb.Keypair.from_seed(bytes(32)).peer_id
    cluster.approve(0, gb.Admit(new))
    list_market(cluster, SOL)
    cluster.run_for(2)
    assert [proposal.missing for proposal in cluster.peers[3].membership.proposals] == [2]
    for index in (1, 2):
        cluster.approve(index, gb.Admit(new))
    cluster.run_for(1)
    assert new in cluster.peers[3].membership.witnesses


def test_two_of_four_are_not_enough() -> None:
    cluster = cluster_of(4)
    list_market(cluster, SOL, witnesses=2)
    cluster.run_for(2)
    assert cluster.genesis.markets == (ONE,)
    (listing,) = cluster.peers[3].listings
    assert (listing.market, len(listing.approved_by), listing.missing) == (SOL, 2, 1)


@pytest.mark.long
def test_approvals_outlive_checkpoints() -> None:
    cluster = cluster_of(4, every=20)
    for index in range(3):
        cluster.approve(index, gb.ListMarket(SOL))
        trade(cluster, 2)
        assert cluster.peers[0].replica.checkpoints[0].number > 0
    cluster.run_for(2)
    assert everybody_goes_on(cluster)


def test_who_hears_of_it_last_is_waited_for() -> None:
    cluster = cluster_of(6)
    cluster.partition({5})
    for index in range(3):
        cluster.approve(index, gb.ListMarket(SOL))
    cluster.run_for(LINGER_US / 2e6)
    cluster.heal()
    cluster.run_for(5)
    assert everybody_goes_on(cluster)


def test_a_peer_that_was_away_needs_the_new_network_and_nothing_else() -> None:
    cluster = cluster_of(6)
    late = cluster.submit(5, limit("sell", 7))
    cluster.crash(5)
    list_market(cluster, SOL)
    cluster.run_for(3)
    cluster.restart(5, network=cluster.genesis)
    cluster.run_until_converged(20)
    assert cluster.peers[5].order(late.order_id).state == "open"
    cluster.run_for(2)
    assert cluster.peers[0].order(late.order_id).final


def test_a_witness_that_restarts_at_that_moment_goes_along() -> None:
    for moment in range(0, 300, 30):
        cluster = cluster_of(4, seed=moment)
        for index in range(3):
            cluster.approve(index, gb.ListMarket(SOL))
        cluster.run_for(moment / 1_000)
        cluster.crash(2)
        cluster.restart(2)
        cluster.run_for(5)
        assert cluster.genesis.continues is not None
        if cluster.peers[2].network != cluster.genesis:  # it had not the last seal yet
            cluster.crash(2)
            cluster.restart(2, network=cluster.genesis)
        cluster.run_until_converged(20)
        assert cluster.peers[2].place(limit("sell", 25, market="SOL")).state == "open"


def test_versions_that_know_only_changes_of_members_see_no_approval() -> None:
    cluster = cluster_of(4)
    cluster.approve(0, gb.ListMarket(SOL))
    (entry,) = cluster.peers[0].replica.logs[cluster.peers[0].peer_id].entries
    assert list(approvals_in([entry])) == []
    cluster.run_for(1)
    assert cluster.peers[1].membership == cluster.peers[1].membership.of(cluster.genesis)


@pytest.mark.parametrize(
    ("market", "message"),
    [(ONE, "is listed like this already"), (gb.Market("ONE", "2"), "a size that divides this")],
)
def test_what_cannot_be_listed_is_refused_at_once(market: gb.Market, message: str) -> None:
    with pytest.raises(gb.UsageError, match=message):
        cluster_of(4).approve(0, gb.ListMarket(market))
