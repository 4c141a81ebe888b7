"""Continuation in the simulator: a network that lost its quorum restarts from the witnesses' signed
final vote states (last words).
"""

import pytest
from support.scenario import limit

import gossipbook as gb
from gossipbook.replica.recovery_mark import LAST_WORD_SIGNED
from gossipbook.sim import Cluster
from gossipbook.sim.checkers import check_equal


@pytest.mark.long
@pytest.mark.parametrize("holds_more", [False, True])
def test_network_continues_after_two_of_five_witnesses_lose_their_stores(holds_more: bool) -> None:
    """``holds_more``: the last peer has orders that the creator of the successor network lacks."""
    cluster = Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=6, witnesses=5, seed=1)
    cluster.run_for(1)
    for index in range(6):
        cluster.peers[index].place(limit("sell", 10 + index, market="TEA"))
    for index in (3, 4):
        cluster.crash(index)
        cluster.restart(index, "lost")
    cluster.run_for(5)
    late = cluster.submit(5, limit("sell", 30, 7, market="TEA"))
    traded = cluster.submit(5, limit("sell", 5, market="TEA"))
    cluster.submit(2, limit("buy", 5, market="TEA"))
    cluster.run_for(60)
    assert not cluster.peers[0].is_final(late)
    if holds_more:
        cluster.partition({5})
        unseen = cluster.submit(5, limit("sell", 31, market="TEA"))
        cluster.submit(5, gb.CancelOrder(late.order_id))
    for index in range(6):
        cluster.leave(index)
    with pytest.raises(gb.UsageError, match="has lost its votes"):
        cluster.last_word(3)
    words = [cluster.last_word(1)]
    terms = cluster.genesis.changed(markets=[gb.Market("TEA"), gb.Market("SOL")])
    network = cluster.continue_network(0, terms, words)
    cluster.heal()
    for index in range(6):
        cluster.restart(index, network=network)
    cluster.run_for(3)
    cluster.run_until_converged(20)
    outcome = cluster.peers[5].order(traded.order_id)
    assert outcome.state == "filled", "the author still has the order's outcome"
    assert outcome.final != holds_more
    if holds_more:
        cluster.run_for(1)
        assert cluster.peers[0].order(unseen.order_id).state == "open"
        assert cluster.peers[5].order(late.order_id).state == "cancelled"
    else:
        assert cluster.peers[5].place(limit("buy", 30, 7, market="TEA")).state == "filled"
    assert cluster.peers[2].place(limit("buy", 5, market="SOL")).state == "open"
    cluster.run_until_converged(20)
    check_equal(cluster)


def test_last_word_and_continuation_require_a_stopped_peer() -> None:
    cluster = Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=4, witnesses=4)
    with pytest.raises(gb.UsageError, match="peer 1 is running"):
        cluster.last_word(1)
    with pytest.raises(gb.UsageError, match="peer 0 is running"):
        cluster.continue_network(0)


@pytest.mark.long
def test_witness_never_votes_again_after_signing_its_last_word() -> None:
    """A change of witnesses lets a witness vote again if it had lost its votes, but not if it has
    signed its last word.
    """
    cluster = Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=6, witnesses=5)
    cluster.run_for(1)
    cluster.leave(1)
    cluster.last_word(1)
    cluster.restart(1)
    for index in (0, 2, 3, 4):
        cluster.approve(index, gb.Admit(cluster.peers[5].peer_id))
    cluster.run_for(20)
    assert len(cluster.peers[1].replica.sealed.membership.witnesses) == 6
    assert cluster.peers[1].running.finality.consensus.eligibility.standing.name == "ABSTAINS"
    assert cluster.peers[1].store.votes_from == LAST_WORD_SIGNED


def test_witness_votes_after_store_loss_if_the_quorum_is_all_witnesses() -> None:
    cluster = Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=3, witnesses=3, seed=1)
    cluster.run_for(1)
    cluster.peers[0].place(limit("sell", 5, market="TEA"))
    for index in (1, 2):
        cluster.crash(index)
        cluster.restart(index, "lost")
        cluster.run_for(5)
        cluster.peers[0].place(limit("sell", 5, market="TEA"))
    for index in range(3):
        cluster.leave(index)
    assert cluster.last_word(1) and cluster.last_word(2)
    assert cluster.continue_network(1), "the peer's own last word is sufficient"
