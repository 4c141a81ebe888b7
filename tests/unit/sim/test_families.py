"""The simulator in a network with families: draws, checkers, transcripts and liars."""

from datetime import timedelta

import pytest
from hypothesis import HealthCheck, Phase, find, settings
from hypothesis.stateful import run_state_machine_as_test
from support.edits import Edit, plant

import gossipbook as gb
from gossipbook.sim import Cluster, adversaries, checkers, strategies
from gossipbook.sim.order_flow import OrderFlow
from gossipbook.sim.strategies import InSlot, RunFor, Schedule, Submit, run_schedule
from gossipbook.testing.recipe import source_of

ITEMS = gb.Market("ITEM/*", family=True)
SLOTS = gb.Market("CPU/*", every=timedelta(seconds=10), ahead=2, funds=gb.Funds(20, 2_000))
KEYS = [gb.sim.peer_key(index) for index in range(3)]
GENESIS = gb.Genesis("families", [ITEMS, SLOTS], members=KEYS)
QUICK = settings(
    max_examples=1_000,
    database=None,
    derandomize=True,
    phases=[Phase.generate],
    suppress_health_check=[*HealthCheck],
)


def order(symbol, side, ref=None):
    return gb.LimitOrder(symbol, side, price=100, quantity=2, ref=ref)


def traded_cluster(**options):
    """Return a cluster with a trade and a resting order in each of two items."""
    cluster = Cluster(GENESIS, peers=3, **options)
    for symbol in ("ITEM/a", "ITEM/b"):
        cluster.submit(0, [order(symbol, "sell")] * 2)
        cluster.submit(1, order(symbol, "buy"))
    cluster.run_until_converged()
    return cluster


@pytest.mark.parametrize(
    "symbol", ["ITEM/c", "CPU/2026-01-01T00:00:00", "CPU/2026-01-01T00:00:20"], ids=str
)
def test_orders_are_drawn_for_items_and_for_slots_on_both_sides_of_a_gate(symbol):
    find(strategies.orders(GENESIS), lambda it: it.market == symbol and it.ref, settings=QUICK)


def test_slot_of_an_intent_follows_the_clock_and_prints_as_source():
    steps = (
        Submit(0, (InSlot(1, order("CPU/*", "sell", 'a "quote"')),)),
        RunFor(11_000),  # past the gate, also by a clock that is corrected by milliseconds
        Submit(1, (InSlot(-1, order("CPU/*", "buy")), InSlot(0, order("CPU/*", "buy", "bid")))),
    )
    pasted = {}
    exec(source_of({"schedule": Schedule(3, steps=steps)}), pasted)
    cluster = run_schedule(pasted["schedule"], GENESIS)
    exec(cluster.transcript(), pasted)
    for played in (cluster, pasted["cluster"]):
        (trade,) = played.peers[2].trades("CPU/*")
        assert trade.market == "CPU/2026-01-01T00:00:20"
        assert (trade.maker_ref, trade.taker_ref) == ('a "quote"', "bid")
        checkers.check_all(played)


def test_order_flow_keeps_to_open_markets_and_needs_the_time_for_slots():
    flow, now = OrderFlow(GENESIS, 1), gb.genesis.time_at(25_000)
    commands = [flow.next("ann", now) for _ in range(80)]
    slots = {"CPU/1970-01-01T00:00:30", "CPU/1970-01-01T00:00:40"}
    assert {command.market for command in commands} == {"ITEM/a", "ITEM/b", "ITEM/c", *slots}
    assert {None, "job-1"} < {command.ref for command in commands}
    with pytest.raises(gb.UsageError, match=r"CPU/\* has slots; give the time"):
        OrderFlow(gb.Genesis("slots", [SLOTS], members=KEYS), 1).next("ann")


@pytest.mark.parametrize("what", ["book", "trades"])
def test_corruption_strikes_only_the_named_market_of_a_family(what):
    cluster = traded_cluster()
    healthy, peer = cluster.peers[:2]
    assert not cluster.corrupt(1, "ITEM/c", what)
    assert cluster.corrupt(1, "ITEM/b", what)
    reads = [
        [(it.book(symbol).orders, it.trades(symbol)) for symbol in ("ITEM/a", "ITEM/b")]
        for it in (healthy, peer)
    ]
    assert [ours == theirs for ours, theirs in zip(*reads, strict=True)] == [True, False]


def test_peers_that_differ_in_a_family_are_explained():
    cluster = traded_cluster()
    cluster.partition([0])
    cluster.submit(0, order("ITEM/c", "buy"))
    with pytest.raises(gb.NotConverged, match=r"market ITEM/\*: \w+ at \[0\]; \w+ at \[1, 2\]"):
        cluster.run_until_converged(0.5)


def test_flooder_opens_a_market_with_each_order():
    cluster = Cluster(GENESIS, peers=3)
    cluster.run_for(1)
    adversaries.Flooder(cluster, 2, commands=5, entries=2).begin()
    cluster.run_for(1)
    assert len(cluster.peers[0].symbols("ITEM/*")) == 10


def test_adversary_trades_in_items_and_slots():
    cluster = Cluster(GENESIS, peers=3)
    cluster.run_for(1)
    cluster.submit(2, order("ITEM/a", "buy"))  # so that it cannot date its entries far back
    adversaries.Backdater(cluster, 2, interval_s=0.1).begin()
    cluster.run_for(1)
    assert cluster.peers[0].trades("ITEM/*") and cluster.peers[0].trades("CPU/*")


def test_checker_finds_a_trade_between_two_items(monkeypatch):
    plant(Edit("MatchingEngine._in_market", "base_of(suffix)", "base_of(b'a')"), monkeypatch)
    with pytest.raises(AssertionError, match="a trade joins ITEM/b and ITEM/a"):
        checkers.check_families(traded_cluster())


def test_checker_finds_an_overdrawn_slot(monkeypatch):
    plant(Edit("Balances.covers_placement", ..., "return True"), monkeypatch)
    cluster = Cluster(GENESIS, peers=3)
    cluster.submit(0, [order("CPU/2026-01-01T00:00:20", "sell")] * 11)
    with pytest.raises(AssertionError, match=r"CPU/2026-01-01T00:00:20: \w+ is overdrawn"):
        checkers.check_funds(cluster)


@pytest.mark.long
def test_machine_trades_in_slots():
    markets = set()

    class Machine(strategies.ClusterMachine):
        genesis = gb.Genesis("slots", [SLOTS], members=KEYS)

        def must_hold(self):
            for peer in self.cluster.correct_peers:
                markets.update(trade.market for trade in peer.trades("CPU/*"))

    run_state_machine_as_test(Machine, settings=settings(QUICK, max_examples=1, deadline=None))
    assert "CPU/2026-01-01T00:00:10" in markets
