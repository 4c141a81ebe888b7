"""A test that has tested nothing warns once. Any other warning fails these tests."""

import threading
import time
import warnings
from contextlib import suppress
from datetime import UTC, datetime

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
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
def test_each_test_without_an_accepted_order_warns_once_at_its_own_line():
    with pytest.warns(UserWarning, match="no program had an order accepted") as caught:
        for middle in (FULL, CALM, FULL):
            run_examples(FULL, middle, FULL)
    assert [warning.filename for warning in caught] == [__file__] * 2


@pytest.mark.long
def test_warning_is_only_shown_where_warnings_are_errors(shown_advice):
    with warnings.catch_warnings(record=True, action="error") as shown:
        run_examples(FULL, FULL)
    (warning,) = shown
    assert "no program had an order accepted" in str(warning.message)


def test_single_run_without_an_order_warns_only_if_it_has_no_faults():
    assert "WriteRolledBack" in testing.run_programs(FULL, GENESIS, {0: buyer})
    with pytest.warns(UserWarning, match="no program had an order accepted"):
        testing.run_programs(CALM, GENESIS, {0: lambda _: trio.sleep(0)})


def test_only_a_market_that_was_never_open_is_named():
    soon, late = datetime(2026, 1, 1, 0, 0, 2, tzinfo=UTC), datetime(2031, 1, 1, tzinfo=UTC)
    genesis = gb.Genesis("hours", [gb.Market("ONE", opens=soon), gb.Market("TWO", opens=late)])

    async def program(peer):
        await peer.submit([limit(), limit(market="TWO")])
        await trio.sleep(3)
        await peer.submit(limit())

    with pytest.warns(UserWarning, match="nothing: the market TWO was never open"):
        testing.run_programs(testing.Schedule(1, witnesses=1), genesis, {0: program})


def test_wait_for_a_thread_is_named_in_a_warning_or_in_the_failure():
    released = threading.Event()

    async def pricer(peer):
        await trio.to_thread.run_sync(released.wait, abandon_on_cancel=True)

    try:
        with pytest.warns(UserWarning, match="peer 1 was waiting for a thread in pricer"):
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

    with pytest.warns(UserWarning, match="nothing: the program at peer 1 .* real clock in paced"):
        testing.run_programs(CALM, GENESIS, {0: trader, 1: paced})
