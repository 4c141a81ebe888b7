"""``SimulatedPeer.place`` behaves like ``Peer.place``."""

import pytest
from support.geneses import with_witness_terms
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


@pytest.mark.long
@pytest.mark.parametrize(("quantity", "state"), [(2, "filled"), (3, "open")])
def test_result_has_the_fills_that_a_state_sync_has_skipped(quantity: int, state: str) -> None:
    genesis = with_witness_terms(gb.Genesis("outage", SEALED.markets), checkpoint_every=20)
    link = gb.Link(latency=(0.05, 0.05))
    cluster = gb.sim.Cluster(genesis, peers=2, seed=1, witnesses=1, link=link)
    seller, buyer = cluster.peers
    seller.place([limit("sell", 8), limit("sell", 9)])
    cluster.run_for(3)
    cluster.submit(1, limit("buy", 9, quantity), client_id=1)
    cluster.run_for(0.08)  # the order has arrived, but its seal has not
    cluster.partition({1})
    for _ in range(8):
        seller.place([limit("sell", 90), limit("buy", 90)] * 10)
        cluster.run_for(3)
    cluster.heal()
    result = buyer.place(limit("buy", 9, quantity), client_id="1")
    assert (result.state, [fill.price for fill in result.fills]) == (state, [8, 9])
    assert buyer.trades("ONE", own=True) == []
