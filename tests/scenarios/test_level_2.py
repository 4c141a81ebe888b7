"""The rules of protocol level 2 in simulated networks, checked against the reference model."""

import copy
import pickle
from contextlib import nullcontext
from datetime import UTC, datetime
from unittest.mock import patch

import pytest
from oracles.judge import judge
from support.levels import starting_at_level_1
from support.scenario import limit
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.cli.replay.tape import replay_tape
from gossipbook.consensus import level_consent
from gossipbook.encoding import encode
from gossipbook.framework.interface import Submit
from gossipbook.replica.approval_payload import NO_OP_APPROVAL
from gossipbook.sim import Cluster
from gossipbook.storage.tape import write_tape

pytestmark = pytest.mark.long

GUEST, QUORUM = keypair(9).peer_id, (0, 1, 2)
ONE, CAPPED = gb.Market("ONE"), gb.Market("ONE", max_open_orders=1)
HALT = gb.ListMarket(gb.Market("ONE", closes=gb.HALTED))
REOPEN = gb.ListMarket(ONE, clear="closes")
HOURS = gb.ListMarket(gb.Market("ONE", closes=datetime(2030, 1, 1, tzinfo=UTC)))
CAP = gb.ListMarket(CAPPED)


def network(market=ONE, *, peers=4, witnesses=4, level=2, every=1_000):
    """Return a cluster with one seal."""
    with nullcontext() if level == 2 else starting_at_level_1():
        genesis = gb.Genesis("club", [market], checkpoint_every=every)
        cluster = Cluster(genesis, peers=peers, witnesses=witnesses, seed=1)
        cluster.run_for(2)
    fill(cluster, 1)
    assert levels(cluster) == {level}
    return cluster


def fill(cluster, count):
    cluster.submit(0, [gb.MarketOrder("ONE", "buy", quantity=1)] * count)
    cluster.run_for(1)


def approve(cluster, witnesses, *changes):
    for change in changes:
        for index in witnesses:
            cluster.approve(index, change, force=True)
        cluster.run_for(2)


def withdraw(cluster, index, subject):
    cluster.withdraw_approvals(index, subject)
    cluster.run_for(1)


def restart(cluster, index):
    cluster.crash(index)
    cluster.restart(index)
    cluster.run_for(4)


def levels(cluster):
    return {peer.protocol_level for peer in cluster.peers}


def requested(peer):
    return [event.change for event in peer.events if isinstance(event, gb.ApprovalRequested)]


# ---------------------------------------------------------------- raising the level


def test_new_network_reaches_level_2_although_its_witnesses_link_after_its_first_seals():
    cluster = Cluster(gb.Genesis("club", [ONE]), peers=5, witnesses=4, seed=1, dialable=[4])
    with patch.object(level_consent.LevelConsent, "has_quorum", False):  # no tunnel is open yet
        cluster.run_for(2)
        for _ in range(3):
            fill(cluster, 1)
    assert levels(cluster) == {1}
    fill(cluster, 1)
    cluster.run_for(3)
    assert levels(cluster) == {2}


def test_restarted_network_with_one_seal_is_not_taken_for_a_new_one():
    cluster = network(peers=2, witnesses=1, level=1)
    restart(cluster, 0)
    assert levels(cluster) == {1}
    judge(cluster)


def test_consent_outlasts_pruning_and_a_restart():
    cluster = network(level=1, every=16)
    approve(cluster, [1, 2], gb.Upgrade(level=2))
    for _ in range(4):
        fill(cluster, 16)
    witness = cluster.peers[1]
    assert witness.replica.logs[witness.peer_id].entries == []
    restart(cluster, 1)
    assert (levels(cluster), len(witness.upgrade.ready)) == ({1}, 2)
    approve(cluster, [3], gb.Upgrade(level=2))
    fill(cluster, 1)
    assert levels(cluster) == {2}
    judge(cluster)


