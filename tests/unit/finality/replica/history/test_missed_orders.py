"""After state sync, a member reports the same order outcomes as a peer that stayed online."""

from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.geneses import with_witness_terms
from support.repetition import example_counts
from support.scenario import limit

import gossipbook as gb
from gossipbook.book.order_types import FOK, GTC, IOC
from gossipbook.errors import EncodingError
from gossipbook.finality.replica.history import pruned
from gossipbook.finality.replica.history.missed_orders import Gap, MissedOrders, _Order
from gossipbook.sim import Cluster, peer_key
from gossipbook.util.encoding import encode

WITNESS, MEMBER = 0, 1
FILLER = [gb.MarketOrder("TWO", "buy", quantity=1)] * 64


def cluster_of(self_trade="allow"):
    markets = [gb.Market("ONE", self_trade=self_trade), gb.Market("TWO")]
    cluster = Cluster(
        with_witness_terms(gb.Genesis("club", markets), checkpoint_every=64), peers=2, witnesses=1
    )
    cluster.run_for(1)
    return cluster


def leave_after_signing(cluster, commands):
    """Submit these commands at the member, then crash the member. The witness has received the
    commands by then, but the member has not seen them sealed.
    """
    receipts = cluster.submit(MEMBER, commands) if commands else []
    while cluster.peers[WITNESS].entry_count < cluster.peers[MEMBER].entry_count:
        cluster.step()
    cluster.crash(MEMBER)
    cluster.run_for(0.5)
    return receipts


def prune(cluster):
    for _ in range(3):
        cluster.peers[WITNESS].place(FILLER)


def restart_member(cluster):
    cluster.restart(MEMBER)
    cluster.run_for(3)
    member = cluster.peers[MEMBER]
    assert member.commands("ONE") == [], "state sync should have skipped the history"
    return member


def orders(side):
    kinds = [{}, {}, {"post_only": True}, {"time_in_force": "ioc"}, {"time_in_force": "fok"}]
    kinds.append({"expires": timedelta(seconds=1.5)})
    return st.builds(
        lambda side, price, quantity, how: gb.LimitOrder(
            "ONE", side, price=price, quantity=quantity, **how
        ),
        side,
        st.integers(4, 6),
        st.integers(1, 4),
        st.sampled_from(kinds),
    ) | st.builds(gb.MarketOrder, st.just("ONE"), side, quantity=st.integers(1, 4))


batches = st.lists(orders(st.sampled_from(["buy", "sell"])), min_size=1, max_size=5)
changes = st.sampled_from([None, {"price": 5}, {"quantity": 3}, {"reduce_by": 2}])


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=40)
@given(
    self_trade=st.sampled_from(["allow", "allow", "cancel-both", "cancel-resting"]),
    phases=st.tuples(batches, batches, batches, batches),
    changes=st.lists(st.tuples(st.integers(0, 4), changes), max_size=3),
    is_revised=st.booleans(),
)
def test_outcomes_equal_those_at_a_peer_that_stayed_online(self_trade, phases, changes, is_revised):
    cluster = cluster_of(self_trade)
    witness = cluster.peers[WITNESS]
    witness.place(phases[0])
    sealed = [result.order.order_id for result in cluster.peers[MEMBER].place(phases[1])]
    commands = [
        gb.ReplaceOrder(sealed[at], **change) if change else gb.CancelOrder(sealed[at])
        for at, change in changes
        if at < len(sealed)
    ]
    unsealed = leave_after_signing(cluster, [*commands, *phases[2]])[len(commands) :]
    if is_revised:
        cluster.approve(WITNESS, gb.ListMarket(gb.Market("ONE", "0.5", "0.1", self_trade)))
        cluster.run_for(0.3)
    witness.place(phases[3])
    cluster.run_for(4)
    witness.place(limit("buy", 1))  # removes the expired orders from the book
    truth = [witness.order(id) for id in [*sealed, *[receipt.order_id for receipt in unsealed]]]
    prune(cluster)
    member = restart_member(cluster)
    for true in truth:
        seen = member.order(true.order_id)
        assert seen.final and (seen.filled, seen.side, seen.time) == (
            true.filled,
            true.side,
            true.time,
        )
        if seen.state == "cancelled" and seen.reason is None:
            assert true.state in ("cancelled", "rejected")
        else:
            assert (seen.state, seen.reason) == (true.state, true.reason)
        if not commands:
            assert replace(seen, state=true.state, reason=true.reason) == true


