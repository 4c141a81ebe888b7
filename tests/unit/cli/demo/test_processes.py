"""`gossipbook demo --processes`: runs the scenario, reports failures, and leaves no process behind.

These tests use real processes in real time, so each run is as short as possible.
"""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from support.programs import run_python
from support.repetition import distinct

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.demo.processes import ProcessFailed, RemotePeer, as_line

pytestmark = pytest.mark.skipif(
    not sys.platform.startswith("linux"), reason="looks for processes in /proc"
)
COMMAND = [sys.executable, "-m", "gossipbook", "demo", "--processes", "3", "--seed", "3"]


@pytest.fixture(scope="module")
def played(tmp_path_factory):
    """A finished run, and the folder with its stores."""
    folder = tmp_path_factory.mktemp("kept")
    options = ["--orders", "150", "--markets", "2", "--json", "--keep", str(folder)]
    return run_python(*COMMAND[1:], *options), folder


@pytest.mark.long
def test_faults_occur_in_order_and_peers_converge(played):
    result, folder = played
    assert result.returncode == 0, result.stderr
    events = (
        "3 processes run",
        "carol cut off: frozen with SIGSTOP",
        "carol resumes with SIGCONT",
        "dave joins with an empty store",
        "bob is killed with SIGKILL",
        "bob starts again",
        "a backup of carol's store is started",
        "150 orders are placed",
        "all 3 correct peers agree",
        f"the stores and logs of the processes are in {folder}",
    )
    places = [result.stderr.index(event) for event in events]
    assert places == sorted(places)
    outcome = json.loads(result.stdout)
    assert [peer["peer"] for peer in outcome["peers"]] == ["alice", "bob", "carol", "dave"]
    correct = [peer for peer in outcome["peers"] if peer["correct"]]
    assert [peer["peer"] for peer in correct] == ["alice", "bob", "dave"]
    assert {peer["root"] for peer in correct} == {outcome["root"]}
    assert (outcome["orders"], outcome["proofs"], outcome["messages_lost"]) == (
        150,
        [1, 1, 1],
        None,
    )
    assert {peer["final"] for peer in correct} == {outcome["trades"]}
    assert outcome["final_trades_busted"] == 0 <= outcome["trades_taken_back"]


@pytest.mark.long
def test_processes_without_witnesses_show_roots_and_name_what_they_cannot_show():
    result = run_python(*COMMAND[1:], "--no-witnesses", "--orders", "60")
    assert result.returncode == 0, result.stderr
    assert "rollback and a corrupt book, leave out --processes" in result.stdout
    sides = re.search(r"alice has the root (\w+), and carol has (\w+)", result.stdout)
    assert sides[1] != sides[2]
    assert "all 3 peers have the root" in result.stdout
    assert "all peers report the overlap" in result.stdout
    assert re.search(r"proofs +0 at every peer", result.stdout)
    assert "final" not in result.stdout


def test_rollback_that_is_notified_twice_is_counted_once(tmp_path):
    keys = "taker", "maker", "price", "quantity", "time"
    early, late = [dict.fromkeys(keys, name) for name in ("early", "late")]
    notifications = [("busted", early), ("trade", early), ("busted", early), ("final", late)]
    peer = RemotePeer(0, "alice", tmp_path, key="alice")
    peer.process = SimpleNamespace(returncode=None)
    for news in (notifications, [("busted", late)], []):
        peer.ask = {"news": {"news": [{"kind": kind, **of} for kind, of in news]}}.__getitem__
        peer.read_news()
    assert peer.rollbacks == ({("early",) * 5}, {("late",) * 5})


@pytest.mark.long
@pytest.mark.parametrize("name", ["alice", "bob", "dave"])
def test_stores_kept_after_the_demo_pass_the_audit(played, name):
    result = CliRunner().invoke(gossipbook, ["audit", "--json", str(played[1] / f"{name}.db")])
    assert result.exit_code == 0
    assert json.loads(result.stdout)["fork_proofs"] == 1


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("buy 3 10.5 gtc in ONE", gb.LimitOrder("ONE", "buy", price="10.5", quantity=3)),
        (
            "sell 3 10 post in ONE",
            gb.LimitOrder("ONE", "sell", price=10, quantity=3, post_only=True),
        ),
        ("sell 100 market in ONE", gb.MarketOrder("ONE", "sell", quantity="1E2")),
    ],
)
def test_as_line_formats_commands_in_prompt_syntax(typed, command):
    assert as_line(command) == typed


