"""Checkpoint votes wait for the disk, and peers recover from a certificate without a checkpoint."""

import copy

import pytest
import trio
from oracles.durable_votes import DurableVotes
from support.lies import ORDER, Club, trade_at
from support.repetition import repeated
from support.trio_peers import at_address, keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.messages import decode_message
from gossipbook.finality.sync.state_sync import Chunk

pytestmark = pytest.mark.long

INTERVAL = [gb.MarketOrder("TEA", "buy", quantity=1)] * 8  # resting orders would lengthen it


def watched_club(peers, *, witnesses, seed=1):
    """Return a running network in which every vote that leaves a peer is checked."""
    club = Club(peers, witnesses=witnesses, seed=seed, checkpoint_every=len(INTERVAL))
    watchers = [DurableVotes(club.genesis, peer.peer_id) for peer in club.peers]

    def check(sent):
        message = decode_message(sent.data, max_size=len(sent.data))
        watchers[sent.sender].check(message, club.peers[sent.sender].store)

    club.on_message(check)
    club.run_for(2)
    return club


def add_checkpoints(club, count):
    for _ in range(count):
        club.submit(0, INTERVAL)
        club.run_for(1)


def latest_certified(peer):
    return max(peer.running.finality.checkpoints.certificates)


@pytest.mark.parametrize("witnesses", [2, 4])
def test_checkpoint_vote_waits_until_a_failing_store_has_the_seal(witnesses):
    club = watched_club(witnesses, witnesses=witnesses)
    peer = club.peers[1]
    club.submit_nowait(0, INTERVAL)
    while peer.replica.sealed.number == 0:
        club.step()
    club.set_store_failing(1, True)
    club.run_for(3)
    assert peer.running.finality.checkpoints.has_unsent_vote
    assert latest_certified(club.peers[0]) == (0 if witnesses == 2 else 1)
    club.set_store_failing(1, False)
    club.run_for(3)
    assert not peer.running.finality.checkpoints.has_unsent_vote
    assert [latest_certified(peer) for peer in club.peers] == [1] * witnesses


def test_sole_witness_certifies_her_handover_without_a_further_write():
    club = watched_club(2, witnesses=1)
    founder, successor = club.peers
    club.approve(0, gb.Replace(founder.peer_id, successor.peer_id))
    while founder.replica.sealed.membership.witnesses != (successor.peer_id,):
        club.step()
    club.set_store_failing(0, True)
    club.run_for(1)
    assert latest_certified(successor) == successor.replica.checkpoints[-1].number > 0


@virtual_time
async def test_witness_that_closes_right_after_its_removal_still_signs_the_handover():
    keys, network = [keypair(number).peer_id for number in (1, 2)], gb.MemoryNetwork()
    options = {
        "genesis": gb.Genesis("pair", [gb.Market("TEA")], keys, witnesses=keys),
        "alone": True,
    }
    async with at_address(network, 1, "stays", **options) as stays:
        store = gb.MemoryStore(write_s=0.3)
        async with at_address(network, 2, "goes", "stays", store=store, **options) as goes:
            await until(goes.peers, "the witnesses are linked")
            for peer in goes, stays:
                await peer.approve(gb.Remove(goes.peer_id))
            await until(lambda: len(goes.membership.witnesses) == 1, "the removal is final")
        await trio.sleep(1)
        assert stays.checkpoint is not None


def lose_latest_checkpoint(club):
    """Leave peer 0 only its certificates, and give peer 1 a copy from before the latest checkpoint.
    Any third peer keeps everything, and is stopped. Return the lost seal's number.
    """
    add_checkpoints(club, 4)
    old_copy = copy.deepcopy(club.peers[1].store)
    club.submit(2 % len(club.peers), [*trade_at(20), *INTERVAL])
    club.run_for(1)
    lost, damaged = latest_certified(club.peers[0]), club.peers[0].store
    for index in range(len(club.peers)):
        club.crash(index)
    certificates = list(damaged.vouched)
    damaged.roll_back(0)
    damaged.vouched += certificates
    club.peers[1].store = old_copy
    club.restart(0, rejoin=True)
    club.restart(1)
    return lost


@pytest.mark.parametrize("witnesses", repeated([1, 2], in_ci=1))
def test_witness_takes_older_checkpoint_and_votes_only_after_the_certified_seal(witnesses):
    club = watched_club(3, witnesses=witnesses)
    lost = lose_latest_checkpoint(club)
    witness, other, keeper = club.peers
    club.run_for(5)
    club.submit(1, ORDER)
    club.run_for(40)
    assert witness.replica.checkpoints[0].number > 0
    assert witness.finality.seal == other.finality.seal == lost - 1
    assert not witness.running.finality.consensus.voting.signed
    remedy = witness.running.finality.consensus.witness_monitor.diagnose().remedy
    assert "Start the" in remedy and "continue the network" in remedy

    club.restart(2)
    club.run_until_converged()
    club.run_for(25)
    assert witness.finality.complete and witness.finality.seal > lost
    assert witness.trades("TEA") == keeper.trades("TEA") != []


@pytest.mark.parametrize("witnesses", [1, 2])
def test_network_can_be_continued_if_nobody_has_the_certified_seal(witnesses):
    club = watched_club(2, witnesses=witnesses)
    club._network.message_hooks.clear()  # the watchers know only the first network
    lose_latest_checkpoint(club)
    club.run_for(10)
    club.leave(0)
    club.leave(1)
    network = club.continue_network(0, accept_loss=True)
    for index in 0, 1:
        club.restart(index, network=network)
    club.run_for(5)
    club.submit(1, ORDER)
    club.run_for(5)
    assert all(peer.finality.complete for peer in club.peers)


def test_peer_that_never_sends_the_later_checkpoint_only_delays_the_older_one():
    club = watched_club(3, witnesses=1)
    club.withhold(2, Chunk)
    lost = lose_latest_checkpoint(club)
    club.partition([1], [0, 2])
    club.restart(2)
    witness = club.peers[0]
    assert club.seconds_until(lambda: witness.sync_progress, at_most=10) is not None
    club.partition([0, 1], [2])
    assert club.seconds_until(lambda: witness.finality.seal == lost - 1, at_most=30) is not None