def test_state_sync_recovers_the_state_and_reason_of_closed_orders():
    cluster = cluster_of()
    witness = cluster.peers[WITNESS]
    expiring = gb.LimitOrder("ONE", "buy", price=1, quantity=1, expires=timedelta(seconds=1))
    placed = [limit("buy", 9, 2), limit("buy", 3), limit("buy", 2), limit("buy", 2), expiring]
    ids = [result.order.order_id for result in cluster.peers[MEMBER].place(placed)]
    commands = [
        gb.ReplaceOrder(ids[1], price=8, quantity=4),
        gb.CancelOrder(ids[2]),
        gb.ReplaceOrder(ids[3], reduce_by=1),
        gb.LimitOrder("ONE", "buy", price=5, quantity=1, time_in_force="fok"),
        gb.MarketOrder("ONE", "buy", quantity=1),
    ]
    ids += [receipt.order_id for receipt in leave_after_signing(cluster, commands)[3:]]
    cluster.run_for(3)
    witness.place(limit("sell", 8, 6))
    prune(cluster)
    member = restart_member(cluster)
    assert [(o.state, o.reason, o.price, o.filled) for o in map(member.order, ids)] == [
        ("filled", None, 9, 2),
        ("filled", None, 8, 4),
        ("cancelled", "requested", 2, 0),
        ("cancelled", "reduced-to-zero", 2, 0),
        ("cancelled", "expired", 1, 0),
        ("rejected", "fok-unfillable", 5, 0),
        ("cancelled", "market-remainder", None, 0),
    ]
    assert [order.order_id for order in member.orders(closed=True)] == ids


def test_partly_filled_ioc_order_with_an_expiry_keeps_its_reason():
    cluster = cluster_of()
    cluster.peers[WITNESS].place(limit("sell", 5, 1))
    terms = {"time_in_force": "ioc", "expires": timedelta(seconds=0.3)}
    [receipt] = leave_after_signing(
        cluster, [gb.LimitOrder("ONE", "buy", price=5, quantity=2, **terms)]
    )
    prune(cluster)
    order = restart_member(cluster).order(receipt.order_id)
    assert (order.state, order.reason, order.filled) == ("cancelled", "ioc-remainder", 1)


@pytest.mark.parametrize(
    ("order_type", "reason"),
    [(GTC, "out-of-range"), (IOC, None), (FOK, None)],
    ids=["gtc", "ioc", "fok"],
)
def test_order_that_overflows_in_finer_units_gets_no_wrong_reason(order_type, reason):
    """An immediate order may be matched before the units change, or be rejected after that."""
    gap = Gap(first=0, end=0, own_lots=0, until_ms=0, has_unknown_cancels=False)
    order = f"1 0 0 {2**63} 3 {order_type} 0 1 0 1".encode()
    data = encode([gb.Market("ONE").fields(), gap.encode(), [order], []])
    [status] = MissedOrders.decode(data, peer_key(MEMBER)).statuses()
    assert status.reason == reason


@pytest.fixture
def filled_while_offline():
    cluster = cluster_of()
    order_id = cluster.peers[MEMBER].place(limit("buy", 5, 3)).order.order_id
    cluster.crash(MEMBER)
    cluster.peers[WITNESS].place(limit("sell", 5, 3))
    prune(cluster)
    return cluster, order_id


def test_order_outcome_inferred_after_state_sync_survives_a_restart(filled_while_offline):
    cluster, order_id = filled_while_offline
    member = restart_member(cluster)
    cluster.partition({MEMBER})
    cluster.crash(MEMBER)
    cluster.restart(MEMBER)
    assert member.order(order_id).state == "filled"


def test_order_outcome_stays_unknown_until_the_ledger_blocks_arrive(
    filled_while_offline,
):
    cluster, order_id = filled_while_offline
    disk = cluster.peers[WITNESS].store
    blocks, disk.blocks = disk.blocks, {}
    member = restart_member(cluster)
    assert member.order(order_id) is None
    cluster.crash(MEMBER)
    disk.blocks = blocks
    assert restart_member(cluster).order(order_id).filled == 3


def test_ledger_block_that_is_read_twice_counts_once(filled_while_offline, monkeypatch):
    note = MissedOrders.note

    def note_twice(missed, rows):
        note(missed, rows)
        note(missed, rows)

    monkeypatch.setattr(MissedOrders, "note", note_twice)
    cluster, order_id = filled_while_offline
    assert restart_member(cluster).order(order_id).filled == 3


def test_stored_order_of_an_unknown_type_is_refused():
    gap = Gap(first=0, end=0, own_lots=0, until_ms=0, has_unknown_cancels=False)
    data = encode([gb.Market("ONE").fields(), gap.encode(), [b"1 0 0 5 3 99 0 1 0 0"], []])
    with pytest.raises(EncodingError, match="unknown order type"):
        MissedOrders.decode(data, peer_key(MEMBER))


def test_order_outcome_needs_no_ledger_if_the_peer_did_not_trade():
    cluster = cluster_of()
    witness = cluster.peers[WITNESS]
    order_id = cluster.peers[MEMBER].place(limit("buy", 1)).order.order_id
    leave_after_signing(cluster, [gb.CancelOrder(order_id)])
    witness.place([limit("buy", 5), limit("sell", 5)])
    prune(cluster)
    witness.store.blocks.clear()
    assert restart_member(cluster).order(order_id).reason == "requested"


