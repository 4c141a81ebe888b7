"""``SimulatedPeer.place`` behaves like ``Peer.place``."""

import pytest
from support.scenario import limit

import gossipbook as gb

SEALED = gb.Genesis("placing", [gb.Market("ONE")])


def test_placing_orders_returns_their_outcomes() -> None:
    cluster = gb.sim.Cluster(SEALED, peers=3, seed=1, witnesses=1)
    assert cluster.peers[2].place(limit("sell", 10, 2)).state == "open"
    results = cluster.peers[1].place([limit("buy", 10), limit("buy", 9)])
    assert [result.state for result in results] == ["filled", "open"]
    assert results[0].average_price == 10
    cluster.crash(0)
    with pytest.raises(gb.NotConverged, match="final"):
        cluster.peers[1].place(limit(), deadline=2)
