"""The judge detects each planted fault, unless an exemption covers it."""

from dataclasses import replace

import pytest
from oracles import exemptions
from oracles.judge import CLUSTER_CHECKS, REFERENCE_CHECKS, judge
from oracles.wakings import early_dates
from support.scenario import cluster_of, limit, trade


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
