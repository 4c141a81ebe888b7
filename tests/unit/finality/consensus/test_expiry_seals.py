"""Order expiry becomes final with a seal. In an idle network, witnesses finalize an empty one."""

from datetime import timedelta
from itertools import pairwise

import pytest

import gossipbook as gb
from gossipbook.sim import Cluster

TEA = gb.Genesis("ends", [gb.Market("TEA"), gb.Market("RUM")])
MAX_BACKDATING_S = 2.0
"""The maximum time by which a command may be backdated. Once an order has been expired for this
long, no command can trade with the order.
"""


def quoting(*lifetimes_s: float, witnesses: int = 4, seed: int = 3) -> Cluster:
    """Return an idle cluster of five peers, with resting orders that have these lifetimes."""
    cluster = Cluster(TEA, peers=5, seed=seed, witnesses=witnesses)
    cluster.run_for(1)
    quotes = [
        gb.LimitOrder("TEA", "buy", price=1, quantity=1, expires=timedelta(seconds=lifetime_s))
        for lifetime_s in lifetimes_s
    ]
    if quotes:
        cluster.submit(4, quotes)  # one entry, so one seal covers them
    return cluster


def seals(cluster: Cluster) -> list[int]:
    return [peer.replica.sealed.number for peer in cluster.peers]


def order_states(cluster: Cluster, nth: int = 0) -> set[tuple[str, bool]]:
    """Return the distinct (state, final) pairs that the peers report for an order."""
    order_id = cluster.receipts[nth].order_id
    statuses = [peer.order(order_id) for peer in cluster.peers]
    return {(status.state, status.final) for status in statuses if status}


@pytest.mark.long
def test_order_expiry_is_tentative_until_one_empty_seal_finalizes_it() -> None:
    cluster = quoting(1)
    cluster.run_for(0.9)
    assert order_states(cluster) == {("open", True)} and seals(cluster) == [1] * 5
    cluster.run_for(MAX_BACKDATING_S)
    assert order_states(cluster) == {("cancelled", False)} and seals(cluster) == [1] * 5
    cluster.run_for(0.5)
    assert order_states(cluster) == {("cancelled", True)} and seals(cluster) == [2] * 5
    assert not cluster.peers[0].final_seals[-1].seal.logs
    votes = cluster.peers[0].running.statistics.sent_count["Votes"]
    cluster.run_for(60)
    assert seals(cluster) == [2] * 5, "an idle market stays idle"
    assert cluster.peers[0].running.statistics.sent_count["Votes"] == votes


@pytest.mark.long
def test_consecutive_expiries_share_empty_seals() -> None:
    cluster = quoting(*[1 + number / 100 for number in range(100)])
    cluster.run_for(2 + MAX_BACKDATING_S + 0.5)
    assert order_states(cluster, 99) == {("cancelled", True)}
    times_ms = [final.seal.time_ms for final in cluster.peers[0].final_seals]
    assert len(times_ms) > 3 and min(b - a for a, b in pairwise(times_ms)) >= 200


def test_regular_seal_finalizes_expiry_without_extra_empty_seal() -> None:
    cluster = quoting(1, seed=2)  # the order reaches the leader just before the expiry is due
    cluster.run_for(3.5 - 0.55)
    cluster.submit(3, gb.LimitOrder("RUM", "buy", price=1, quantity=1))
    cluster.run_for(5)
    assert seals(cluster) == [2] * 5 and order_states(cluster) == {("cancelled", True)}


def test_expiry_stays_tentative_while_backdated_order_can_still_arrive() -> None:
    cluster = quoting(2)
    cluster.run_for(0.5)
    cluster.partition({3, 4})
    cluster.run_for(1.4)
    taker = gb.MarketOrder("TEA", "sell", quantity=1)
    cluster.submit(3, taker)  # just before the expiry; only peer 4 receives the order
    cluster.run_for(0.2)
    cluster.submit(0, gb.LimitOrder("RUM", "buy", price=1, quantity=1))
    cluster.run_for(0.5)
    quote, peer = cluster.receipts[0], cluster.peers[0]
    status = peer.order(quote.order_id)
    assert status is not None and (status.state, status.final) == ("cancelled", False)
    assert seals(cluster)[:3] == [2] * 3 and not peer.is_final(quote)
    cluster.heal()
    cluster.run_for(2)
    assert order_states(cluster) == {("filled", True)} and peer.is_final(quote)


def test_witnesses_reject_empty_seal_that_expires_no_order() -> None:
    cluster = quoting(60)
    cluster.run_for(1)
    leader = cluster.peers[0].running.finality.consensus.voting.leader(0)
    (adversary,) = [peer for peer in cluster.peers if peer.peer_id == leader]
    adversary.running.finality.consensus._next_seal.finalizes_expiry_by = lambda _: True  # type: ignore[method-assign]
    adversary.running.finality.consensus._next_seal.next_expiry_due_ms = lambda: 0  # type: ignore[method-assign]
    adversary.running.finality.consensus._advance()
    cluster.run_for(10)
    assert adversary.running.finality.consensus.voting.signed, "the leader proposed an empty seal"
    assert seals(cluster) == [1] * 5


@pytest.mark.long
def test_tentative_expiry_is_rolled_back_when_fast_clock_is_corrected() -> None:
    cluster = quoting(600, witnesses=0)
    (peer, *_), order_id = cluster.peers, cluster.receipts[0].order_id
    cluster.run_for(1)
    for offset_s, state in ((0, "open"), (3_600, "cancelled"), (0, "open")):
        cluster.set_clock_offset(0, offset_s)
        cluster.run_for(30)
        status = peer.order(order_id)
        assert status is not None and status.state == state


def test_market_without_expiring_orders_sets_no_expiry_timers() -> None:
    cluster = quoting()
    cluster.submit(4, gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    cluster.run_for(10)
    assert seals(cluster) == [1] * 5
    outboxes = [peer.running._outbox for peer in cluster.peers]
    assert {outbox.due_us(name) for outbox in outboxes for name in ("expiry", "seal expiry")} == {
        None
    }
