"""Measures per order and per peer, in runs whose counts are worked out by hand."""

from functools import cache, partial
from types import SimpleNamespace

import pytest
import trio

import gossipbook as gb
from gossipbook.experiments import scenario
from gossipbook.experiments.measures import MEASURES_BY_NEED
from gossipbook.experiments.worlds import _watching, simulated
from gossipbook.experiments.worlds._flow import SYMBOL
from gossipbook.experiments.worlds._settings import RunSettings
from gossipbook.experiments.worlds._traffic import Traffic
from gossipbook.experiments.worlds._uptimes import Uptimes
from gossipbook.experiments.worlds._watching import WATCHERS, Books, SignedOrders, Submit, Work

GENESIS = gb.Genesis("test", [gb.Market(SYMBOL)])
BID = gb.LimitOrder(SYMBOL, "buy", price=1, quantity=1)


def measured(seed=1, **changes):
    settings = scenario.defaults("simulated") | {"peers": 4, "warm_s": 1} | scenario.flat(changes)
    return simulated.run(RunSettings(settings, seed), seed)


def linked(peers, **options):
    link = gb.Link(latency=(0.01, 0.01))
    cluster = gb.sim.Cluster(GENESIS, peers=peers, seed=1, link=link, watched=True, **options)
    cluster.run_for(2)
    return cluster


def after_late_order():
    """Peer 3's order arrives after peer 0's batch of 4, which peers 0, 1 and 2 then roll back."""
    cluster = linked(4)
    books = Books(cluster, [], 0.0)
    cluster.partition({3})
    cluster.submit(3, BID)
    cluster.run_for(0.1)
    cluster.submit(0, [BID] * 4)
    cluster.run_for(0.5)
    cluster.heal()
    cluster.run_until_converged()
    assert [peer.replica.undone_count for peer in cluster.peers] == [4, 4, 4, 0]
    return cluster, books


def test_undone_divides_by_the_orders_of_a_batch():
    _, books = after_late_order()
    assert books.measures()["undone"] == 12 / (4 * 5)


@pytest.mark.parametrize("stop", ["crash", "leave"])
def test_undone_has_the_rollbacks_of_a_stopped_peer_only_once_it_is_up_again(stop):
    cluster, books = after_late_order()
    getattr(cluster, stop)(0)
    getattr(cluster, stop)(1)
    assert books.measures()["undone"] == 4 / (2 * 5)
    cluster.restart(1)
    assert books.measures()["undone"] == 8 / (3 * 5)


def test_undone_omits_a_peer_that_has_forked():
    cluster, books = after_late_order()
    cluster.equivocate(0)
    cluster.crash(0)
    cluster.restart(0)
    assert books.measures()["undone"] == 8 / (3 * 5)


def genesis(peers):
    return GENESIS


def slow_to_last(sender, receiver):
    return gb.Link((0.3, 0.3) if 3 in (sender, receiver) else (0.01, 0.01))


def late_order(peers):
    """The orders of ``after_late_order``, timed from the start of the earlier program."""
    first_start_s = cache(trio.current_time)

    async def bid(peer, after_s, count):
        await trio.sleep_until(first_start_s() + after_s)
        await peer.submit([BID] * count, client_id=1)

    return {3: partial(bid, after_s=0.5, count=1), 0: partial(bid, after_s=0.6, count=4)}


@pytest.mark.long
@pytest.mark.parametrize(("restarts", "undone"), [(False, 8 / (3 * 5)), (True, 12 / (4 * 5))])
def test_undone_of_programs_counts_orders_and_the_peers_that_are_up(restarts, undone):
    at = [{"s": 2, "do": "crash"}] + [{"s": 2.5, "do": "restart"}] * restarts
    found = measured(
        genesis=f"{__name__}:genesis",
        load={"programs": f"{__name__}:late_order", "seconds": 2},
        link={"function": f"{__name__}:slow_to_last"},
        warm_s=4,
        watch=["trades"],
        at=at,
    )
    assert (found["orders"], found["undone"]) == (5, undone)


def test_signed_orders_exclude_earlier_ones_and_count_those_that_share_an_entry():
    cluster = linked(1)
    cluster.submit(0, BID)
    orders = SignedOrders(cluster)
    for _ in range(4):  # the last three wait for the write of the first
        cluster.submit_nowait(0, BID)
    cluster.run_for(1)
    assert (orders.count, orders.entry_count) == (4, 2)


