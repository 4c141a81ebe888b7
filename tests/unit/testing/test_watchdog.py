"""A program that keeps virtual time from passing is interrupted, and named with its line."""

import bdb
import signal
import time
from contextlib import suppress

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from support.scenario import GENESIS, limit

from gossipbook import testing
from gossipbook.testing import watchdog

pytestmark = pytest.mark.long

SCHEDULE = testing.Schedule(1)


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(watchdog, "STALL_S", 0.2)


async def yielding(peer):
    while True:
        await trio.lowlevel.checkpoint()


async def busy(peer):
    while True:
        with suppress(Exception):
            peer.position("ONE")


async def blocking(peer):
    time.sleep(60)


@pytest.mark.parametrize("spin", [yielding, busy, blocking])
def test_spinning_task_ends_the_test_without_shrinking(spin):
    runs = []

    async def program(peer):
        runs.append(peer)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(spin, peer)

    @given(st.integers())
    def holds(_):
        testing.run_programs(SCHEDULE, GENESIS, {0: program})

    with pytest.raises(watchdog.ProgramSpins, match=rf"peer 0 .* {spin.__name__} .*dog.py:\d+"):
        holds()
    assert len(runs) == 1
    assert signal.getsignal(signal.SIGVTALRM) == signal.SIG_DFL
    assert signal.getitimer(signal.ITIMER_VIRTUAL) == (0, 0)


def test_slow_check_is_not_interrupted():
    assert testing.run_programs(SCHEDULE, GENESIS, {}, check=lambda _: time.sleep(0.5))


def test_program_in_a_debugger_is_not_interrupted():
    async def program(peer):
        await peer.submit(limit())
        bdb.Bdb().runcall(time.sleep, 0.5)

    assert "the program returns" in testing.run_programs(SCHEDULE, GENESIS, {0: program})
