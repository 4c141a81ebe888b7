"""A network with frequent checkpoints, for tests of readers across absences and listings."""

from support.geneses import with_witness_terms

import gossipbook as gb

TEA = gb.Market("TEA", tick_size="0.01")
FINER_TEA = gb.Market("TEA", tick_size="0.001", lot_size="0.5")
CO_OP = with_witness_terms(gb.Genesis("co-op", [TEA, gb.Market("JAM")]), checkpoint_every=64)

FILLER = [gb.MarketOrder("JAM", "buy", quantity=1)] * CO_OP.checkpoint_every
"""Enough orders to trigger a checkpoint. They never trade."""

CHECKPOINTS = 4
"""After this many checkpoints, earlier history is pruned and an offline peer needs state sync."""


def co_op() -> gb.sim.Cluster:
    """Return a simulated cluster of one witness and one member, with ``peer.updates`` enabled."""
    cluster = gb.sim.Cluster(CO_OP, peers=2, witnesses=1, watched=True)
    cluster.run_for(1)
    return cluster


def with_families(*families: gb.Market) -> gb.Genesis:
    genesis = gb.Genesis("co-op", [*CO_OP.markets, *families], members=[gb.sim.peer_key(0)])
    return with_witness_terms(genesis, checkpoint_every=CO_OP.checkpoint_every)


def tea(side: gb.Side, price: str, quantity: int | str) -> gb.LimitOrder:
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity)


def pass_checkpoints(witness: gb.sim.SimulatedPeer) -> None:
    for _ in range(CHECKPOINTS):
        witness.place(FILLER)


async def pass_live_checkpoints(witness: gb.Peer) -> None:
    for _ in range(CHECKPOINTS):
        await witness.place(FILLER)