def children_of(pid):
    """Return the ids of a process's live children, from /proc."""
    children = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
        except OSError:
            continue  # it has just ended
        if int(parent) == pid and state != "Z":
            children.append(int(stat.parent.name))
    return children


def is_alive(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


@pytest.fixture
def sleeper(tmp_path, monkeypatch):
    """A peer whose process only sleeps, on a system without os.waitid."""
    monkeypatch.delattr(os, "waitid")
    peer = RemotePeer(0, "alice", tmp_path, key="alice")
    peer.program = ("sh", "-c", "exec sleep 60")
    peer.statistics = lambda: None
    peer.start()
    yield peer
    peer.kill()


def test_freeze_returns_once_the_process_has_stopped(sleeper):
    sleeper.freeze()
    state = Path(f"/proc/{sleeper.process.pid}/stat").read_text().rpartition(")")[2].split()[0]
    assert (state, sleeper.frozen, sleeper.process.poll()) == ("T", True, None)


def test_freeze_reports_a_process_that_dies_before_it_stops(sleeper):
    sleeper.process.send_signal = lambda number: None
    os.kill(sleeper.process.pid, signal.SIGKILL)
    with pytest.raises(ProcessFailed, match="SIGKILL"):
        sleeper.freeze()


def test_ask_reports_a_process_that_dies_within_its_response(tmp_path):
    peer = RemotePeer(0, "alice", tmp_path, key="alice")
    peer.program = ("sh", "-c", """read line; printf '{"orders": ["TE'; kill -KILL $$""")
    peer.start()
    with pytest.raises(ProcessFailed, match="SIGKILL"):
        peer.ask("orders")


@pytest.fixture
def frozen(tmp_path):
    """The running demo, while one peer process is stopped by SIGSTOP and cannot notice EOF."""
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(
        [*COMMAND, "--orders", "300"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=environment,
        process_group=0,
    ) as process:
        for line in process.stdout:
            if "frozen with SIGSTOP" in line:
                break
        yield process
        process.kill()


@pytest.mark.long
@pytest.mark.parametrize(
    ("number", "status"),
    distinct(
        [
            (signal.SIGINT, 130),
            (signal.SIGTERM, -signal.SIGTERM),
            (signal.SIGKILL, -signal.SIGKILL),
        ],
        in_ci=1,
    ),
)
def test_no_child_process_survives_a_signal(frozen, tmp_path, number, status):
    children = children_of(frozen.pid)
    assert len(children) == 3
    os.killpg(frozen.pid, number)  # as a terminal does
    _, errors = frozen.communicate(timeout=60)
    assert frozen.returncode == status
    deadline_s = time.monotonic() + 60
    while any(map(is_alive, children)) and time.monotonic() < deadline_s:
        time.sleep(0.02)
    left = [pid for pid in children if is_alive(pid)]
    for pid in left:
        os.kill(pid, signal.SIGKILL)
    assert left == []
    if number != signal.SIGKILL:
        assert list(tmp_path.iterdir()) == []
    if number == signal.SIGINT:
        assert errors == "gossipbook demo: interrupted\n"


@pytest.mark.long
@pytest.mark.release
def test_crashed_process_fails_the_run_with_its_log_tail(frozen, tmp_path):
    os.kill(min(children_of(frozen.pid)), signal.SIGABRT)
    _, errors = frozen.communicate(timeout=60)
    assert frozen.returncode == 1
    assert "FAILED: Command 'alice' died with <Signals.SIGABRT: 6>.\n" in errors
    assert "is open on 'gossipbook demo'" in errors
    (folder,) = tmp_path.iterdir()  # retained after a failure
    assert (folder / "alice.db").exists()


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--processes", "3", "--peers", "8"], "give --peers or --processes, not both"),
        (["--processes", "3", "--loss", "0"], "--loss is for the simulated network"),
        (["--processes", "3", "--latency", "1", "2"], "--latency is for the simulated network"),
        (["--web-port", "8080"], "--web-port is for the pages of a live market; add --web"),
        (["--processes", "2"], "3<=x<=12"),
        (["--keep", "here"], "--keep is for stores on disk; add --processes 5"),
        (["--processes", "3", "--keep", "."], "already contains stray; name an empty or a new"),
        (["--processes", "3", "--keep", "stray/x"], "the folder stray/x cannot be used: Not a"),
    ],
)
def test_wrong_options_are_refused_before_anything_starts(options, words, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "stray").touch()
    result = CliRunner().invoke(gossipbook, ["demo", *options])
    assert result.exit_code == 2
    assert words in " ".join(result.stderr.split())
    assert [path.name for path in tmp_path.iterdir()] == ["stray"]
