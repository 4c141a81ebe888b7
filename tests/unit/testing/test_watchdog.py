"""A program that keeps virtual time from passing is interrupted, and named with its line."""

import bdb
import signal
import sys
import time
from contextlib import suppress
from traceback import walk_stack

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import watchdog
from gossipbook.testing.activity import program_line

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


def test_no_frame_below_a_call_of_the_peer_is_taken_for_the_programs():
    """The signal can arrive anywhere, such as in a dependency or a generated constructor."""
    lines = set()

    def sample(frame, *_):
        lines.add(program_line(frame for frame, _ in walk_stack(frame)).split()[1])

    async def program(peer):
        await peer.submit(limit())
        sys.setprofile(sample)
        try:
            peer.position("ONE")
            gb.Keypair.generate().sign(peer.root)
        finally:
            sys.setprofile(None)

    testing.run_programs(SCHEDULE, GENESIS, {0: program})
    assert lines == {"program"}


def test_slow_check_is_not_interrupted():
    assert testing.run_programs(SCHEDULE, GENESIS, {}, check=lambda _: time.sleep(0.5))


def test_program_in_a_debugger_is_not_interrupted():
    async def program(peer):
        await peer.submit(limit())
        bdb.Bdb().runcall(time.sleep, 0.5)

    assert "the program returns" in testing.run_programs(SCHEDULE, GENESIS, {0: program})
