"""Names and key successions in simulated networks: every peer has them, and keeps them."""

import pytest
from support.geneses import with_witness_terms
from support.repetition import repeated
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.replica.membership import MAX_APPROVALS
from gossipbook.sim import Cluster

SIDES = "buy", "sell"
GUEST = gb.Keypair.from_seed(b"g" * 32).peer_id


def network(peers=5, witnesses=4, *, checkpoint_every=24, seed=0):
    genesis = with_witness_terms(
        gb.Genesis("club", [gb.Market("TEA")]), checkpoint_every=checkpoint_every
    )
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


@pytest.mark.long
@pytest.mark.parametrize("checkpoint_every", repeated([24, 1, 2, 8, 9], in_ci=2))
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


@pytest.mark.long
def test_network_without_a_roster_signs_nothing_unasked():
    cluster = network()
    prune(cluster)
    peer = newcomer(cluster)
    assert list(peer.replica.logs) == [cluster.peers[0].peer_id]


@pytest.mark.long
@pytest.mark.parametrize("checkpoint_every", repeated([24, 1]))
def test_roster_survives_pruning_and_a_restart_of_every_peer(checkpoint_every):
    cluster = network(checkpoint_every=checkpoint_every)
    approve(cluster, [0, 1], gb.Name(GUEST, "gina"))
    old, new = replace_key(cluster, 4, range(3))
    approve(cluster, [2], gb.Name(new, "erin"))
    cluster.run_for(3)  # the peer with the new key catches up
    prune(cluster)
    for peer in cluster.peers:
        cluster.crash(peer.index)
    for peer in cluster.peers:
        cluster.restart(peer.index)
        assert (peer.all_names, peer.keys_of(old)) == ({GUEST: "gina"}, (new, old))
    cluster.run_for(5)
    approve(cluster, [3], gb.Name(new, "erin"))
    assert names_of(cluster, old) == {"erin"}, "a proposal survives too"


@pytest.mark.long
@pytest.mark.parametrize("store", ["kept", "lost"])
@pytest.mark.parametrize("checkpoint_every", repeated([24, 2]))
def test_witness_that_was_away_catches_up_on_the_roster(store, checkpoint_every):
    cluster = network(checkpoint_every=checkpoint_every)
    approve(cluster, [0, 1], gb.Name(GUEST, "gina"))
    cluster.crash(3)
    approve(cluster, [0, 1], gb.Name(GUEST, "Abby"))
    prune(cluster)
    cluster.restart(3, store, rejoin=store == "lost")
    cluster.run_for(10)
    assert names_of(cluster, GUEST) == {"Abby"}


@pytest.mark.long
def test_witness_with_another_proposal_still_backs_the_present_name():
    cluster = network()
    approve(cluster, [0, 1], gb.Name(GUEST, "gina"))
    for index in range(3):
        approve(cluster, [index], gb.Name(GUEST, f"idea{index}"))
    approve(cluster, [2], gb.Name(GUEST, "gina"))  # withdraws its proposal
    prune(cluster)
    peer = newcomer(cluster)
    assert peer.all_names == {GUEST: "gina"}
    proposals = peer.replica.roster.proposals(peer.membership)
    assert sorted(change.name for change, _, _ in proposals) == ["idea0", "idea1"]


@pytest.mark.long
def test_statements_of_a_witness_cannot_push_the_roster_behind_a_checkpoint():
    cluster = network()
    approve(cluster, [0, 1], gb.Name(GUEST, "gina"))
    prune(cluster)
    number = cluster.peers[0].replica.sealed.number
    while cluster.peers[0].replica.checkpoints[0].number <= number:
        approve(cluster, [3] * 12, gb.Name(GUEST, "noise"))
    assert newcomer(cluster).all_names == {GUEST: "gina"}


@pytest.mark.long
def test_statements_displace_no_pending_approval():
    cluster = network(checkpoint_every=1_000)
    approve(cluster, [0], gb.Remove(GUEST))
    approve(cluster, [0], gb.ListMarket(gb.Market("JAM")))
    for number in range(2 * MAX_APPROVALS):
        cluster.approve(0, gb.Name(keypair(number).peer_id, f"m{number}"))
    approve(cluster, [0], gb.ListMarket(gb.Market("HAM")))
    peer = cluster.peers[4]
    assert [change for change, _, _ in peer.membership.proposals] == [gb.Remove(GUEST)]
    assert [listing.market.symbol for listing in peer.listings] == ["JAM", "HAM"]


