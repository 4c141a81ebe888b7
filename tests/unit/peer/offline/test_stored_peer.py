"""Loading a stopped peer from its store restores the finalized history. This holds even if an
author has forked, and the sealed branch is not the stored one.
"""

import pytest
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.scenario import cluster_of, trade

from gossipbook.genesis import Genesis, Market
from gossipbook.gossip.framework.interface import Persist
from gossipbook.log.clock import Instant
from gossipbook.log.entry import signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.seal import FINAL, NO_SEAL, Seal, SealedLog, Vote
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.peer.offline.stored_peer import StoredPeer
from gossipbook.randomness import SeededRandom
from gossipbook.replica.stored import StoredState
from gossipbook.sim.checkers import replay

KEYS = [TestAuthor(number).author for number in (1, 2, 3, 4)]
GENESIS = Genesis("witnessed", [Market("AAA"), Market("BBB")], KEYS, START_MS, witnesses=KEYS)
NETWORK = GENESIS.network_id
WITNESSES = [TestAuthor(number, GENESIS) for number in (1, 2, 3, 4)]


def sealed_branch(votes: int = 3) -> tuple[StoredState, list[bytes]]:
    """Return a store in which an author has forked at entry 2, and the entry ids of the sealed
    branch. The stored log follows the other branch.
    """
    trunk = TestAuthor(4, GENESIS)
    for step in range(4):
        trunk.write(buy(10 + step), hlc=at(step))
    branch = trunk.branch(2)
    branch_entry = branch.write(sell(11), hlc=at(9))
    proof = prove_fork(NETWORK, signed_header(branch_entry), signed_header(trunk.entries[2]))
    assert proof is not None
    seal = Seal.make(
        NETWORK, 1, NO_SEAL, START_MS + 99, [SealedLog(trunk.author, 3, branch_entry.id)]
    )
    return StoredState(
        entries=list(trunk.entries),
        proofs=[proof],
        clock_high_water=at(9),
        own_length=0,
        votes_from=1,
        asides=[branch_entry],
        seals=[seal],
        votes=[
            Vote(1, 0, FINAL, seal.id, witness.author).signed_by(witness.keypair, NETWORK)
            for witness in WITNESSES[:votes]
        ],
    ), [entry.id for entry in branch.entries]


def test_stored_peer_restores_sealed_fork_branch() -> None:
    stored, ids = sealed_branch()
    peer = StoredPeer(GENESIS, KEYS[0], stored)
    assert [final.seal for final in peer.final_seals] == stored.seals
    assert [entry.id for entry in peer.replica.merged_entries()] == ids
    (trade,) = peer.trades("AAA")  # a self-trade that exists only on this branch
    assert trade.price == 11


def test_restarted_peer_restores_sealed_fork_branch() -> None:
    stored, ids = sealed_branch()
    keypair = WITNESSES[0].keypair
    protocol = GossipProtocol(GENESIS, keypair, random=SeededRandom(1), stored=stored)
    assert protocol.replica.sealed.number == 1
    assert [entry.id for entry in protocol.replica.merged_entries()] == ids
    now = Instant(0, START_MS * 1_000 + 60_000_000)
    written = [output for output in protocol.start(now) if isinstance(output, Persist)]
    assert protocol.write_queue._unsaved == [] == written, "stored data must not be rewritten"


@pytest.mark.parametrize("votes", [0, 2])
def test_seal_without_quorum_is_not_final(votes: int) -> None:
    stored, ids = sealed_branch(votes)
    peer = StoredPeer(GENESIS, KEYS[0], stored)
    assert peer.final_seals == []
    assert [entry.id for entry in peer.replica.merged_entries()] == ids[:2]


@pytest.mark.long
def test_stored_peer_matches_running_peer() -> None:
    cluster = cluster_of(5, seed=2, witnesses=4)
    trade(cluster, 40, at=[0, 1, 2, 3, 4])
    cluster.equivocate(3)
    trade(cluster, 40, at=[0, 1, 2, 4])
    cluster.run_for(2)
    cluster.run_until_converged(10)
    cluster.run_for(1)  # let all writes finish
    running = cluster.peers[0]
    stored = StoredPeer(cluster.genesis, running.peer_id, running.store)
    assert [final.seal for final in stored.final_seals] == [
        final.seal for final in running.final_seals
    ]  # a certificate may have gained a vote
    assert stored.root == running.root
    assert stored.trades("ONE", final=True) == running.trades("ONE", final=True) != []
    assert replay(stored)["ONE"].digest().root == running.book("ONE").root
    offline, live = stored.finality, running.finality
    assert offline is not None and live is not None
    assert (offline.seal, offline.needed, offline.witnesses) == (live.seal, 3, 3)
    assert (live.needed, live.witnesses, offline.present) == (3, 3, 0)
