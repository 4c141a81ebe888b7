"""Updates and the web feed give the reason for each rollback, in a simulated network."""

from datetime import timedelta

from reference.authors import TestAuthor
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.genesis import time_at
from gossipbook.services.web.feed import MarketFeed
from gossipbook.sim import Cluster, peer_key
from gossipbook.storage.restoring import new_replica

WITNESS, SELLER, BUYER = 0, 1, 2
START_MS = 1_767_225_600_000


def order(side: gb.Side, price: int = 8, **options) -> gb.LimitOrder:
    return gb.LimitOrder("TEA", side, price=price, quantity=1, **options)


def network(checkpoint_every: int = 16_384) -> Cluster:
    genesis = with_witness_terms(
        gb.Genesis("reasons", [gb.Market("TEA")]), checkpoint_every=checkpoint_every
    )
    cluster = Cluster(genesis, peers=3, witnesses=1, watched=True)
    cluster.run_for(1)
    return cluster


def trade_without_the_witness(cluster: Cluster, *offers: gb.LimitOrder) -> None:
    cluster.partition([WITNESS])
    for offer in offers:
        cluster.submit(SELLER, offer)
    cluster.run_for(0.3)
    cluster.submit(BUYER, order("buy"))
    cluster.run_for(0.3)
    assert cluster.peers[BUYER].trades("TEA")


def reasons_after_healing(cluster: Cluster) -> list[str]:
    cluster.heal()
    cluster.run_until_converged()
    cluster.run_for(1)  # equal books need not be final yet
    updates = cluster.peers[BUYER].updates
    return [reason for update in updates for reason in update.reasons.values()]


def test_expiry_during_a_stall_is_the_reason_in_updates_and_in_the_feed() -> None:
    cluster = network()
    trade_without_the_witness(cluster, order("sell", expires=timedelta(seconds=2)))
    buyer = cluster.peers[BUYER]
    (trade,), feed, seen = buyer.trades("TEA"), MarketFeed(buyer, "TEA", "1m"), len(buyer.updates)
    cluster.run_for(5)
    assert reasons_after_healing(cluster) == ["expired"]
    for update in buyer.updates[seen:]:
        feed.note(update)
    text = "an order expired before the trade became final"
    assert feed.changes()["reasons"] == [{"id": trade.id, "reason": "expired", "text": text}]


def test_close_during_a_stall_is_the_reason() -> None:
    cluster = network()
    closes = time_at(cluster.peers[0].running.local_ms + 4_000)
    cluster.propose(gb.ListMarket(gb.Market("TEA", closes=closes)))
    cluster.run_for(2)
    trade_without_the_witness(cluster, order("sell"))
    cluster.run_for(5)
    assert reasons_after_healing(cluster) == ["market-closed"]


def test_newer_order_that_is_sealed_first_is_the_reason() -> None:
    cluster = network()
    cluster.submit(SELLER, order("sell"))
    cluster.run_for(1)
    trade_without_the_witness(cluster)
    cluster.submit(WITNESS, order("buy"))
    cluster.run_for(1)
    assert reasons_after_healing(cluster) == ["reordered"]


def test_revision_is_the_reason() -> None:
    cluster = network()
    trade_without_the_witness(cluster, order("sell"))
    cluster.approve(
        WITNESS, gb.ListMarket(gb.Market("TEA", funds={peer_key(WITNESS): gb.Funds(1, 1)}))
    )
    cluster.run_for(1)
    assert reasons_after_healing(cluster) == ["market-revised"]


def test_removal_of_the_seller_is_the_reason() -> None:
    keys = [peer_key(index) for index in range(3)]
    genesis = gb.Genesis("reasons", [gb.Market("TEA")], members=keys, witnesses=keys)
    cluster = Cluster(genesis, peers=3, witnesses=1, watched=True)
    cluster.run_for(1)
    trade_without_the_witness(cluster, order("sell"))
    cluster.approve(WITNESS, gb.Remove(cluster.peers[SELLER].peer_id))
    cluster.run_for(1)
    cluster.leave(SELLER)
    assert reasons_after_healing(cluster) == ["author-ended"]


def test_fork_of_the_seller_is_the_reason() -> None:
    genesis = gb.Genesis("reasons", [gb.Market("TEA")], start=START_MS)
    seller, twin, buyer = (TestAuthor(number, genesis) for number in (1, 1, 2))
    entries = [
        author.write(
            Placement(0, side, price=price, quantity=1, order_type=GTC), hlc=START_MS + at_ms << 16
        )
        for author, side, price, at_ms in [
            (seller, SELL, 8, 1),
            (buyer, BUY, 8, 2),
            (twin, SELL, 9, 3),
        ]
    ]
    replica, now_ms = new_replica(genesis), START_MS + 10
    replica.watched = True
    for entry in entries:
        replica.add([entry], local_ms=now_ms)
        (update,) = replica.apply_pending(now_us=0, local_ms=now_ms)
    assert [*update.reasons.values()] == ["author-ended"]


def test_state_sync_is_the_reason() -> None:
    cluster = network(checkpoint_every=64)
    cluster.submit(SELLER, order("sell"))
    cluster.run_for(1)
    trade_without_the_witness(cluster)
    for _ in range(8):
        cluster.submit(WITNESS, [order("buy"), order("sell", 1)] * 40 + [order("buy")])
        cluster.run_for(1)
    assert reasons_after_healing(cluster) == ["state-sync"]


def test_repair_is_the_reason() -> None:
    cluster = network()
    cluster.submit(SELLER, order("sell"))
    cluster.run_for(1)
    trade_without_the_witness(cluster)
    market = cluster.peers[BUYER].replica.market("TEA")
    market.engine._history.lots[-1] += 1
    assert [*market.rebuild(watched=True).reasons.values()] == ["repaired"]


def test_cap_is_the_reason_if_a_late_order_leaves_another_resting() -> None:
    cluster = network()
    cluster.approve(WITNESS, gb.ListMarket(gb.Market("TEA", max_open_orders=1)))
    cluster.run_for(1)
    cluster.partition([WITNESS])
    cluster.submit(WITNESS, order("buy", 6))
    cluster.submit(BUYER, order("buy", 5))
    cluster.run_for(0.3)
    trade_without_the_witness(cluster, order("sell", 5), order("sell"))
    assert "too-many-orders" in reasons_after_healing(cluster)
