"""An accident loses no order, and the drawn ones find a pen that can be taken twice."""

import pytest
from support.edits import plant
from support.library_bugs import REUSABLE_PENS
from support.planted_bugs import find_bug

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.accidents import STORES, Accident
from gossipbook.sim.builder import Builder, Network
from gossipbook.sim.strategies import Crash, Leave, RunFor, Schedule, fault_schedules, run_schedule

GENESIS = gb.Genesis("accidents", [gb.Market("TEA")])
BIDS = tuple(gb.LimitOrder("TEA", "buy", price=price, quantity=1) for price in (1, 2))
NETWORK = Network(GENESIS, 3, witnesses=0, dialable=None)
STOPS = [stop(0, store) for stop in (Crash, Leave) for store in STORES]


def schedule_with(stop):
    builder = Builder(NETWORK)
    assert Accident(stop, 1, BIDS, restarts_first=False).add_to(builder)
    return Schedule(3, steps=(RunFor(1_000), *builder.steps))


def prices_in_simulator(schedule):
    return [_prices_at(peer) for peer in run_schedule(schedule, GENESIS).peers]


def prices_at_real_peers(schedule):
    prices = []
    testing.run_programs(
        schedule, GENESIS, {}, check=lambda peers: prices.extend(map(_prices_at, peers))
    )
    return prices


def _prices_at(peer):
    return sorted(order.price for order in peer.book("TEA").orders)


each_player = pytest.mark.parametrize("play", [prices_in_simulator, prices_at_real_peers])


@each_player
@pytest.mark.parametrize("stop", STOPS, ids=repr)
def test_orders_from_before_and_after_an_accident_both_rest(play, stop):
    assert play(schedule_with(stop)) == [[1, 2]] * 3


@each_player
def test_run_fails_if_an_accident_loses_an_order(play, monkeypatch):
    plant(REUSABLE_PENS, monkeypatch)
    with pytest.raises(AssertionError, match=r"an order is lost: peer \d has stored entry 0 of"):
        play(schedule_with(Leave(0, "lost")))


@each_player
def test_power_failure_leaves_no_pen(play, monkeypatch):
    plant(REUSABLE_PENS, monkeypatch)
    assert play(schedule_with(Crash(0, "lost"))) == [[1, 2]] * 3


def test_accident_needs_its_peers_and_no_partition():
    accident = Accident(Crash(0, "lost"), 1, BIDS, restarts_first=True)
    for fault in Crash(1), Leave(2), testing.Partition((2,)):
        builder = Builder(NETWORK)
        builder.begin([fault])
        assert not accident.add_to(builder) and len(builder.steps) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("play", "schedules"),
    [
        (prices_in_simulator, fault_schedules(GENESIS)),
        pytest.param(prices_at_real_peers, testing.schedules(GENESIS), marks=pytest.mark.release),
    ],
    ids=["simulator", "real peers"],
)
def test_default_schedules_find_pen_that_can_be_taken_twice(play, schedules, monkeypatch):
    plant(REUSABLE_PENS, monkeypatch)
    found = find_bug(play, schedules, AssertionError)
    assert found and "an order is lost" in str(found.error)
