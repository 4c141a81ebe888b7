"""An order whose time is over has ended for good once a seal says so, if need be an empty one."""

from __future__ import annotations

from datetime import timedelta

import gossipbook as gb
from gossipbook.sim import Cluster

TEA = gb.Genesis("ends", [gb.Market("TEA"), gb.Market("RUM")])
LATEST_S = 2.0
"""A command may be dated back by so much; after that nobody can trade with what has ended."""


def quoting(*lives_s: float, witnesses: int = 4) -> Cluster:
    """A quiet network of five in which orders rest that end after so long."""
    cluster = Cluster(TEA, peers=5, seed=3, witnesses=witnesses)
    cluster.run_for(1)
    quotes = [
        gb.LimitOrder("TEA", "buy", price=1, quantity=1, expires=timedelta(seconds=life_s))
        for life_s in lives_s
    ]
    if quotes:
        cluster.submit(4, quotes)  # one entry, so one seal covers them
    return cluster


def seals(cluster: Cluster) -> list[int]:
    return [peer.replica.sealed.number for peer in cluster.peers]


def shown(cluster: Cluster, nth: int = 0) -> set[tuple[str, bool]]:
    """(state, final) of an order, at all peers."""
    order_id = cluster.receipts[nth].order_id
    statuses = [peer.order(order_id) for peer in cluster.peers]
    return {(status.state, status.final) for status in statuses if status}


def test_an_order_ends_by_the_clock_and_for_good_with_one_empty_seal() -> None:
    cluster = quoting(1)
    cluster.run_for(0.9)
    assert shown(cluster) == {("open", True)} and seals(cluster) == [1] * 5
    cluster.run_for(LATEST_S)
    assert shown(cluster) == {("cancelled", False)} and seals(cluster) == [1] * 5
    cluster.run_for(0.5)
    assert shown(cluster) == {("cancelled", True)} and seals(cluster) == [2] * 5
    assert not cluster.peers[0].final_seals[-1].seal.logs
    votes = cluster.peers[0].running.statistics.sent_count["Votes"]
    cluster.run_for(60)
    assert seals(cluster) == [2] * 5, "an idle market stays idle"
    assert cluster.peers[0].running.statistics.sent_count["Votes"] == votes


def test_a_seal_that_comes_anyway_is_enough() -> None:
    cluster = quoting(1)
    cluster.run_for(3.5 - 0.55)
    cluster.submit(3, gb.LimitOrder("RUM", "buy", price=1, quantity=1))
    cluster.run_for(5)
    assert seals(cluster) == [2] * 5 and shown(cluster) == {("cancelled", True)}


def test_a_seal_soon_after_the_end_leaves_it_open_since_an_earlier_order_may_come() -> None:
    cluster = quoting(2)
    cluster.run_for(0.5)
    cluster.partition({3, 4})
    cluster.run_for(1.4)
    taker = gb.MarketOrder("TEA", "sell", quantity=1)
    cluster.submit(3, taker)  # just before the end, and only peer 4 hears of it
    cluster.run_for(0.2)
    cluster.submit(0, gb.LimitOrder("RUM", "buy", price=1, quantity=1))
    cluster.run_for(0.5)
    quote, peer = cluster.receipts[0], cluster.peers[0]
    status = peer.order(quote.order_id)
    assert status is not None and (status.state, status.final) == ("cancelled", False)
    assert seals(cluster)[:3] == [2] * 3 and not peer.is_final(quote)
    cluster.heal()
    cluster.run_for(2)
    assert shown(cluster) == {("filled", True)} and peer.is_final(quote)


def test_witnesses_refuse_an_empty_seal_that_ends_nothing() -> None:
    cluster = quoting(60)
    cluster.run_for(1)
    leader = cluster.peers[0].running.witnessing.sealing.leader(0)
    (liar,) = [peer for peer in cluster.peers if peer.peer_id == leader]
    liar.running.witnessing._next_seal.ends_order_by = lambda _: True  # type: ignore[method-assign]
    liar.running.witnessing._next_seal.next_end_due_ms = lambda: 0  # type: ignore[method-assign]
    liar.running.witnessing._advance()
    cluster.run_for(10)
    assert liar.running.witnessing.sealing.signed, "it has proposed one"
    assert seals(cluster) == [1] * 5


def test_an_order_is_open_again_if_the_clock_was_an_hour_ahead() -> None:
    cluster = quoting(600, witnesses=0)
    (peer, *_), order_id = cluster.peers, cluster.receipts[0].order_id
    cluster.run_for(1)
    for offset_s, state in ((0, "open"), (3_600, "cancelled"), (0, "open")):
        cluster.set_clock_offset(0, offset_s)
        cluster.run_for(30)
        status = peer.order(order_id)
        assert status is not None and status.state == state


def test_a_market_without_such_orders_is_never_looked_at() -> None:
    cluster = quoting()
    cluster.submit(4, gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    cluster.run_for(10)
    assert seals(cluster) == [1] * 5
    outboxes = [peer.running._outbox for peer in cluster.peers]
    assert {outbox.due_us(name) for outbox in outboxes for name in ("ends", "seal an end")} == {
        None
    }
