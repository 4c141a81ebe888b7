"""A witness is notified once of each change that awaits it, at a limited rate."""

from unittest.mock import Mock

import pytest
from support.scenario import limit
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.signing import approval_requests
from gossipbook.sim import Cluster

KEY, OTHER = keypair(8).peer_id, keypair(9).peer_id
GENESIS = gb.Genesis("club", [gb.Market("TEA", "0.1", funds={KEY: gb.Funds(5, 500)})])
HALT = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))
REOPEN = gb.ListMarket(gb.Market("TEA"), clear="closes")
RAISE = gb.ListMarket(gb.Market("TEA", funds={KEY: gb.Funds(5, 900)}))


def cluster_of(witnesses=4):
    cluster = Cluster(GENESIS, peers=witnesses + 1, witnesses=witnesses)
    cluster.peers[-1].place(limit(market="TEA"))
    cluster.run_for(1)
    return cluster


def approve(cluster, witnesses, *changes):
    for change in changes:
        for index in witnesses:
            cluster.approve(index, change)
    cluster.run_for(1)


def requests(peer):
    return [event for event in peer.events if isinstance(event, gb.ApprovalRequested)]


@pytest.mark.parametrize(
    "change",
    [
        gb.Admit(KEY, True),
        gb.Remove(KEY),
        gb.Replace(KEY, OTHER),
        gb.Name(KEY, "kim"),
        gb.ListMarket(
            gb.Market("JAM", "0.5"), clear=("funds", "opens", "closes", "max_open_orders")
        ),
        gb.ListMarket(gb.Market("TEA", "0.01")),
        gb.ListMarket(gb.Market("TEA"), clear="funds"),
        HALT,
        RAISE,
    ],
    ids=str,
)
def test_only_the_other_witnesses_are_asked_to_approve_a_change(change):
    cluster = cluster_of()
    cluster.approve(0, change, force=True)
    cluster.run_for(1)
    first, second, third, _, member = cluster.peers
    (request,) = requests(second)
    assert (request.change, request.approved_by) == (change, (first.peer_id,))
    assert request.missing == (1 if isinstance(change, gb.Name) else 2)
    assert (requests(first), requests(third), requests(member)) == ([], [request], [])


def test_change_is_announced_once_despite_further_approvals_and_renewals():
    cluster = cluster_of()
    approve(cluster, [0], HALT)
    approve(cluster, [1], HALT)
    approve(cluster, [0, 1, 2], RAISE)
    assert [request.change for request in requests(cluster.peers[3])].count(HALT) == 1
    approve(cluster, [3], requests(cluster.peers[3])[0].change)
    market = cluster.genesis.market("TEA")
    assert (market.closes, market.funds[KEY]) == (gb.HALTED, (5, 900))


def test_second_halt_is_announced_too():
    cluster = cluster_of(2)
    for change in (HALT, REOPEN, HALT):
        approve(cluster, [0], change)
        approve(cluster, [1], change)
    assert [request.change for request in requests(cluster.peers[1])] == [HALT, REOPEN, HALT]


def test_witness_that_was_offline_is_asked_only_for_what_is_still_pending():
    cluster = cluster_of()
    cluster.crash(3)
    for index in range(3):
        approve(cluster, [index], RAISE)
    approve(cluster, [0], HALT)
    cluster.restart(3)
    cluster.run_for(5)
    assert [request.change for request in requests(cluster.peers[3])] == [HALT]


@pytest.mark.long
def test_byzantine_witness_can_neither_flood_a_witness_nor_crowd_out_another():
    cluster = cluster_of()
    for number in range(100):
        cluster.approve(0, gb.ListMarket(gb.Market(f"M{number}")), force=True)
        cluster.run_for(0.1)
    assert len(requests(cluster.peers[3])) in (32, 33)
    approve(cluster, [1], HALT)
    assert requests(cluster.peers[3])[-1].change == HALT
    before = len(requests(cluster.peers[3]))
    cluster.run_for(120)
    assert len(requests(cluster.peers[3])) == before + 2


def test_change_beyond_the_rate_is_announced_when_its_retry_is_due(monkeypatch):
    cluster = cluster_of()
    approve(cluster, [0], gb.Name(KEY, "kim"), gb.Name(OTHER, "lee"))
    monkeypatch.setattr(approval_requests, "AT_ONCE", 1)
    monkeypatch.setattr(approval_requests, "INTERVAL_S", 1)
    witness, outbox = cluster.peers[1], Mock()
    announcer = approval_requests.ApprovalRequests(
        Mock(own_id=witness.peer_id, replica=witness.replica, outbox=outbox),
        approvals=witness.running.own_approvals,
    )
    for now_us, count in ((0, 1), (4_999_999, 1), (5_000_000, 2)):
        outbox.now_us = now_us
        announcer.after_step()
        assert outbox.emit.call_count == count


def test_halt_that_also_restores_a_default_does_not_hide_a_plain_halt():
    cluster = cluster_of()
    approve(cluster, [0, 1, 2], gb.ListMarket(gb.Market("TEA", "0.1", self_trade="cancel-both")))
    approve(cluster, [0], gb.ListMarket(gb.Market("TEA", self_trade="allow", closes=gb.HALTED)))
    approve(cluster, [1], HALT)
    assert requests(cluster.peers[3])[-1].approved_by == (cluster.peers[1].peer_id,)
