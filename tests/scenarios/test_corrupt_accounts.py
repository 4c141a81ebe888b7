"""A corrupt order, expiry, position or balance is found and repaired, in every kind of market."""

from contextlib import ExitStack
from datetime import UTC, datetime

import pytest
from oracles.judge import judge, watch
from support.repetition import soak_except
from support.scenario import events_of, limit
from support.tiny_windows import tiny_windows

import gossipbook as gb
from gossipbook.book.accounts import add_totals
from gossipbook.book.payload import BUY, SELL

pytestmark = pytest.mark.long

MARKETS = [gb.Market("ONE", funds=gb.Funds(quantity=1_000, cash=100_000))]
KEYS = [gb.Keypair.from_seed(bytes([number]) * 32) for number in (1, 2, 3)]
EXPIRES = datetime(2999, 1, 1, tzinfo=UTC)
TRADES = 12
ONE_LOT = (1, 0, 100, 0)


def after_trading(*, witnesses: bool, checkpoint_every: int = 1_000, rests: bool = True):
    """Return three idle peers. Peer 0 has bought from peer 1, whose ask at 200 expires."""
    members = [key.peer_id for key in KEYS]
    terms = (
        {"witnesses": members[:1], "checkpoint_every": checkpoint_every}
        if witnesses
        else {"witnesses": []}
    )
    genesis = gb.Genesis("accounts", MARKETS, members=members, **terms)
    cluster = gb.sim.Cluster(genesis, peers=3, seed=1, keypairs=KEYS)
    watch(cluster)
    cluster.run_for(0.5)
    if rests:
        cluster.submit(1, gb.LimitOrder("ONE", "sell", price=200, quantity=5, expires=EXPIRES))
    for _ in range(TRADES):
        cluster.submit(1, limit("sell"))
        cluster.submit(0, limit("buy"))
        cluster.run_for(1.1)
    cluster.run_for(5)
    return cluster


def state_of(peer, buyer):
    return peer.book("ONE").orders, peer.position("ONE", buyer), peer.available("ONE", buyer)


def engine_of(peer):
    return peer.replica.market("ONE").engine


def order_of(peer):
    engine = engine_of(peer)
    engine._view = None
    (order,) = engine._book.orders(SELL)
    return order


def shrink_order(peer, buyer):
    order = order_of(peer)
    order.level.resize(order, -1)


def postpone_expiry(peer, buyer):
    order_of(peer).expires_ms += 1


def add_live_lot(peer, buyer):
    tables = engine_of(peer).accounts._tables(final=False)
    next(table for table in tables if buyer in table)[buyer][0] += 1


def add_cash(peer, buyer):
    engine_of(peer)._balances._available[BUY][buyer] += 1


def add_packed_lot(peer, buyer):
    traded = peer.replica.history("ONE").segments.traded
    traded[buyer] = add_totals(traded[buyer], ONE_LOT)


def add_pruned_lot(peer, buyer):
    (traded,) = peer.replica.pruned_history._latest.totals.markets
    traded[buyer] = add_totals(traded[buyer], ONE_LOT)


def check_repair(cluster, corrupt) -> list[gb.Divergence]:
    """Corrupt peer 2, check that only it repairs itself, and return its events."""
    sound, _, victim = cluster.peers
    buyer = sound.peer_id
    right = state_of(sound, buyer)
    assert state_of(victim, buyer) == right and right[1].bought == TRADES
    victim.corrupted = True
    corrupt(victim, buyer)
    assert state_of(victim, buyer) != right
    cluster.run_for(30)
    assert (state_of(victim, buyer), victim.root) == (right, sound.root)
    assert [peer.replica.rebuilt_count for peer in cluster.peers] == [0, 0, 1]
    judge(cluster)
    return events_of(cluster, 2, gb.Divergence)


def is_found_by_comparing_roots(events) -> bool:
    claimed, healed = events
    return (claimed.status, healed.status) == ("claimed", "healed") and healed.ours != healed.theirs


@pytest.mark.parametrize("corrupt", [shrink_order, postpone_expiry, add_live_lot, add_cash])
@pytest.mark.parametrize(
    "kind", soak_except(["young", "packed", "witnesses"], "packed", "witnesses")
)
def test_corruption_is_found_by_comparing_roots_and_repaired(kind, corrupt):
    with ExitStack() as stack:
        if kind == "packed":
            stack.enter_context(tiny_windows())
        cluster = after_trading(witnesses=kind == "witnesses")
        assert cluster.peers[2].replica.is_old == (kind == "packed")
        assert is_found_by_comparing_roots(check_repair(cluster, corrupt))


def test_corrupt_position_in_packed_history_is_found_by_comparing_roots_and_repaired():
    with tiny_windows():
        assert is_found_by_comparing_roots(
            check_repair(after_trading(witnesses=False), add_packed_lot)
        )


def test_corrupt_balance_is_repaired_in_a_market_that_is_empty_since_its_checkpoint():
    cluster = after_trading(witnesses=True, checkpoint_every=2, rests=False)
    assert engine_of(cluster.peers[2]).position == 0
    assert is_found_by_comparing_roots(check_repair(cluster, add_cash))


def test_corrupt_position_before_the_latest_checkpoint_is_restored_from_it():
    (healed,) = check_repair(after_trading(witnesses=True, checkpoint_every=8), add_pruned_lot)
    assert (healed.status, healed.market) == ("healed", "ONE")


def test_corrupt_copy_of_the_positions_does_not_replace_them():
    cluster = after_trading(witnesses=True, checkpoint_every=8)
    peer = cluster.peers[2]
    history = peer.replica.pruned_history
    history.encoded_totals = history.encoded_totals[:-1] + b"\xff"
    cluster.run_for(30)
    assert peer.position("ONE", cluster.peers[1].peer_id).received == 100 * TRADES
    assert events_of(cluster, 2, gb.Divergence) == []
