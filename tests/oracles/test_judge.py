"""The judge detects each planted fault, unless an exemption covers it."""

from dataclasses import replace
from datetime import timedelta

import pytest
from oracles import exemptions
from oracles.against_reference import Replays, check_own_orders, record_clocks
from oracles.judge import CLUSTER_CHECKS, REFERENCE_CHECKS, judge
from oracles.wakings import check_wakings, early_dates
from support.scenario import cluster_of, limit, trade

import gossipbook as gb


def isolate_order(cluster):
    cluster.partition({1})
    cluster.submit(1, limit())


def forge_receipt(cluster):
    cluster.receipts.append(replace(cluster.receipts[0], entry_id=bytes(32)))


def hide_trades(cluster):
    cluster.peers[1].trades = lambda *_, **__: []
    cluster.peers[1].corrupted = True


def reset_positions(cluster):
    cluster.peers[1].position = lambda *_, **__: (0, 0, 0, 0)


@pytest.mark.parametrize(
    ("fault", "message", "exemption"),
    [
        (isolate_order, "different logs", exemptions.UNCONVERGED),
        (forge_receipt, "receipt is gone", exemptions.UNCONVERGED),
        (hide_trades, "wrong trades", exemptions.UNREPAIRED),
        (reset_positions, "wrong position", exemptions.LOST_POSITIONS),
    ],
)
def test_fault_is_reported_unless_exempt(fault, message, exemption):
    cluster = cluster_of(2)
    trade(cluster, 20, at=[0, 1])
    cluster.run_until_converged()
    fault(cluster)
    judge(cluster, exemption)
    with pytest.raises(AssertionError, match=message):
        judge(cluster, exemptions.TRANSIENT_CORRUPTION)


def test_exemptions_name_existing_checks():
    rows = [row for row in vars(exemptions).values() if isinstance(row, exemptions.Exemption)]
    assert {name for row in rows for name in row.waives} <= {*CLUSTER_CHECKS, *REFERENCE_CHECKS}


def test_dates_before_waking_are_reported_unless_the_run_has_set_the_clock_back():
    cluster = cluster_of(1, witnesses=1)
    sleeper = cluster.peers[0]
    cluster.sleep(0)
    cluster.run_for(60)
    cluster.wake(0)
    sleeper.clock_offset_us = -60_000_000  # as if its wall clock had stood, too
    sleeper.place(limit())
    judge(cluster)
    sleeper.clock_offset_us = 0
    entry, seal = early_dates(sleeper._sleep.wakings, 500)
    assert entry.startswith("dated entry") and seal.startswith("dated seal")
    with pytest.raises(AssertionError, match="60000 ms before it woke"):
        judge(cluster)


def test_order_has_expired_once_a_seal_is_dated_after_its_end():
    """Found by ``schedules --seed=195784490049 --size=10``."""
    cluster = cluster_of(3, witnesses=1)
    cluster.run_for(1)
    cluster.submit(1, replace(limit(), expires=timedelta(seconds=1)))
    cluster.run_for(1.1)
    cluster.approve(0, gb.Name(cluster.peers[1].peer_id, "bob"))
    cluster.run_for(0.3)
    cluster.set_clock_offset(1, -1)
    cluster.peers[1].running._outbox.advance(cluster.peers[1].now(cluster.now_us))
    guest = cluster.peers[1]
    assert guest.running.local_ms < guest.replica.sealed.time_ms and not guest.orders()
    check_own_orders(guest, Replays(cluster).of(guest))


def test_proposal_that_a_full_disk_has_delayed_is_older_than_the_sleep():
    """Found by ``schedules --seed=704197679821 --size=10``."""
    cluster = cluster_of(2, witnesses=1)
    cluster.run_for(1)
    cluster.set_store_failing(0, True)
    cluster.submit(1, limit())
    cluster.run_for(0.5)
    cluster.sleep(0)
    cluster.run_for(10)
    cluster.wake(0)
    cluster.set_store_failing(0, False)
    cluster.run_for(10)
    assert cluster.peers[1].finality.complete
    check_wakings(cluster)


def test_order_stays_expired_only_if_the_clock_has_passed_its_end():
    """Found by ``schedules --seed=440046795031 --size=10``."""
    cluster = cluster_of(1)
    cluster.on_step(record_clocks)
    peer = cluster.peers[0]
    cluster.submit(0, replace(limit(), expires=timedelta(seconds=1)))
    cluster.run_for(1.05)
    assert not peer.orders()
    record_clocks(cluster)
    cluster.set_clock_offset(0, -0.2)
    peer.running._outbox.advance(peer.now(cluster.now_us))
    judge(cluster)
    del peer.highest_ms
    with pytest.raises(AssertionError, match="it expired, expected"):
        judge(cluster)
