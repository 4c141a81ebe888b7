"""The outcomes of a peer's own orders survive pruning."""

from collections.abc import Callable

import pytest
from support.repetition import repeated
from support.scenario import trade

import gossipbook as gb
from gossipbook.replica.history import pruned

GENESIS = gb.Genesis("past", [gb.Market("ONE"), gb.Market("TWO")], checkpoint_every=20)


def cut_off(cluster: gb.sim.Cluster) -> None:
    cluster.partition([3])


def stay_online(cluster: gb.sim.Cluster) -> None:
    assert cluster.peers[3].alive


def stop(cluster: gb.sim.Cluster) -> None:
    cluster.leave(3)


@pytest.mark.long
@pytest.mark.parametrize("disturb", [stay_online, cut_off, stop])
@pytest.mark.parametrize("seed", repeated(range(8)))
def test_newest_closed_orders_survive_pruning_and_state_sync(
    seed: int, disturb: Callable[[gb.sim.Cluster], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pruned, "MAX_CLOSED", 8)
    cluster = gb.sim.Cluster(GENESIS, peers=5, seed=seed, witnesses=4)
    cluster.run_for(0.5)
    ours = [receipt.order_id for receipt in trade(cluster, 60, at=[0, 1, 3], seed=seed)[2::3]]
    cluster.run_for(1)
    ended = [
        order for order in map(cluster.peers[3].order, ours) if order and order.state != "open"
    ]
    disturb(cluster)
    trade(cluster, 80, at=[0, 1, 2], seed=seed + 1)
    if not cluster.peers[3].alive:
        cluster.restart(3)
    cluster.heal()
    cluster.run_until_converged(30)
    peer = cluster.peers[3]
    assert peer.replica.checkpoints[0].number > 0, "nothing was pruned"
    closed = peer.orders(closed=True)
    assert closed == sorted(closed, key=lambda order: order.order_id.seq)
    assert all(peer.order(order.order_id) == order for order in closed)
    # Orders that closed while the peer was offline may be unknown to it.
    known = {order.order_id: order for order in closed}
    assert len(ended) >= 8, "too few orders closed for this test"
    assert [known.get(order.order_id) for order in ended[-3:]] == ended[-3:]
    assert peer.orders(closed=True, last=3) == closed[-3:]
    for market in ("ONE", "TWO"):
        of_market = [order for order in closed if order.order_id.market == market]
        assert peer.orders(market, closed=True) == of_market
