"""The benchmark `runaway`: its model of CPU time, its peaks, and that it shows a bot's harm."""

from math import inf

import pytest

import gossipbook as gb
from bench.worlds._cores import Core, CoreCluster, Costs, Job
from bench.worlds._orders import GENESIS, ORDER
from bench.worlds.runaway import Order, Room, find_peaks
from gossipbook.gossip.framework.interface import Received


@pytest.mark.parametrize(("slowness", "expected_s"), [(1, 0.0042), (3, 0.0086)])
def test_submit_takes_two_inputs_and_a_write_on_its_core(slowness, expected_s):
    cluster = CoreCluster(GENESIS, peers=1, store_delay=(0.002, 0.002))
    cluster.run_for(0.5)
    cluster.driver.cores[0] = Core(Costs(input_us=1_000, write_us=200), slowness)
    began_s, pending = cluster.now, cluster.submit_nowait(0, ORDER)
    while not pending.done:
        cluster.run_for(0.0001)
    assert cluster.now - began_s == pytest.approx(expected_s)


@pytest.mark.parametrize(("takes_turns", "expected"), [(False, "aaaaab"), (True, "aaabaa")])
def test_core_that_takes_turns_changes_its_link_after_two_milliseconds(takes_turns, expected):
    core = Core(Costs(input_us=0), takes_turns=takes_turns)
    for frame in b"aaaaab":
        core.add(Job(None, Received(frame, bytes([frame]))))
    served = ""
    while job := core.take():
        served += job.event.data.decode()
        core.spend(900)
    assert served == expected


def test_peak_lasts_until_an_order_is_normal_again():
    times_s = [0.1, 0.9, 0.1, 1.5, 0.5, 4, 2, 0.1, inf]
    orders = [Order(second, final_s) for second, final_s in enumerate(times_s)]
    assert find_peaks(orders) == [Order(5, 4), Order(8, inf)]


@pytest.mark.long
@pytest.mark.parametrize(("delay_us", "is_told"), [(500_000, True), (0, False)])
def test_loop_delays_a_guest_and_the_host_is_told_unless_that_is_off(delay_us, is_told):
    settings = {"loop": "batches", "bots": 1, "slowness": [12, 3, 3], "disk_ms": 2}
    config = gb.GossipConfig(fair_share_delay_us=delay_us)
    room = Room(settings | {"link.latency_ms": [2, 2]}, 1, config)
    (guest,), began_s = room.guests, room.cluster.now
    room.run_loops(4)
    assert not find_peaks(guest.orders_between(0, began_s - 1))
    assert find_peaks(guest.orders_between(began_s, began_s + 2))
    assert (room.told_s < inf) == is_told