def test_level_1_refuses_the_new_changes_and_ignores_them_if_signed():
    cluster = network(level=1)
    last = cluster.peers[3]
    for change in (CAP, gb.Demote(last.peer_id)):
        with pytest.raises(gb.UsageError, match="needs protocol level 2"):
            cluster.approve(0, change)
    with pytest.raises(gb.UsageError, match="needs protocol level 2"):
        cluster.withdraw_approvals(0, "ONE")
    approve(cluster, [0], HALT, gb.Admit(GUEST))
    early = [7, GUEST], [8, b"ONE"], [9, last.peer_id], [4, CAPPED.fields(), 1]
    for payload in (*map(encode, early), NO_OP_APPROVAL):
        for index in QUORUM:
            cluster._driver.give(cluster.peers[index], Submit(-1, (), payload))
        cluster.run_for(1)
    assert (levels(cluster), last.genesis.markets) == ({1}, (ONE,))
    assert [pending.missing for pending in (*last.listings, *last.membership.proposals)] == [2, 2]
    judge(cluster)


# ---------------------------------------------------------------- halts


@pytest.mark.parametrize(("level", "prevailing"), [(1, HOURS), (2, HALT)])
def test_approval_from_before_a_halt_undoes_it_only_at_level_1(level, prevailing):
    cluster = network(level=level)
    cluster.partition({2})
    approve(cluster, QUORUM, HOURS)
    approve(cluster, [0, 1, 3], HALT)
    cluster.heal()
    cluster.run_for(10)
    assert cluster.genesis.market("ONE") == prevailing.market
    judge(cluster)


def test_void_approvals_stay_void_when_the_market_returns_to_their_base():
    cluster = network()
    approve(cluster, [3], HOURS)
    approve(cluster, QUORUM, HALT, REOPEN)
    approve(cluster, [0, 1], HOURS)
    assert cluster.genesis.market("ONE") == ONE
    assert requested(cluster.peers[3])[-1] == HOURS, "its void approval is no answer"
    judge(cluster)


def test_halt_is_renewed_after_new_hours():
    cluster = network()
    approve(cluster, [3], HALT)
    approve(cluster, QUORUM, HOURS)
    approve(cluster, [0, 1], HALT)
    assert cluster.genesis.market("ONE") == HALT.market
    judge(cluster)


# ---------------------------------------------------------------- late answers

