"""Names and key successions in simulated networks: every peer has them, and keeps them."""

import pytest

import gossipbook as gb
from gossipbook.sim import Cluster

SIDES = "buy", "sell"
GUEST = gb.Keypair.from_seed(b"g" * 32).peer_id


def network(peers=5, witnesses=4, *, checkpoint_every=24, seed=0):
    genesis = gb.Genesis("club", [gb.Market("TEA")], checkpoint_every=checkpoint_every)
    cluster = Cluster(genesis, peers=peers, witnesses=witnesses, seed=seed)
    cluster.run_for(2)
    return cluster


def approve(cluster, witnesses, change, **options):
    for index in witnesses:
        cluster.approve(index, change, **options)
    cluster.run_for(1)


def prune(cluster, index=0):
    """Trade until the peer has pruned all that is sealed now."""
    replica = cluster.peers[index].replica
    number = replica.sealed.number
    while replica.checkpoints[0].number <= number:
        cluster.submit(
            index, [gb.LimitOrder("TEA", side, price=1, quantity=1) for side in SIDES * 6]
        )
        cluster.run_for(0.5)


def replace_key(cluster, index, witnesses):
    """Give a peer a new key, and return its old and its new one."""
    old = cluster.peers[index].peer_id
    cluster.crash(index)
    cluster.restart_with_new_key(index)
    new = cluster.peers[index].peer_id
    approve(cluster, witnesses, gb.Replace(old, new))
    return old, new


def newcomer(cluster):
    peer = cluster.peers[cluster.join()]
    cluster.run_for(5)
    assert peer.replica.checkpoints[0].number > 0, "it was to skip history"
    return peer


def names_of(cluster, key):
    return {peer.all_names.get(key) for peer in cluster.peers if peer.alive}


def test_name_holds_once_two_of_four_witnesses_approve():
    cluster = network()
    approve(cluster, [0], gb.Name(GUEST, "gina"))
    assert names_of(cluster, GUEST) == {None}
    assert cluster.peers[4].membership.approvals == () and cluster.peers[4].listings == []
    approve(cluster, [3], gb.Name(GUEST, "gina"))
    assert names_of(cluster, GUEST) == {"gina"}
    cluster.propose(gb.Name(GUEST, "Abby"))
    cluster.run_until_converged()
    assert names_of(cluster, GUEST) == {"Abby"}


@pytest.mark.parametrize("checkpoint_every", [1, 2, 8, 9, 24])
def test_newcomer_to_an_idle_network_gets_the_roster(checkpoint_every):
    cluster = network(checkpoint_every=checkpoint_every)
    approve(cluster, [0, 1], gb.Name(cluster.peers[4].peer_id, "erin"))
    old, new = replace_key(cluster, 4, range(3))
    prune(cluster)
    cluster.run_for(2)
    peer = newcomer(cluster)
    assert peer.keys_of(old) == (new, old) and peer.all_names == {old: "erin", new: "erin"}
    assert peer.replica.unstated_keys() == []
    number = peer.replica.sealed.number
    cluster.run_for(10)
    assert peer.replica.sealed.number == number, "the repetitions must end"
