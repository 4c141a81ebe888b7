"""A witness is notified once of each change that awaits it, at a limited rate."""

import pickle
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest
from support.scenario import limit
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.finality.approvals import approval_requests
from gossipbook.sim import Cluster

KEY, OTHER = keypair(8).peer_id, keypair(9).peer_id
GENESIS = gb.Genesis("club", [gb.Market("TEA", "0.1", funds={KEY: gb.Funds(5, 500)})])
LATER = datetime(2100, 1, 1, tzinfo=UTC)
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


@pytest.mark.long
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


@pytest.mark.long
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
@pytest.mark.release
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
        approvals=witness.running.finality.own_approvals,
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


# ---------------------------------------------------------------- answers


def answer(cluster, witnesses, position=0):
    for index in witnesses:
        change = requests(cluster.peers[index])[position].change
        cluster.approve(index, pickle.loads(pickle.dumps(change)))
    cluster.run_for(1)


def policy(name, tick_size="0.1"):
    return gb.ListMarket(gb.Market("TEA", tick_size, self_trade=name))


@pytest.mark.long
@pytest.mark.parametrize(
    ("asked", "meanwhile", "terms"),
    [
        (policy("allow"), HALT, ("0.1", "allow", gb.HALTED)),
        (policy("cancel-both", "0.01"), policy("allow"), ("0.01", "allow", None)),
    ],
)
def test_late_answers_make_the_requested_change_alone(asked, meanwhile, terms):
    cluster = cluster_of()
    approve(cluster, [0, 1, 2], policy("cancel-both"))
    approve(cluster, [0], asked)
    answers = {index: requests(cluster.peers[index])[-1].change for index in (1, 2)}
    approve(cluster, [1, 2, 3], meanwhile)
    cluster.run_for(40)
    for index, change in answers.items():
        approve(cluster, [index], pickle.loads(pickle.dumps(change)))
    market = cluster.genesis.market("TEA")
    assert (str(market.tick_size), market.self_trade, market.closes) == terms


@pytest.mark.long
@pytest.mark.parametrize("is_restarted", [False, True])
def test_answer_to_an_ended_halt_does_not_approve_the_next_one(is_restarted):
    cluster = cluster_of(2)
    approve(cluster, [0], HALT)
    (request,) = requests(cluster.peers[1])
    approve(cluster, [1], HALT)
    approve(cluster, [0, 1], REOPEN)
    approve(cluster, [0], HALT)
    if is_restarted:
        restart(cluster, 1)
    approve(cluster, [1], request.change)
    assert cluster.genesis.market("TEA").closes is None


@pytest.mark.long
def test_answer_about_a_new_market_does_not_approve_its_reopening():
    cluster = cluster_of()
    approve(cluster, [0], gb.ListMarket(gb.Market("JAM")))
    approve(cluster, [1, 2], gb.ListMarket(gb.Market("JAM")))
    approve(cluster, [0, 1, 2], gb.ListMarket(gb.Market("JAM", closes=gb.HALTED)))
    approve(cluster, [0, 1], gb.ListMarket(gb.Market("JAM"), clear="closes"))
    answer(cluster, [3])
    assert cluster.genesis.market("JAM").closes == gb.HALTED


@pytest.mark.long
@pytest.mark.parametrize(
    "winner", [gb.Market("TEA", closes=gb.HALTED), gb.Market("TEA", opens=LATER.replace(day=2))]
)
def test_answer_to_an_overruled_request_signs_nothing(winner):
    cluster = cluster_of()
    approve(cluster, [0], gb.ListMarket(gb.Market("TEA", opens=LATER)))
    approve(cluster, [1, 2, 3], gb.ListMarket(winner))
    answer(cluster, [3])
    assert cluster.peers[3].replica.head(cluster.peers[3].peer_id).length == 1


def cut_off(cluster, index):
    cluster.partition({index})
    while cluster.peers[index].caught_up:
        cluster.run_for(1)


