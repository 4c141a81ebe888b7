"""Memory corruption never reaches a stored checkpoint, and is repaired even though the matching
engine's book is reused after a checkpoint.
"""

from datetime import UTC, datetime

import pytest
from support.corruptions import DETECTED, ENCODED, INHERITED, REPLACED, Corruption
from support.geneses import with_witness_terms
from support.scenario import events_of, limit

import gossipbook as gb
from gossipbook.replica.checkpoint import Checkpoint

GENESIS = with_witness_terms(gb.Genesis("corrupt", [gb.Market("ONE")]), checkpoint_every=100)
FAR_FUTURE = datetime(2100, 1, 1, tzinfo=UTC)


def cluster_with_asks(peers: int) -> gb.sim.Cluster:
    """Return a cluster with 71 asks. The best price level is long enough to have its own tree."""
    cluster = gb.sim.Cluster(GENESIS, peers=peers, witnesses=peers, seed=1)
    cluster.run_for(0.5)
    asks = [
        gb.LimitOrder("ONE", "sell", price=price, quantity=5, expires=FAR_FUTURE)
        for price in [200] * 70 + [201]
    ]
    cluster.submit(0, asks)
    cluster.run_for(1.5)
    return cluster


def corrupted_cluster(peers: int, corruption: Corruption) -> gb.sim.Cluster:
    """Corrupt peer 0 and trade until the next checkpoint."""
    cluster = cluster_with_asks(peers)
    replica = cluster.peers[0].replica
    number = replica.checkpoints[-1].number
    corruption(replica.market("ONE").engine)
    cluster.peers[0].corrupted = True
    cluster.submit(0, [limit("buy", 100)] * 40)
    cluster.run_for(0.6)
    assert replica.checkpoints[-1].number > number
    return cluster


def assert_stores_only_certified(cluster: gb.sim.Cluster, witness: int) -> None:
    """Trade until peer 0's store begins with a checkpoint made after the corruption."""
    first = cluster.peers[0].replica.checkpoints[-1].number
    stored: dict[int, Checkpoint] = {}

    def note_stored(cluster: gb.sim.Cluster) -> None:
        if checkpoint := cluster.peers[0].store.checkpoint:
            stored[id(checkpoint)] = checkpoint

    cluster.on_step(note_stored)
    cluster.submit(0, [limit("buy", 99)] * 120)
    cluster.run_for(4)
    assert max(checkpoint.number for checkpoint in stored.values()) >= first
    certificates = cluster.peers[witness].running.finality.checkpoints.certificates
    for checkpoint in stored.values():
        assert checkpoint.vouched.contents_hash == certificates[checkpoint.number].contents_hash


@pytest.mark.parametrize("name", [*DETECTED, *REPLACED])
def test_lone_witness_heals_a_corrupt_structure_at_the_checkpoint(name: str) -> None:
    """A lone witness cannot be outvoted, so its checkpoint must be correct at once."""
    intact = corrupted_cluster(1, lambda engine: None).peers[0].replica
    replica = corrupted_cluster(1, (DETECTED | REPLACED)[name]).peers[0].replica
    assert replica.checkpoints[-1] == intact.checkpoints[-1]
    assert replica.rebuilt_count == (name in DETECTED)
    assert replica.book_root() == intact.book_root()
    replica.market("ONE").engine.check()


@pytest.mark.parametrize("is_encoded_first", [False, True])
def test_corrupt_price_level_is_repaired_without_affecting_checkpoints(
    is_encoded_first: bool,
) -> None:
    def run(corruption: Corruption) -> tuple[list[int], list[Checkpoint]]:
        cluster = cluster_with_asks(1)
        replica, rebuilds, checkpoints = cluster.peers[0].replica, [], []
        # Into the last quarter of the 100 commands, to the checkpoint, and to the next.
        for step, count in enumerate((10, 30, 110)):
            if step == is_encoded_first:
                corruption(replica.market("ONE").engine)
                cluster.peers[0].corrupted = True
            cluster.submit(0, [limit("buy", 100)] * count)
            cluster.run_for(0.6)
            rebuilds.append(replica.rebuilt_count)
            checkpoints.append(replica.checkpoints[-1])
        return rebuilds, checkpoints

    rebuilds, checkpoints = run(DETECTED["volume"])
    assert rebuilds == ([0, 0, 1] if is_encoded_first else [1, 1, 1])
    assert checkpoints == run(lambda engine: None)[1]
    assert len({checkpoint.number for checkpoint in checkpoints}) == 3


@pytest.mark.long
@pytest.mark.parametrize("name", [*ENCODED, *INHERITED])
def test_witness_with_corrupt_state_stores_only_certified_checkpoints(
    name: str,
) -> None:
    cluster = corrupted_cluster(4, (ENCODED | INHERITED)[name])
    assert_stores_only_certified(cluster, witness=1)
    cluster.run_until_converged(10)
    assert "healed" in [event.status for event in events_of(cluster, 0, gb.Divergence)]
    at_others = [event for index in (1, 2, 3) for event in events_of(cluster, index, gb.Divergence)]
    assert {event.status for event in at_others} <= {"claimed"}
    ours, theirs = (peer.replica.market("ONE").engine for peer in cluster.peers[:2])
    assert ours.snapshot() == theirs.snapshot()
    assert ours.digest().root == theirs.digest().root
    ours.check()