@pytest.mark.long
def test_linked_successor_of_the_only_witness_takes_over_the_roster():
    cluster = network(peers=2, witnesses=1)
    old = cluster.peers[0].peer_id
    approve(cluster, [0], gb.Name(old, "alice"))
    lost, found = replace_key(cluster, 1, [0])
    prune(cluster)
    with pytest.raises(gb.UsageError, match=r"too few witnesses.*never learn the members' names"):
        cluster.approve(0, gb.Replace(old, GUEST))
    heir = newcomer(cluster)
    approve(cluster, [0], gb.Replace(old, heir.peer_id))
    cluster.crash(0)
    prune(cluster, 1)
    peer = newcomer(cluster)
    assert peer.all_names == {old: "alice", heir.peer_id: "alice"}
    assert peer.keys_of(lost) == (found, lost)


@pytest.mark.long
def test_successor_of_the_only_witness_knows_whom_it_succeeds():
    cluster = network(peers=3, witnesses=1)
    prune(cluster)
    cluster.crash(2)
    cluster.restart_with_new_key(2)
    old, new = cluster.peers[0].peer_id, cluster.peers[2].peer_id
    cluster.partition([0, 1], [2])
    approve(cluster, [0], gb.Replace(old, new), force=True)
    cluster.crash(0)
    cluster.heal()
    cluster.run_for(20)
    prune(cluster, 1)
    assert newcomer(cluster).keys_of(old) == (new, old)


@pytest.mark.long
def test_successor_stated_by_hand_can_be_corrected_and_withdrawn():
    cluster = network()
    first, second, peer = cluster.peers[0].peer_id, cluster.peers[1].peer_id, cluster.peers[4]
    approve(cluster, range(3), gb.Remove(GUEST))
    for change, keys in [
        (gb.Replace(GUEST, first), (first, GUEST)),
        (gb.Replace(GUEST, second), (second, GUEST)),
        (gb.Remove(GUEST), (GUEST,)),
    ]:
        approve(cluster, [0, 1], change)
        assert peer.keys_of(GUEST) == keys
        with pytest.raises(gb.UsageError, match="would change nothing"):
            cluster.approve(2, change)


@pytest.mark.long
def test_approval_that_contradicts_the_roster_is_refused():
    cluster = network()
    old, new = replace_key(cluster, 4, range(3))
    approve(cluster, [0, 1], gb.Name(old, "erin"))
    approve(cluster, range(3), gb.Remove(new))
    for change, message in [
        (gb.Replace(old, GUEST), "would change nothing"),
        (gb.Replace(new, old), "not the reverse"),
        (gb.Name(GUEST, "ERIN"), "erin is the name of"),
        (gb.Name(GUEST, "a b"), "is not allowed"),
        (gb.Name(b"short", "gina"), "is not a public key"),
    ]:
        with pytest.raises(gb.UsageError, match=message):
            cluster.approve(0, change)


@pytest.mark.long
def test_continuation_with_new_witnesses_keeps_the_roster():
    """Of the new witnesses only one has a store, and one witness alone may lie."""
    cluster = network()
    old, new = replace_key(cluster, 4, range(3))
    approve(cluster, [0, 1], gb.Name(old, "erin"))
    for peer in cluster.peers:
        cluster.leave(peer.index)
    following = cluster.continue_network(0, words=[cluster.last_word(1), cluster.last_word(2)])
    cluster.restart(0)
    for index in (1, 2, 3):
        cluster.restart(index, "lost", following)
    cluster.run_for(10)
    prune(cluster)
    assert names_of(cluster, new) == {"erin"} and newcomer(cluster).keys_of(old) == (new, old)


def test_repetition_does_not_undo_a_newer_proposal():
    cluster = network()
    approve(cluster, [0], gb.Name(GUEST, "first"))
    peer = cluster.peers[0]
    number = peer.replica.sealed.number
    cluster.submit(1, [gb.LimitOrder("TEA", side, price=1, quantity=1) for side in SIDES * 12])
    while all(vote.number <= number for vote in peer.store.votes):
        cluster.step()
    cluster.approve(0, gb.Name(GUEST, "second"))  # too late for the seal before the checkpoint
    cluster.run_for(2)
    assert peer.replica.checkpoints[-1].number == number + 1
    proposals = peer.replica.roster.proposals(peer.membership)
    assert [change.name for change, _, _ in proposals] == ["second"]


def test_name_that_would_lose_to_an_unsealed_one_is_refused():
    cluster = network(peers=2, witnesses=1)
    cluster.approve(0, gb.Name(GUEST, "zed"))
    with pytest.raises(gb.UsageError, match="is not final yet"):
        cluster.approve(0, gb.Name(GUEST, "abe"))
    cluster.run_for(1)
    approve(cluster, [0], gb.Name(GUEST, "abe"))
    assert names_of(cluster, GUEST) == {"abe"}