def test_order_recovered_after_state_sync_is_not_evicted_by_newer_ones(monkeypatch):
    monkeypatch.setattr(pruned, "MAX_CLOSED", 8)
    cluster = cluster_of()
    order_id = cluster.peers[MEMBER].place(limit("buy", 5, 3)).order.order_id
    cluster.peers[MEMBER].place(FILLER)
    cluster.run_for(1)
    cluster.crash(MEMBER)
    cluster.peers[WITNESS].place(limit("sell", 5, 3))
    prune(cluster)
    member = restart_member(cluster)
    for _ in range(4):
        member.place(FILLER)
    assert member.order(order_id).filled == 3
    assert len(member.replica.pruned_history.closed(member.replica.checkpoints[-1].number)) == 8 + 1


# ---------------------------------------------------------------- funds and hours


def funded_cluster():
    market = gb.Market("ONE", funds={peer_key(index): gb.Funds(5, 500) for index in range(2)})
    genesis = with_witness_terms(
        gb.Genesis("club", [market, gb.Market("TWO")]), checkpoint_every=64
    )
    cluster = Cluster(genesis, peers=2, witnesses=1)
    cluster.run_for(1)
    return cluster


def test_rejection_for_funds_has_no_known_reason_after_state_sync():
    cluster = funded_cluster()
    ioc = gb.LimitOrder("ONE", "sell", price=100, quantity=6, time_in_force="ioc")
    (receipt,) = leave_after_signing(cluster, [ioc])
    assert cluster.peers[WITNESS].order(receipt.order_id).reason == "insufficient-funds"
    prune(cluster)
    seen = restart_member(cluster).order(receipt.order_id)
    assert (seen.state, seen.reason, seen.filled) == ("cancelled", None, 0)


@pytest.mark.parametrize(
    ("change", "sold", "is_halted", "true_state", "seen_state"),
    [
        ({"quantity": 9}, 2, False, "filled", "filled"),
        ({"quantity": 9}, 2, True, "filled", None),
        ({"quantity": 9}, 1, True, "cancelled", "cancelled"),
        ({"quantity": 1, "price": 900}, 1, True, "cancelled", None),
    ],
)
def test_rejected_replacement_causes_no_wrong_status_after_state_sync(
    change, sold, is_halted, true_state, seen_state
):
    cluster = funded_cluster()
    witness = cluster.peers[WITNESS]
    bid = gb.LimitOrder("ONE", "buy", price=100, quantity=2)
    order_id = cluster.peers[MEMBER].place(bid).order.order_id
    leave_after_signing(cluster, [gb.ReplaceOrder(order_id, **change)])
    witness.place(gb.LimitOrder("ONE", "sell", price=100, quantity=sold))
    if is_halted:
        cluster.approve(WITNESS, gb.ListMarket(gb.Market("ONE", closes=gb.HALTED)))
        cluster.run_for(3)
        witness.place(limit("buy", 1))  # removes the expired order from the book
    assert witness.order(order_id).state == true_state
    prune(cluster)
    member = restart_member(cluster)
    seen = member.order(order_id)
    assert (seen and seen.state) == seen_state
    assert not member.replica.pruned_history.missed


def test_rejection_at_the_cap_is_not_mistaken_for_another_after_state_sync():
    markets = [gb.Market("ONE", max_open_orders=1), gb.Market("TWO")]
    cluster = Cluster(
        with_witness_terms(gb.Genesis("club", markets), checkpoint_every=64), peers=2, witnesses=1
    )
    cluster.run_for(1)
    offer = gb.LimitOrder("ONE", "sell", price=100, quantity=1, post_only=True)
    _, receipt = leave_after_signing(cluster, [offer, offer])
    assert cluster.peers[WITNESS].order(receipt.order_id).reason == "too-many-orders"
    prune(cluster)
    assert restart_member(cluster).order(receipt.order_id).reason is None


def test_gap_that_was_stored_without_its_cap_flag_has_no_cap():
    assert Gap.decode(b"3 5 7 9 0 1 1") == Gap(3, 5, 7, 9, False, has_funds=True, has_hours=True)


def test_stored_missed_orders_keep_their_labels():
    owner, family = peer_key(MEMBER), gb.Market("ITEM/*", family=True)
    labels = [b"axe job 17", b"bow"]
    orders = [_Order(seq, 0, 0, 5, 1, IOC, 0, 9, 0, True, labels[seq]) for seq in range(2)]
    missed = MissedOrders(owner, family, Gap(0, 0, 0, 10, False), orders, [])
    restored = MissedOrders.decode(missed.encode(), owner)
    found = [(status.order_id.market, status.ref) for status in restored.statuses()]
    assert found == [("ITEM/axe", "job 17"), ("ITEM/bow", None)]
    asked = [gb.OrderId(symbol, owner, 0, 0) for symbol in ("ITEM/axe", "ITEM/*", "ITEM/bow")]
    assert [*map(restored.includes, asked)] == [True, True, False]
