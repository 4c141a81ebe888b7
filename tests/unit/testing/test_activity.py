"""A test that has tested nothing fails."""

import threading
import time
from contextlib import suppress
from datetime import UTC, datetime

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.errors import FailedHealthCheck
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing

CALM = testing.Schedule(peers=2, steps=(testing.RunFor(100),))
FULL = testing.Schedule(peers=2, steps=(testing.Begin(testing.DiskFull(0)), testing.RunFor(100)))


async def buyer(peer):
    with suppress(*gb.RETRYABLE_ERRORS):
        await peer.submit(limit())


def run_examples(*schedules):
    remaining = iter(schedules)

    @settings(max_examples=len(schedules))
    @given(st.integers())
    def holds(_):
        testing.run_programs(next(remaining, FULL), GENESIS, {0: buyer}, grace=0)

    holds()


@pytest.mark.long
def test_each_test_without_an_accepted_order_fails():
    for _ in range(2):
        with pytest.raises(FailedHealthCheck, match="no program had an order accepted"):
            run_examples(FULL, FULL, FULL)
        run_examples(FULL, CALM, FULL)


def test_program_that_only_reads_passes_if_that_is_allowed():
    programs = {0: lambda _: trio.sleep(0)}
    with pytest.raises(gb.UsageError, match="pass allow_idle=True") as failure:
        testing.run_programs(CALM, GENESIS, programs)
    assert "the program returns" in failure.value.__notes__[0]
    testing.run_programs(CALM, GENESIS, programs, allow_idle=True)


def test_single_run_without_an_order_fails_only_if_it_has_no_faults():
    assert "WriteRolledBack" in testing.run_programs(FULL, GENESIS, {0: buyer})
    with pytest.raises(gb.UsageError, match="no program had an order accepted"):
        testing.run_programs(CALM, GENESIS, {0: lambda _: trio.sleep(0)})


def test_only_a_market_that_was_never_open_is_named():
    soon, late = datetime(2026, 1, 1, 0, 0, 2, tzinfo=UTC), datetime(2031, 1, 1, tzinfo=UTC)
    genesis = gb.Genesis("hours", [gb.Market("ONE", opens=soon), gb.Market("TWO", opens=late)])

    async def program(peer):
        await peer.submit([limit(), limit(market="TWO")])
        await trio.sleep(3)
        await peer.submit(limit())

    with pytest.raises(gb.UsageError, match="nothing: the market TWO was never open"):
        testing.run_programs(testing.Schedule(1, witnesses=1), genesis, {0: program})


def test_wait_for_a_thread_is_named_in_the_failure():
    released = threading.Event()

    async def pricer(peer):
        await trio.to_thread.run_sync(released.wait, abandon_on_cancel=True)

    try:
        with pytest.raises(gb.UsageError, match="peer 1 was waiting for a thread in pricer"):
            testing.run_programs(CALM, GENESIS, {0: buyer, 1: pricer})
        with pytest.raises(AssertionError, match=r"Possible cause: .* a thread in pricer"):
            testing.run_programs(CALM, GENESIS, {1: pricer}, check=lambda _: False)
    finally:
        released.set()


def test_wait_for_the_real_clock_is_named_unless_the_program_has_traded():
    async def paced(peer):
        start_s = time.time()
        while time.time() < start_s + 3_600:
            await trio.sleep(1)

    async def trader(peer):
        await buyer(peer)
        await paced(peer)

    with pytest.raises(
        gb.UsageError, match=r"nothing: the program at peer 1 .* real clock in paced"
    ):
        testing.run_programs(CALM, GENESIS, {0: trader, 1: paced})
