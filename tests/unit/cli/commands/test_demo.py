"""`gossipbook demo` in one process: real-time pacing, plain output and the live screen."""

import io
import os
import re
import signal
import subprocess
import sys

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands import demo
from gossipbook.cli.demo import screen


@pytest.fixture
def slept(monkeypatch):
    """Replace sleeping with a fake clock, and return the list of sleep durations."""
    durations = []

    def fake_sleep(seconds):
        durations.append(seconds)

    monkeypatch.setattr(demo, "monotonic", lambda: sum(durations))
    monkeypatch.setattr(demo, "sleep", fake_sleep)
    monkeypatch.setattr(screen, "sleep", fake_sleep)
    return durations


def run(*options):
    return CliRunner().invoke(gossipbook, ["demo", "--peers", "4", "--orders", "150", *options])


@pytest.mark.long
def test_demo_prints_plain_lines_in_real_time(slept):
    result = run("--markets", "2")
    assert result.exit_code == 0, result.stderr
    assert "\x1b" not in result.stdout
    assert result.stderr == ""
    for words in (
        "dave cut off",
        "heals",
        "joins",
        "bob loses power",
        "starts again",
        "carol signs",
    ):
        assert words in result.stdout
    assert re.search(r"\d of 150 orders; \d peers held", result.stdout)
    corrupt, right = re.search(r"bob and .* Merkle roots (\w+) and (\w+)", result.stdout).groups()
    assert corrupt != right
    assert f"bob repairs its book by replaying the logs; its root is {right}" in result.stdout
    assert re.search(rf"(?m)^root +{right}", result.stdout)
    ended_s = float(re.search(r"([\d.]+) s  all 4 correct peers agree", result.stdout)[1])
    assert sum(slept) == pytest.approx(ended_s, abs=0.1)


@pytest.mark.long
def test_terminal_shows_live_screens_then_prints_the_event_log(slept, monkeypatch):
    frames = []
    draw = screen.draw

    def record_frame(scenario, width, height):
        states = [("down" if not peer.alive else peer.correct) for peer in scenario.harness.peers]
        frames.append((states, scenario.harness.settled_roots()))
        return draw(scenario, width, height)

    monkeypatch.setattr(screen, "has_room", lambda console: True)
    monkeypatch.setattr(screen, "draw", record_frame)
    result = run()
    assert result.exit_code == 0, result.stderr
    assert "bob loses power" in result.stdout
    assert "a moment ago" not in result.stdout
    assert slept[-1] == screen.LINGER_S
    assert any("down" in states for states, _ in frames)
    assert len(frames) > 10


# ---------------------------------------------------------------- the screen


def scenario_of(peers):
    """Return a scenario in which 40 orders have been placed."""
    genesis = gb.Genesis("screens", markets=demo.MARKETS[:1])
    harness = gb.sim.Cluster(genesis, peers=peers, seed=1, watched=True)
    started_scenario = screen.Scenario(
        harness,
        orders=100,
        seed=1,
        pause_ms=(10, 90),
        name=demo.NAMES.__getitem__,
        show=lambda at_s, line: None,
    )
    started_scenario._trade(40)
    return started_scenario


@pytest.fixture(scope="module")
def scenario():
    return scenario_of(5)


def drawn(scenario, width, height):
    scenario.narration = [(at, f"happening {at} " + "word " * 9) for at in range(12)]
    console = screen.Console(width=width, height=height, file=io.StringIO())
    console.print(screen.draw(scenario, width, height))
    return console.file.getvalue()


@pytest.mark.parametrize("size", [(80, 24), (103, 24), (112, 32), (250, 80)])
def test_screen_fills_the_terminal_without_overflow(scenario, size):
    width, height = size
    lines = drawn(scenario, width, height).splitlines()
    assert len(lines) == height
    assert max(map(len, lines)) <= width


def test_smallest_screen_shows_every_peer_and_the_newest_event(scenario):
    text = drawn(scenario, 80, 24)
    for name in ("alice", "bob", "carol", "dave", "erin", "entries", "busted", "books", "state"):
        assert f" {name} " in text
    assert "40 of 100 orders" in text
    assert "happening 11" in text
    assert "happening 0" not in text
    assert text.count("BTC-USD at alice") == 1


def test_ladder_shows_the_best_prices_around_the_spread(scenario):
    lines = drawn(scenario, 112, 32).splitlines()
    middle = next(at for at, line in enumerate(lines) if "spread" in line)
    book = scenario.harness.peers[0].book("BTC-USD")
    assert lines[middle - 1].split()[1] == f"{book.best_ask.price:,}"
    assert lines[middle + 1].split()[1] == f"{book.best_bid.price:,}"


@pytest.mark.long
def test_screen_counts_the_peers_that_do_not_fit():
    text = drawn(scenario_of(23), 80, 24)
    shown = sum(f" {name} " in text for name in demo.NAMES)
    assert shown >= 9
    assert re.search(r"and \d+ more", text)
    assert len(text.splitlines()) == 24


@pytest.mark.parametrize(
    ("width", "height", "term", "room"),
    [
        (80, 24, "xterm", True),
        (79, 24, "xterm", False),
        (80, 23, "xterm", False),
        (80, 24, "dumb", False),
    ],
)
def test_small_and_dumb_terminals_get_plain_lines(monkeypatch, width, height, term, room):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    console = screen.Console(
        width=width, height=height, force_terminal=True, _environ={"TERM": term}
    )
    monkeypatch.setattr(screen.Console, "encoding", "utf-8")
    assert screen.has_room(console) is room


# ---------------------------------------------------------------- termination


@pytest.fixture
def started():
    """`gossipbook demo` in a subprocess, after it has printed its first line."""
    command = [sys.executable, "-m", "gossipbook", "demo", "--orders", "200"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert "8 peers start" in process.stdout.readline()
        yield process
        process.kill()


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs POSIX signals")
def test_sigint_exits_with_130_and_no_traceback(started):
    started.send_signal(signal.SIGINT)
    _, errors = started.communicate(timeout=20)
    assert started.returncode == 130
    assert errors == "gossipbook demo: interrupted\n"


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs POSIX pipes")
def test_closed_stdout_exits_without_a_traceback(started):
    started.stdout.close()
    assert "Traceback" not in started.stderr.read()
    assert started.wait(timeout=20) == 1
