"""Corrupt memory in a family is found and repaired: by its root, or else by its checkpoint."""

from datetime import timedelta

import pytest
from support.geneses import with_witness_terms
from support.scenario import events_of, limit

import gossipbook as gb
from gossipbook.book.payload import SELL
from gossipbook.genesis import time_at

pytestmark = pytest.mark.long

SLOTS = gb.Market("CPU/*", every=timedelta(hours=1), ahead=3, funds=gb.Funds(100, 10_000))
MEMBERS = [gb.sim.peer_key(index) for index in range(4)]
GENESIS = gb.Genesis("grid", [SLOTS, gb.Market("ONE")], MEMBERS)


def after_a_trade(witnesses):
    """Return a cluster in which peer 1 has bought one of five lots from peer 2, and that slot."""
    genesis = with_witness_terms(GENESIS, checkpoint_every=50)
    cluster = gb.sim.Cluster(genesis, peers=4, witnesses=witnesses, seed=1)
    cluster.run_for(0.5)
    slot = SLOTS.slot(time_at(cluster.peers[0].running.local_ms), 2)
    cluster.submit(2, gb.LimitOrder(slot, "sell", price=100, quantity=5, ref="offer"))
    cluster.run_for(0.5)
    cluster.submit(1, limit("buy", market=slot))
    cluster.run_for(3)
    cluster.peers[0].corrupted = True
    return cluster, slot


def shrink_order(engine):
    (order,) = engine._book.orders(SELL)
    order.level.resize(order, -1)
    engine._view = None


def add_lot_in_slot(engine):
    (traded,) = engine._slots._traded.values()
    traded.update({key: (bought + 1, *rest) for key, (bought, *rest) in traded.items()})


@pytest.mark.parametrize("witnesses", [0, 4])
@pytest.mark.parametrize(("corrupt", "side"), [(shrink_order, "sell"), (add_lot_in_slot, None)])
def test_corrupt_order_or_account_is_found_by_comparing_roots(witnesses, corrupt, side):
    cluster, slot = after_a_trade(witnesses)
    victim, buyer = cluster.peers[:2]
    corrupt(victim.replica.market("CPU/*").engine)
    cluster.run_for(30)
    assert victim.root == buyer.root
    assert victim.depth(slot) == ([], [(100, 4, 1)])
    assert victim.available(slot, buyer.peer_id) == (101, 9_900)
    healed = events_of(cluster, 0, gb.Divergence)[-1]
    found = healed.status, healed.market, healed.side, healed.price_ticks
    assert found == ("healed", "CPU/*", side, None)


@pytest.mark.parametrize("witnesses", [1, 4])
def test_corrupt_reference_is_repaired_at_the_next_checkpoint(witnesses):
    cluster, slot = after_a_trade(witnesses)
    victim = cluster.peers[0]
    labels = victim.replica.market("CPU/*").engine._history.labels
    labels.update({key: label.replace(b"offer", b"offal") for key, label in labels.items()})
    for _ in range(3):
        cluster.submit(3, [limit("buy")] * 60)
        cluster.run_for(2)
    for peer in cluster.peers:
        assert [order.ref for order in peer.book(slot).orders] == ["offer"]
        assert [trade.maker_ref for trade in peer.ledger(slot)] == ["offer"]
    assert "healed" in {event.status for event in events_of(cluster, 0, gb.Divergence)}
