"""`gossipbook demo` in one process: the simulation at the pace of the clock, in lines or live."""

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
    """The command without waiting; the seconds that it would have slept."""
    naps = []

    def nap(seconds):
        naps.append(seconds)

    monkeypatch.setattr(demo, "monotonic", lambda: sum(naps))
    monkeypatch.setattr(demo, "sleep", nap)
    monkeypatch.setattr(screen, "sleep", nap)
    return naps


def run(*options):
    return CliRunner().invoke(gossipbook, ["demo", "--peers", "4", "--orders", "150", *options])


def test_the_command_tells_its_story_in_plain_lines_at_the_pace_of_the_clock(slept):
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
    ended_s = float(re.search(r"([\d.]+) s  all 4 correct peers agree", result.stdout)[1])
    assert sum(slept) == pytest.approx(ended_s, abs=0.1)


def test_a_terminal_gets_live_screens_and_then_the_story(slept, monkeypatch):
    frames = []
    draw = screen.draw

    def note(story, width, height):
        states = [("down" if not peer.alive else peer.correct) for peer in story.world.peers]
        frames.append((states, story.world.settled_roots()))
        return draw(story, width, height)

    monkeypatch.setattr(screen, "has_room", lambda console: True)
    monkeypatch.setattr(screen, "draw", note)
    result = run()
    assert result.exit_code == 0, result.stderr
    assert "bob loses power" in result.stdout
    assert "a moment ago" not in result.stdout
    assert slept[-1] == screen.LINGER_S
    assert any("down" in states for states, _ in frames)
    assert len(frames) > 10


# ---------------------------------------------------------------- the screen


def story_of(peers):
    """A story in which everybody has traded for a moment."""
    genesis = gb.Genesis("screens", markets=demo.MARKETS[:1])
    world = gb.sim.Cluster(genesis, peers=peers, seed=1, watched=True)
    told = screen.Story(
        world,
        orders=100,
        seed=1,
        pause_ms=(10, 90),
        name=demo.NAMES.__getitem__,
        show=lambda at_s, what: None,
    )
    told._trade(40)
    return told


@pytest.fixture(scope="module")
def story():
    return story_of(5)


def drawn(story, width, height):
    story.said = [(at, f"happening {at} " + "word " * 9) for at in range(12)]
    console = screen.Console(width=width, height=height, file=io.StringIO())
    console.print(screen.draw(story, width, height))
    return console.file.getvalue()


@pytest.mark.parametrize("size", [(80, 24), (103, 24), (112, 32), (250, 80)])
def test_a_drawing_fills_the_screen_and_no_more(story, size):
    width, height = size
    lines = drawn(story, width, height).splitlines()
    assert len(lines) == height
    assert max(map(len, lines)) <= width


def test_80_columns_and_24_lines_show_every_peer_and_the_newest_happening(story):
    text = drawn(story, 80, 24)
    for name in ("alice", "bob", "carol", "dave", "erin", "entries", "busted", "books", "state"):
        assert f" {name} " in text
    assert "40 of 100 orders" in text
    assert "happening 11" in text
    assert "happening 0" not in text
    assert text.count("BTC-USD at alice") == 1


def test_a_ladder_has_the_best_prices_in_its_middle(story):
    lines = drawn(story, 112, 32).splitlines()
    middle = next(at for at, line in enumerate(lines) if "spread" in line)
    book = story.world.peers[0].book("BTC-USD")
    assert lines[middle - 1].split()[1] == f"{book.best_ask.price:,}"
    assert lines[middle + 1].split()[1] == f"{book.best_bid.price:,}"


def test_peers_that_do_not_fit_are_counted():
    text = drawn(story_of(23), 80, 24)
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


# ---------------------------------------------------------------- however it is stopped


@pytest.fixture
def started():
    """The command in another process and in real time, once its first fault has begun."""
    command = [sys.executable, "-m", "gossipbook", "demo", "--orders", "200"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert "8 peers start" in process.stdout.readline()
        yield process
        process.kill()


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="signals as POSIX has them")
def test_an_interrupt_ends_it_at_once_and_cleanly(started):
    started.send_signal(signal.SIGINT)
    _, errors = started.communicate(timeout=20)
    assert started.returncode == 130
    assert errors == "gossipbook demo: interrupted\n"


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="pipes as POSIX has them")
def test_a_reader_that_has_seen_enough_gets_no_traceback(started):
    started.stdout.close()
    assert "Traceback" not in started.stderr.read()
    assert started.wait(timeout=20) == 1
