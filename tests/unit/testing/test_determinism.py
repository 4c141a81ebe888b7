"""A deterministic run leaves the process as it found it, and lets the test move its clock."""

import gc
import random
from math import inf

import numpy
import pytest
import trio
import trio.testing

import gossipbook as gb
from gossipbook.testing.determinism import run_deterministically


def test_garbage_collector_threshold_is_raised_only_during_a_run():
    async def main():
        assert gc.get_threshold()[0] > 700

    original = gc.get_threshold()
    gc.set_threshold(700)  # an earlier test may have tuned the collector
    try:
        assert run_deterministically(main, seed=0, limit_s=1)
        assert gc.get_threshold() == (700, *original[1:])
    finally:
        gc.set_threshold(*original)


def test_frames_arrive_if_the_test_moves_the_clock():
    async def main():
        clock = trio.lowlevel.current_clock()
        genesis = gb.Genesis("clock", [gb.Market("TEA")])
        async with gb.open_peers(genesis, 2, link=gb.Link(latency=(0.01, 0.01))) as (alice, bob):
            await alice.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
            clock.autojump_threshold = inf
            for _ in range(3):
                clock.jump(0.01)
                await trio.testing.wait_all_tasks_blocked()
            entry_count, clock.autojump_threshold = bob.entry_count, 0
        assert entry_count == 1

    assert run_deterministically(main, seed=0, limit_s=100)


@pytest.mark.parametrize("seed", [7, -1, 2**70, b"text"])
def test_seed_covers_both_global_generators_only_during_the_run(seed):
    def draw():
        return random.random(), numpy.random.random()

    async def main():
        drawn.append(draw())

    drawn, outside = [], []
    for seeds in [], [seed, seed, 8]:
        random.seed(1)
        numpy.random.seed(1)
        for run_seed in seeds:
            run_deterministically(main, seed=run_seed, limit_s=1)
        outside.append(draw())
    assert drawn[0] == drawn[1] and set(drawn[0]).isdisjoint(drawn[2])
    assert outside[0] == outside[1]


def test_clock_runs_only_while_a_test_gives_it_a_rate():
    async def main():
        clock = trio.lowlevel.current_clock()
        clock.rate = 1_000
        clock.rate = 0
        stopped_s = trio.current_time()
        await trio.sleep(1)
        assert stopped_s > 0 and trio.current_time() == pytest.approx(stopped_s + 1)

    assert run_deterministically(main, seed=0, limit_s=1e9)
