"""The outcomes of a peer's own orders survive pruning."""

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest
from support.geneses import with_witness_terms
from support.repetition import repeated
from support.scenario import trade

import gossipbook as gb
from gossipbook.finality.replica.history import pruned
from gossipbook.genesis import time_at

GENESIS = with_witness_terms(
    gb.Genesis("past", [gb.Market("ONE"), gb.Market("TWO")]), checkpoint_every=20
)


def cut_off(cluster: gb.sim.Cluster) -> None:
    cluster.partition([3])


def stay_online(cluster: gb.sim.Cluster) -> None:
    assert cluster.peers[3].alive


def stop(cluster: gb.sim.Cluster) -> None:
    cluster.leave(3)


@pytest.mark.long
@pytest.mark.parametrize("disturb", [stay_online, cut_off, stop])
@pytest.mark.parametrize("seed", repeated(range(8), in_ci=1))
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


def misses(market: str, count: int) -> list[gb.LimitOrder]:
    """Return orders that close at once, without a trade."""
    return [gb.LimitOrder(market, "buy", price=1, quantity=1, time_in_force="ioc")] * count


def two_peers() -> gb.sim.Cluster:
    cluster = gb.sim.Cluster(with_witness_terms(GENESIS, checkpoint_every=64), peers=2, witnesses=1)
    cluster.run_for(1)
    return cluster


def prune_and_restart(cluster: gb.sim.Cluster) -> None:
    """Prune the history of peer 1. If that peer is down, it returns through state sync."""
    for _ in range(4):
        cluster.peers[0].place(misses("TWO", 64))
        cluster.run_for(0.5)
    cluster.leave(1)
    cluster.restart(1)
    cluster.run_for(3)
    assert cluster.peers[1].commands("ONE") == []


SELL = gb.LimitOrder("ONE", "sell", price=9, quantity=1)
BUY = gb.MarketOrder("ONE", "buy", quantity=1)


@pytest.mark.long
@pytest.mark.parametrize("syncs", [False, True])
@pytest.mark.parametrize(("market", "count"), [("ONE", 4), ("TWO", 4), ("ONE", 64)])
def test_old_order_keeps_its_status_until_enough_others_have_closed_after_it(
    market: str, count: int, syncs: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pruned, "MAX_CLOSED", 4)
    cluster = two_peers()
    witness, member = cluster.peers
    old = member.place(SELL, client_id=1).order.order_id
    newer = [result.order.order_id for result in member.place(misses(market, count))]
    witness.place(BUY)
    cluster.run_for(1)
    if syncs:
        cluster.leave(1)
    prune_and_restart(cluster)
    assert [order.order_id for order in member.orders(closed=True)] == [old, *newer[-4:]]

    member.place(misses(market, 3))
    prune_and_restart(cluster)
    assert member.place(SELL, client_id=1).state == "filled"

    member.place(misses(market, 1))
    prune_and_restart(cluster)
    assert member.order(old) is None
    assert len(member.orders(closed=True)) == 4


def test_recovered_order_is_evicted_only_by_one_that_is_recovered_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pruned, "MAX_CLOSED", 2)
    monkeypatch.setattr(pruned, "MAX_RECOVERED", 1)
    cluster = two_peers()
    witness, member = cluster.peers
    asks = [gb.LimitOrder("ONE", "sell", price=price, quantity=1) for price in (9, 8, 7, 6, 5)]
    member.place([*asks, *misses("TWO", 2)])
    for is_online, fills, prices in ((False, 1, [5]), (True, 3, [8, 7, 5]), (False, 1, [9, 8, 7])):
        if not is_online:
            cluster.leave(1)
        witness.place([BUY] * fills)
        prune_and_restart(cluster)
        assert [order.price for order in member.orders("ONE", closed=True)] == prices