ENDINGS = {
    "made and reverted": lambda cluster: (
        approve(cluster, [1, 2], HOURS),
        approve(cluster, QUORUM, REOPEN),
    ),
    "overruled": lambda cluster: approve(cluster, QUORUM, HALT),
    "withdrawn": lambda cluster: withdraw(cluster, 0, "ONE"),
    "proposed anew": lambda cluster: (withdraw(cluster, 0, "ONE"), approve(cluster, [0], HOURS)),
    "before a restart": lambda cluster: (withdraw(cluster, 0, "ONE"), restart(cluster, 3)),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_answer_to_an_ended_request_signs_nothing(ending):
    cluster = network()
    slow = cluster.peers[3]
    approve(cluster, [0], HOURS)
    (change,) = requested(slow)
    ENDINGS[ending](cluster)
    for answer in (change, copy.copy(change), pickle.loads(pickle.dumps(change))):
        cluster.approve(3, answer)
    assert slow.replica.head(slow.peer_id).length == 0
    approve(cluster, [3], HOURS)
    assert slow.replica.head(slow.peer_id).length == 1, "an equal change is a new proposal"
    judge(cluster)


def test_pickled_answer_to_an_open_request_counts_after_a_renewal_and_a_restart():
    cluster = network()
    approve(cluster, [0, 1], HALT)
    saved = pickle.dumps(requested(cluster.peers[3])[0])
    approve(cluster, QUORUM, CAP)
    restart(cluster, 3)
    approve(cluster, [3], pickle.loads(saved))
    assert cluster.genesis.market("ONE").closes == gb.HALTED
    judge(cluster)


# ---------------------------------------------------------------- withdrawal and demotion


@pytest.mark.parametrize(
    ("change", "subject"), [(HALT, "ONE"), (gb.Remove(GUEST), GUEST)], ids=["market", "key"]
)
def test_withdrawn_approval_is_neither_counted_nor_renewed_nor_requested(change, subject):
    cluster = network()
    first = cluster.peers[0]
    approve(cluster, [0, 1], change)
    withdraw(cluster, 0, subject)
    approve(cluster, [2], change)
    approve(cluster, QUORUM, CAP)
    assert change not in requested(first)
    restart(cluster, 0)
    assert [pending.missing for pending in (*first.listings, *first.membership.proposals)] == [1]
    judge(cluster)


@pytest.mark.parametrize("subject", ["TWO", b"short", None])
def test_withdrawal_about_an_unknown_subject_is_refused(subject):
    cluster = network(peers=1, witnesses=1)
    with pytest.raises(gb.UsageError):
        cluster.withdraw_approvals(0, subject)
    judge(cluster)


def test_demoted_witness_keeps_its_orders_and_loses_its_approvals():
    cluster = network()
    last = cluster.peers[3]
    order = last.place(limit("buy", 1))
    approve(cluster, [3], HALT, gb.Remove(GUEST))
    approve(cluster, QUORUM, gb.Demote(last.peer_id), CAP)
    assert last.peer_id not in last.membership.witnesses
    approve(cluster, QUORUM, gb.Admit(last.peer_id, witness=True))
    assert (last.listings, last.membership.proposals) == ([], [])
    assert last.order(order.order.order_id).state == "open"
    judge(cluster)


def test_last_witness_survives_the_demotion_of_all():
    cluster = network(peers=2, witnesses=2)
    for peer in cluster.peers:
        cluster.approve(0, gb.Demote(peer.peer_id))
    for peer in cluster.peers:
        cluster.approve(1, gb.Demote(peer.peer_id))
    cluster.run_for(2)
    last = cluster.peers[1]
    assert last.membership.witnesses == (last.peer_id,)
    with pytest.raises(gb.UsageError, match="would change nothing"):
        cluster.approve(1, gb.Demote(last.peer_id))
    judge(cluster)


# ---------------------------------------------------------------- the cap, checkpoints and tapes


def test_lowered_cap_cancels_nothing_and_rejects_only_orders_that_can_rest():
    cluster = network(peers=2, witnesses=1)
    witness, member = cluster.peers
    first, _ = cluster.submit(1, [limit("buy", 1), limit("buy", 2)])
    witness.place(limit("sell", 9))
    approve(cluster, [0], CAP)
    assert member.place(limit("buy", 9)).reason == "too-many-orders"
    assert member.place(gb.MarketOrder("ONE", "buy", quantity=1)).state == "filled"
    cluster.submit(1, gb.ReplaceOrder(first.order_id, price=3))
    assert sorted(order.price for order in member.orders("ONE")) == [2, 3]
    approve(cluster, [0], gb.ListMarket(ONE, clear="max_open_orders"))
    assert member.place(limit("buy", 9)).state == "open"
    cluster.run_for(1)
    judge(cluster)


@pytest.mark.parametrize("level", [1, 2])
def test_removal_forces_a_checkpoint_at_level_2_also_on_a_tape(level, tmp_path):
    cluster = network(peers=2, witnesses=2, level=level)
    peer, path = cluster.peers[0], tmp_path / "tape"
    approve(cluster, [0, 1], gb.Remove(GUEST))
    assert (peer.checkpoint is not None) == (level == 2)
    fill(cluster, 1)
    with path.open("wb") as file:
        entries = peer.replica.merged_entries()
        write_tape(file, peer.genesis, entries, seals=peer.final_seals, book_root=peer.root)
    assert path.read_bytes().startswith(b"gossipbook tape %d" % (level + 2))
    assert replay_tape(str(path), check_signatures=True, trades=None, as_json=True)
    judge(cluster)


@pytest.mark.parametrize(("level", "tables"), [(1, 3), (2, 1)])
def test_checkpoint_repeats_unchanged_funds_only_at_level_1(level, tables):
    funded = gb.Market("ONE", funds={GUEST: gb.Funds(5, 500)})
    cluster = network(funded, peers=2, witnesses=1, level=level)
    approve(cluster, [0], HALT, REOPEN, HALT)
    extension = cluster.peers[1].replica.checkpoints[-1].extension
    assert extension.encode().count(GUEST) == tables
    assert {market.funds for market in extension.revisions} == {funded.funds}
    judge(cluster)


@pytest.mark.parametrize("market", [CAPPED, ONE])
def test_continuation_keeps_the_level_and_the_cap(market):
    cluster = network(market, peers=2, witnesses=1)
    assert cluster.peers[1].place(limit("buy", 1)).state == "open"
    cluster.crash(0)
    cluster.crash(1)
    continued = cluster.continue_network(0)
    for index in (0, 1):
        cluster.restart(index, network=continued)
    cluster.run_for(10)
    assert levels(cluster) == {2}
    reason = cluster.peers[1].place(limit("buy", 1)).reason
    assert reason == ("too-many-orders" if market == CAPPED else None)