@pytest.mark.long
def test_cut_off_witness_signs_only_the_answers_that_are_still_asked_for():
    cluster = cluster_of()
    first, *_, late, _ = cluster.peers
    jam, rice = gb.ListMarket(gb.Market("JAM")), gb.ListMarket(gb.Market("RICE"))
    approve(cluster, [0], HALT, gb.Remove(KEY), gb.Name(OTHER, "lee"), jam)
    approve(cluster, [0, 1], rice, gb.Remove(OTHER))
    answers = [request.change for request in requests(late)]
    cut_off(cluster, 3)
    for subject in ("TEA", KEY, "JAM"):
        cluster.withdraw_approvals(0, subject)
    approve(cluster, [0, 1, 2], RAISE)  # after which the halt might only await its renewal
    for change in answers:
        cluster.approve(3, change, force=True)
    assert len(late.listings) == 3 and late.replica.head(late.peer_id).length == 0
    cluster.withdraw_approvals(3, OTHER)
    asked = requests(first)
    cluster.heal()
    cluster.run_for(15)
    assert requests(first) == asked and not first.listings
    assert first.genesis.lists("RICE") and not first.replica.is_closed(OTHER)
    assert late.replica.head(late.peer_id).length == 2  # the withdrawal, and the answer for RICE


@pytest.mark.long
def test_held_answer_gives_way_to_a_later_listing_of_the_same_term():
    cluster = cluster_of(2)
    caps = [gb.ListMarket(gb.Market("TEA", max_open_orders=cap)) for cap in (5, 6)]
    approve(cluster, [0], caps[0], HALT)
    cut_off(cluster, 1)
    approve(cluster, [1], *[request.change for request in requests(cluster.peers[1])])
    cluster.approve(1, caps[1], force=True)
    cluster.heal()
    cluster.run_for(15)
    market = cluster.peers[0].genesis.market("TEA")
    assert (market.closes, market.max_open_orders) == (gb.HALTED, None)


def restart(cluster, index):
    cluster.crash(index)
    cluster.restart(index)
    cluster.run_for(3)


@pytest.mark.long
@pytest.mark.parametrize(("change", "subject"), [(HALT, "TEA"), (gb.Remove(KEY), KEY)], ids=str)
@pytest.mark.parametrize("is_proposed_anew", [False, True])
def test_witness_that_withdrew_is_asked_after_a_restart_only_if_proposed_anew(
    change, subject, is_proposed_anew
):
    cluster = cluster_of()
    approve(cluster, [0, 1], change)
    cluster.withdraw_approvals(1, subject)
    cluster.run_for(1)
    cluster.crash(1)
    if is_proposed_anew:
        cluster.withdraw_approvals(0, subject)
        approve(cluster, [0], change)
    cluster.restart(1)
    cluster.run_for(3)
    asked = cluster.peers[1].running.finality.approval_requests.announced()
    assert [request.change for request in asked] == ([change] if is_proposed_anew else [])


@pytest.mark.long
@pytest.mark.parametrize(
    "changes",
    [
        [HALT, REOPEN, HALT],
        [gb.ListMarket(gb.Market(symbol)) for symbol in "ABC"],
        [gb.Remove(keypair(number).peer_id) for number in (7, 8, 9)],
    ],
)
def test_request_counts_against_the_rate_unless_its_change_is_made(monkeypatch, changes):
    monkeypatch.setattr(approval_requests, "AT_ONCE", 1)
    cluster = cluster_of(2)
    for change in changes:
        approve(cluster, [0], change)
        answer(cluster, [1], -1)
    assert len(requests(cluster.peers[1])) == 3
    for number in range(4):
        approve(cluster, [0], gb.ListMarket(gb.Market("TEA", max_open_orders=number + 1)))
        cluster.withdraw_approvals(0, "TEA")
    assert len(requests(cluster.peers[1])) == 3 + 2  # the second by the tokens of a few seconds
