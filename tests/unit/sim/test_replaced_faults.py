"""A fault that replaces an active one is refused, in the simulator and on real peers."""

from functools import partial

import pytest
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim import faults
from gossipbook.sim.replaced_faults import refuse_replaced_faults
from gossipbook.sim.strategies import Begin, End, Schedule, Submit, run_schedule


def check(*steps):
    refuse_replaced_faults(Schedule(3, steps=steps))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (faults.Partition((0,)), faults.Partition((2,))),
        (faults.LinkQuality(gb.Link(loss=0.1)), faults.LinkQuality(gb.Link(bandwidth=9_000))),
        (faults.ClockOffset(0, 1), faults.ClockOffset(0, 2)),
        (faults.DiskFull(0), faults.DiskFull(0)),
        (faults.Undialable(0), faults.Undialable(0)),
        (faults.Sleep(0), faults.Pause(0)),
        (faults.Leave(0), faults.Crash(0)),
        (faults.Adversary(0, "Forger"), faults.Adversary(0, "Garbage")),
    ],
)
def test_refusal_names_both_faults_unless_the_first_has_ended(first, second):
    check(Begin(first), End(0), Begin(second))
    with pytest.raises(gb.UsageError) as caught:
        check(Begin(faults.Join()), Begin(first), Begin(second))
    assert f"fault 2, {second!r}, replaces fault 1, {first!r}" in str(caught.value)


def test_faults_of_other_peers_or_kinds_add_up():
    check(*map(Begin, [faults.DiskFull(0), faults.DiskFull(1), faults.ClockOffset(0, 1)]))


@pytest.mark.parametrize("run", [run_schedule, partial(testing.run_programs, programs={})])
def test_both_runners_refuse_it(run):
    with pytest.raises(gb.UsageError, match="replaces fault 0"):
        run(Schedule(1, steps=(Begin(faults.DiskFull(0)),) * 2), GENESIS)


def test_steps_that_can_be_read_only_once_are_played():
    steps = iter([Begin(faults.Join())])
    assert "peer 1: joins" in testing.run_programs(Schedule(1, steps=steps), GENESIS, {})
    steps = iter([Begin(faults.Join())])
    assert len(run_schedule(Schedule(1, steps=steps), GENESIS).peers) == 2


def test_orders_that_can_be_read_only_once_are_submitted():
    symbol = GENESIS.markets[0].symbol
    orders = iter([gb.LimitOrder(symbol, "buy", price=9, quantity=1)])
    (peer,) = run_schedule(Schedule(1, steps=(Submit(0, orders),)), GENESIS).peers
    assert len(peer.book(symbol).bids) == 1