def test_tentatively_closed_orders_do_not_displace_final_ones_in_state_sync(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pruned, "MAX_CLOSED", 2)
    cluster = two_peers()
    witness, member = cluster.peers
    witness.place(SELL)
    filled = member.place(BUY).order
    cluster.partition([1])
    cluster.submit(1, misses("ONE", 2))
    assert len(member.orders(closed=True)) == 3
    for _ in range(4):
        witness.place(misses("TWO", 64))
    cluster.heal()
    cluster.run_until_converged()
    assert member.trades("ONE") == []
    assert member.order(filled.order_id) == filled


def test_one_interval_of_exactly_checkpoint_every_commands_is_enough_history() -> None:
    cluster = two_peers()
    for _ in range(3):
        cluster.peers[0].place(misses("ONE", 63))  # the seal counts as one more
        cluster.run_for(0.5)
    assert len(cluster.peers[0].commands("ONE")) == 63


def test_order_that_closed_after_the_synced_checkpoint_is_not_recorded_as_pruned() -> None:
    cluster = two_peers()
    witness, member = cluster.peers
    cluster.partition([1])
    cluster.submit(1, misses("ONE", 1))
    for _ in range(4):
        witness.place(misses("TWO", 64))
    cluster.heal()
    cluster.run_until_converged(30)
    assert not member.replica.pruned_history.closed(member.replica.checkpoints[0].number)
    assert len(member.orders(closed=True)) == 1


def test_state_sync_keeps_the_closed_orders_of_a_corrupt_engine() -> None:
    cluster = two_peers()
    witness, member = cluster.peers
    (result,) = member.place(misses("ONE", 1))
    member.place(SELL)
    cluster.partition([1])
    witness.place(misses("TWO", 64))
    engine = member.replica.market("ONE").engine
    engine._states[member.peer_id, result.order.order_id.seq + 1, 0].remaining = None
    checkpoint = witness.replica.checkpoints[-1]
    member.replica.install_checkpoint(checkpoint, local_ms=witness.replica.sealed.time_ms)
    assert member.replica.rebuilt_count == 1
    assert member.orders(closed=True) == [result.order]


def test_tentatively_closed_order_is_kept_only_if_placed_before_the_checkpoint() -> None:
    witness, member = two_peers().peers
    before = member.place(misses("ONE", 1))[0].order
    witness.place(misses("TWO", 64))
    after = member.place(misses("ONE", 1))[0].order
    closed = replace(before, final=False), replace(after, final=False)
    history = pruned.PrunedHistory(member.replica.genesis, member.peer_id)
    assert history._still_closed(closed, member.replica.checkpoints[-1]) == closed[:1]


@pytest.mark.long
@pytest.mark.parametrize("is_offline", [False, True], ids=["pruned", "state sync"])
def test_closed_orders_keep_their_expiries(is_offline: bool) -> None:
    cluster = two_peers()
    now = time_at((cluster.epoch_us + cluster.now_us) // 1_000)
    expiries = [now + timedelta(seconds=seconds) for seconds in (60, 61, 2, 63, -1, 65)]
    bids = [
        gb.LimitOrder("ONE", "buy", price=9 - rank, quantity=1, expires=expires)
        for rank, expires in enumerate([*expiries[:3], None, expiries[4], None])
    ]
    ids = [receipt.order_id for receipt in cluster.submit(1, bids)]
    cluster.submit(1, [gb.ReplaceOrder(ids[3], expires=expiries[3]), gb.CancelOrder(ids[3])])
    cluster.submit(1, [gb.CancelOrder(ids[1]), gb.CancelOrder(ids[5])])
    cluster.run_for(0.5)
    if is_offline:
        cluster.crash(1)
    cluster.submit(0, gb.MarketOrder("ONE", "sell", quantity=1))
    cluster.run_for(5)
    expected = [*expiries[:5], None]
    seen = [cluster.peers[0].order(order_id) for order_id in ids]
    assert [order.expires for order in seen] == expected
    assert {order.state for order in seen} == {"filled", "cancelled", "rejected"}
    prune_and_restart(cluster)
    assert [cluster.peers[1].order(order_id).expires for order_id in ids] == expected
