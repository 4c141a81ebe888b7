"""A program that keeps virtual time from passing is named with its line, and later interrupted."""

import bdb
import re
import signal
import subprocess
import sys
import time
import warnings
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

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore:the program at peer")]

SCHEDULE = testing.Schedule(1)
HANGING_TEST = """
import time
import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import watchdog

async def hanging(peer):
    time.sleep(100)

def test_hangs(capsys):
    watchdog.STALL_S = 0.1
    testing.run_programs(testing.Schedule(1), gb.Genesis("x", [gb.Market("X")]), {0: hanging})
"""


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(watchdog, "STALL_S", 0.1)
    monkeypatch.setattr(watchdog, "LIMIT_S", 0.5)
    monkeypatch.setattr(watchdog, "_pytest_capture", lambda _: None)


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
    assert testing.run_programs(SCHEDULE, GENESIS, {}, check=lambda _: time.sleep(0.8))


def sleep_until_warned(shown, count=1):
    while len(shown) < count:
        time.sleep(0.01)


@pytest.mark.parametrize("action", ["always", "error"])
def test_slow_program_passes_with_one_warning_that_names_its_line(action, monkeypatch):
    monkeypatch.setattr(watchdog, "LIMIT_S", 60)

    async def program(peer):
        sleep_until_warned(shown)
        time.sleep(0.3)
        await peer.submit(limit())

    with warnings.catch_warnings(record=True, action=action) as shown:
        assert "the program returns" in testing.run_programs(SCHEDULE, GENESIS, {0: program})
    (warning,) = shown
    assert re.search(r"peer 0 .* sleep_until_warned .*dog.py:\d+", str(warning.message))


def test_stalls_do_not_add_up_while_time_passes_between_them(monkeypatch):
    monkeypatch.setattr(watchdog, "STALL_S", 0.2)

    async def program(peer):
        for count in (1, 2, 3):
            sleep_until_warned(shown, count)
            await peer.submit(limit())
            await trio.sleep(0.01)

    with warnings.catch_warnings(record=True, action="always") as shown:
        assert "the program returns" in testing.run_programs(SCHEDULE, GENESIS, {0: program})


def pause_in_bdb():
    bdb.Bdb().runcall(time.sleep, 1)


def pause_in_unknown_debugger():
    previous = sys.gettrace()
    sys.settrace(lambda *_: time.sleep(1))
    (lambda: None)()
    sys.settrace(previous)


@pytest.mark.parametrize("pause", [pause_in_bdb, pause_in_unknown_debugger])
def test_program_is_not_interrupted_in_a_debugger_nor_right_after_it(pause):
    async def program(peer):
        await peer.submit(limit())
        pause()
        sleep_until_warned(shown)

    with warnings.catch_warnings(record=True, action="always") as shown:
        assert "the program returns" in testing.run_programs(SCHEDULE, GENESIS, {0: program})


def test_warning_passes_the_capture_of_pytest_while_the_program_hangs(tmp_path):
    (tmp_path / "test_it.py").write_text(HANGING_TEST)
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-Werror", tmp_path]
    pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, **pipes) as process:
        try:
            line = next(line for line in process.stderr if "spins or blocks" in line)
            assert "test_it.py:8" in line and process.poll() is None
        finally:
            process.kill()