def test_checks_are_divided_by_the_orders_of_a_batch():
    cluster = linked(4)
    work = Work(cluster, [], 0.0)
    cluster.submit(0, [BID] * 5)
    cluster.run_until_converged()
    assert work.measures()["checks_per_order"] == pytest.approx(3 / (4 * 5))


def test_checks_omit_those_of_a_peer_that_has_forked():
    cluster = linked(4)
    cluster.submit(1, BID)  # whose checks precede the load
    cluster.run_until_converged()
    work = Work(cluster, [], 0.0)
    cluster.submit(0, BID)
    cluster.run_until_converged()
    cluster.equivocate(3)
    assert work.measures()["checks_per_order"] == 2 / 3


def test_cpu_time_is_divided_by_the_time_for_which_each_peer_is_up(monkeypatch):
    clock = SimpleNamespace(cpu_s=0.0)
    monkeypatch.setattr(_watching, "process_time", lambda: clock.cpu_s)
    cluster = linked(2)
    work = Work(cluster, [], 2.0)
    cluster.run_for(1)
    cluster.join()
    cluster.run_for(1)
    clock.cpu_s = 0.01
    work.sample(2.0)
    assert work.measures()["cpu_ms_per_s"] == 10 / (2 + 2 + 1)


def test_uptimes_add_up_from_a_given_time():
    cluster = linked(3)
    uptimes = Uptimes(cluster)
    cluster.crash(0)
    cluster.run_for(1)
    since_us = cluster.now_us
    cluster.run_for(1)
    cluster.crash(1)
    cluster.run_for(2)
    cluster.restart(0)
    cluster.run_for(1)
    assert (uptimes.total_s(since_us), uptimes.mean_count(since_us)) == (1 + 1 + 4, 6 / 4)


def test_traffic_is_divided_by_the_peers_that_are_up():
    cluster, submits = linked(4), []
    traffic = Traffic(cluster, submits, batch=5)
    traffic.start()
    before_bytes = cluster.counters.message_bytes
    submits.append(Submit(cluster.now_us, 0, cluster.submit_nowait(0, [BID] * 5)))
    cluster.run_for(1)
    cluster.crash(2)
    cluster.crash(3)
    cluster.run_for(1)
    sent_bytes = cluster.counters.message_bytes - before_bytes
    traffic.stop()
    traffic.wind_down()
    traffic.pause()
    found = traffic.finish()
    assert found["peer_bytes_per_s"] == sent_bytes / (4 + 2)
    assert found["order_bytes"] == sent_bytes / (3 * 5)


def test_memory_is_divided_by_entries_and_by_the_peers_that_are_up(monkeypatch):
    monkeypatch.setattr(simulated, "resident_bytes", iter([0, 0, 600]).__next__)
    at = [{"s": 0, "do": f"{__name__}:two_batches"}, {"s": 1, "do": "crash"}]
    found = measured(load={"seconds": 1, "orders_per_s": 0}, at=at)
    assert found["entry_memory_bytes"] == 600 / (3 * 2)


def two_batches(cluster, random):
    for author in 0, 1:
        cluster.submit(author, [BID] * 5)


@pytest.mark.parametrize("kind", [Books, *map(WATCHERS.get, ["trades", "work", "priority"])])
def test_watcher_waits_for_the_proof_of_a_fork(kind):
    cluster = linked(4)
    watcher = kind(cluster, [], 0.0)
    assert not watcher.unanswered()
    cluster.equivocate(3)
    assert watcher.unanswered()
    cluster.run_for(10)
    assert not watcher.unanswered()


def test_run_waits_for_the_seal_that_closes_a_forked_log():
    cluster = linked(4, witnesses=1)
    work = Work(cluster, [], 0.0)
    cluster.crash(0)
    cluster.equivocate(3)
    cluster.run_for(5)
    assert all(peer.replica.forked for peer in cluster.correct_peers)
    assert work.unanswered()
    cluster.restart(0)
    cluster.run_for(30)
    assert not work.unanswered()


@pytest.mark.long
def test_advice_for_a_missing_measure_names_the_settings_that_yield_it():
    def advised(start):
        lists = [names for need, names in MEASURES_BY_NEED.items() if need.startswith(start)]
        return set(" ".join(lists).split())

    load = {"seconds": 0.2}
    assert measured(follow=1).keys() == advised("follow")
    assert measured(load=load).keys() == advised("load.seconds")
    for name in WATCHERS:
        added = measured(load=load, watch=[name]).keys() - advised("load.seconds")
        assert added == advised(f"watch = ['{name}']")
