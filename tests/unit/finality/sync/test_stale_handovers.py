"""State sync while the linked peers have certified different checkpoints."""

import pytest
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.finality.messages import encode_message
from gossipbook.finality.sync.state_sync import Handovers
from gossipbook.sim import SentMessage

GENESIS = with_witness_terms(gb.Genesis("stale", [gb.Market("ONE")]), checkpoint_every=8)
FILLER = [gb.MarketOrder("ONE", "buy", quantity=1)] * GENESIS.checkpoint_every


@pytest.mark.parametrize("is_forged", [False, True])
def test_older_checkpoint_is_ignored_and_forged_one_closes_the_link(is_forged: bool) -> None:
    """The new peer is already downloading a later checkpoint when the older one is offered."""
    cluster = gb.sim.Cluster(GENESIS, peers=1, witnesses=1)
    witness = cluster.peers[0]
    witness.place(FILLER)
    cluster.run_for(1)
    older = witness.replica.checkpoints[-1]
    certificate = witness.running.finality.checkpoints.certificates[older.number]
    for _ in range(3):
        witness.place(FILLER)
    cluster.run_for(1)
    witness.outgoing = lambda data: SentMessage(0, 0, 0, (), data).kind != "Chunk"
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(1)
    assert (
        max(newcomer.running.finality.checkpoints.certificates)
        > older.number
        > newcomer.finality.seal
    )

    ((link, _),) = cluster.links_of(0)
    contents = older.contents.encode() + b"\0" * is_forged
    cluster.send_raw(0, link, encode_message(Handovers(contents, (certificate,))))
    cluster.run_for(0.1)
    assert newcomer.peers() == ([] if is_forged else [witness.peer_id])
