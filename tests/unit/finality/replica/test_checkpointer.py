"""How much history survives changes of the witnesses."""

import pytest

import gossipbook as gb
from gossipbook.finality.replica import checkpointer

pytestmark = pytest.mark.long


def market_with_a_trade(*, resting=0):
    cluster = gb.sim.Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=2, witnesses=1)
    hand_over(cluster, 2)  # which raises the protocol level
    for side in "sell", "buy":
        cluster.peers[0].place(gb.LimitOrder("TEA", side, price=5, quantity=1))
    if resting:
        cluster.peers[0].place([gb.LimitOrder("TEA", "buy", price=1, quantity=1)] * resting)
    return cluster


def hand_over(cluster, count):
    key = cluster.peers[1].peer_id
    for _ in range(count):
        before = cluster.peers[0].membership.witnesses
        cluster.propose(gb.Demote(key) if key in before else gb.Admit(key, witness=True))
        cluster.run_for(2)
        assert cluster.peers[0].membership.witnesses != before


def test_fills_survive_handovers_and_a_restart():
    cluster = market_with_a_trade()
    fills = cluster.peers[0].fills("TEA")
    hand_over(cluster, 24)
    cluster.leave(0)
    cluster.restart(0)
    assert len(fills) == 2 and cluster.peers[0].fills("TEA", since=0) == fills


@pytest.mark.parametrize(("resting", "free"), [(0, 3), (200, 1)])
def test_handovers_beyond_their_budget_count_as_intervals(resting, free, monkeypatch):
    monkeypatch.setattr(checkpointer, "HANDOVER_BUDGET_BYTES", 45_000)
    monkeypatch.setattr(checkpointer, "MAX_HISTORY_INTERVALS", 2)
    cluster = market_with_a_trade(resting=resting)
    hand_over(cluster, free + 2)
    assert cluster.peers[0].trades("TEA")
    hand_over(cluster, 1)
    assert not cluster.peers[0].trades("TEA")
    assert len(cluster.peers[0].replica.checkpoints) == free + 3
