"""Equivocation: all correct peers obtain a proof against the author, and nobody else is harmed."""

import pytest
from oracles.judge import judge
from support.repetition import distinct, repeated, soak_except
from support.scenario import cluster_of, events_of, limit, trade

import gossipbook as gb
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.log.entry import MAX_SEQ, encode_run
from gossipbook.sim.adversaries import Equivocator


def assert_correct_peers_have_proofs(cluster: gb.sim.Cluster, *equivocators: int) -> None:
    guilty = sorted(cluster.peers[equivocator].peer_id for equivocator in equivocators)
    for peer in cluster.correct_peers:
        assert [proof.author for proof in peer.proofs()] == guilty
        reported = {event.proof.author for event in events_of(cluster, peer.index, gb.ForkProven)}
        assert reported == set(guilty), "a ForkProven event was emitted"


@pytest.mark.long
@pytest.mark.parametrize("first", distinct([0, 1], in_ci=1))
@pytest.mark.parametrize("lengths", soak_except([(1, 1), (1, 3), (3, 1), (2, 2)], (1, 1), (1, 3)))
def test_peers_get_the_fork_proof_and_converge_whichever_branch_arrives_first(
    first: int, lengths: tuple[int, int]
) -> None:
    cluster = cluster_of(5, seed=first)
    trade(cluster, 20, at=[0, 1, 2, 3, 4])
    equivocator = Equivocator(cluster, 4, lengths=lengths, first=first, head_start_s=0.8)
    equivocator.begin()
    cluster.run_for(0.5)
    heads = [peer.replica.head(equivocator.peer.peer_id) for peer in cluster.correct_peers]
    assert {head.length for head in heads} == {equivocator.seq + lengths[first]}, (
        "one branch so far"
    )
    assert all(head.forked_at is None for head in heads)
    trade(cluster, 20, at=[0, 1, 2, 3])
    cluster.run_for(1)
    cluster.run_until_converged(30)
    assert_correct_peers_have_proofs(cluster, 4)
    heads = [peer.replica.head(equivocator.peer.peer_id) for peer in cluster.correct_peers]
    assert {head.forked_at for head in heads} == {equivocator.seq}
    judge(cluster)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
def test_three_branches_yield_one_fork_proof(seed: int) -> None:
    cluster = cluster_of(5, seed=seed)
    trade(cluster, 10, at=[0, 1, 4])
    cluster.equivocate(4, branches=3)
    trade(cluster, 50, at=[0, 1, 2, 3])
    cluster.run_until_converged(30)
    assert_correct_peers_have_proofs(cluster, 4)
    judge(cluster)


@pytest.mark.long
def test_one_correct_peer_among_equivocators_keeps_its_book() -> None:
    cluster = cluster_of(5, seed=1)
    mine = trade(cluster, 5, at=[0])
    for equivocator in (1, 2, 3, 4):
        cluster.equivocate(equivocator, branches=2 + equivocator % 2)
    mine += trade(cluster, 100, at=[0])
    cluster.run_until_converged(30)
    cluster.run_for(5)
    assert_correct_peers_have_proofs(cluster, 1, 2, 3, 4)
    judge(cluster)
    peer = cluster.peers[0]
    known = {record.command_id for market in ("ONE", "TWO") for record in peer.commands(market)}
    assert {receipt.command_id for receipt in mine} <= known


@pytest.mark.long
def test_two_correct_peers_converge_on_a_lossy_network_with_four_equivocators() -> None:
    cluster = cluster_of(6, seed=2, link=gb.sim.Link(loss=0.3))
    for equivocator in (2, 3, 4, 5):
        cluster.equivocate(equivocator)
    trade(cluster, 50, at=[0, 1])
    cluster.run_until_converged(60)
    cluster.run_for(10)
    assert_correct_peers_have_proofs(cluster, 2, 3, 4, 5)
    judge(cluster)


def test_submit_by_a_forked_witness_raises_identity_forked() -> None:
    cluster = cluster_of(4, witnesses=4)
    cluster.equivocate(3)
    cluster.run_for(3)
    with pytest.raises(gb.IdentityForked, match="new one"):
        cluster.submit(3, limit())


def test_forked_member_goes_on_in_its_next_log() -> None:
    cluster = cluster_of(4, witnesses=1)
    cluster.equivocate(3)
    cluster.run_for(3)
    assert cluster.submit(3, limit()).order_id.seq == 2**48


def test_forked_author_goes_on_in_another_log_without_witnesses() -> None:
    cluster = cluster_of(4, witnesses=0)
    cluster.equivocate(3)
    cluster.run_for(3)
    receipt = cluster.submit(3, limit())
    cluster.run_for(3)
    assert cluster.peers[0].order(receipt.order_id) is not None


def test_fork_proof_reaches_a_late_joiner() -> None:
    cluster = cluster_of(4)
    trade(cluster, 8, at=[0, 3])
    cluster.equivocate(3)
    cluster.run_for(3)
    cluster.crash(3)
    joined = cluster.join()
    cluster.run_for(1)
    cluster.run_until_converged(30)
    assert [proof.author for proof in cluster.peers[joined].proofs()] == [cluster.peers[3].peer_id]
    judge(cluster)


def test_entries_before_the_fork_remain_valid() -> None:
    cluster = cluster_of(5)
    before = trade(cluster, 10, at=[4])
    cluster.run_for(1)
    cluster.equivocate(4)
    cluster.run_for(3)
    cluster.run_until_converged(30)
    known = {
        record.command_id
        for market in ("ONE", "TWO")
        for record in cluster.peers[0].commands(market)
        if record.command_id.seq <= MAX_SEQ // 2  # skip the cancels that closing the log generates
    }
    assert {receipt.command_id for receipt in before} == known


def test_first_peer_to_detect_a_fork_broadcasts_the_proof_at_once() -> None:
    cluster = cluster_of(5, settled_s=2)
    equivocator = Equivocator(cluster, 4, lengths=(1, 1))
    cluster.peers[4].correct = False
    equivocator._sign_branches()
    link = next(link for link, other in cluster.links_of(4) if other == 0)
    for branch in equivocator.histories:
        cluster.send_raw(4, link, encode_message(News((encode_run(branch),))))
    cluster.run_for(0.25)
    assert_correct_peers_have_proofs(cluster, 4)
