"""Tests of interrupted studies, with real processes and a real Dask cluster."""

import json
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import wait
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from support.programs import ROOT

import gossipbook as gb
from gossipbook import experiments
from gossipbook.experiments import execution, launch
from gossipbook.experiments.archive import Code
from gossipbook.experiments.rows import Run

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not hasattr(os, "killpg"), reason="no process groups"),
]

PATIENCE_S = 25  # less than REPORT_S, after which any wait for runs would end

# The run with seed 2 and its child outlast the test's patience. Both hold a connection to the
# test, which therefore closes when both have exited.
IDEAS = """
import os, signal, socket, subprocess, time

def play(cluster, random):
    if cluster.seed == 2:
        link = socket.create_connection(("127.0.0.1", int(os.environ["PORT"])))
        subprocess.Popen(["sleep", "300"], stdout=link)
        if os.environ.get("STUBBORN"):
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        try:
            link.sendall(b"!")
            time.sleep(300)
        finally:
            link.sendall(b"cleaned up")
    return {"x": cluster.seed}
"""
STUDY = """
import _thread, signal, sys, threading
import gossipbook as gb
signal.signal(signal.SIGINT, signal.default_int_handler)
threading.Thread(target=lambda: open(0).read(1) and _thread.interrupt_main(), daemon=True).start()
scenario = {"peers": 1, "seeds": 3, "play": "ideas:play"}
gb.experiments.run(scenario, results="results", jobs=1, dask=sys.argv[1] or None)
"""


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("ideas.py").write_text(IDEAS)


@pytest.fixture
def interrupted(monkeypatch):
    """Interrupts a study in its second run. Returns its exit status, and that run's last words."""

    def run_study(interrupt, *, dask=""):
        command = [sys.executable, "-c", STUDY, dask]
        pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, text=True, process_group=0, **pipes) as study:
            try:
                with server.accept()[0] as link, link.makefile() as words:
                    link.settimeout(PATIENCE_S)
                    assert words.read(1) == "!"
                    interrupt(study)
                    last_words = words.read()
                assert "Traceback" not in study.communicate(timeout=PATIENCE_S)[1]
            finally:
                study.kill()
        rows = Path("results/study.jsonl").read_text().splitlines()
        assert [json.loads(row)["x"] for row in rows] == [1]
        return study.returncode, last_words

    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(120)
        monkeypatch.setenv("PORT", str(server.getsockname()[1]))
        monkeypatch.setenv("PYTHONPATH", str(ROOT))
        yield run_study


def press_ctrl_c(study):
    os.killpg(study.pid, signal.SIGINT)


def interrupt_without_a_signal(study):
    """Interrupt as a notebook on Windows does."""
    study.stdin.write("!")
    study.stdin.flush()


@pytest.mark.release
@pytest.mark.parametrize("interrupt", [press_ctrl_c, interrupt_without_a_signal])
def test_interrupt_ends_all_processes_quietly_and_keeps_the_finished_rows(interrupt, interrupted):
    assert interrupted(interrupt) == (-signal.SIGINT, "cleaned up")


@pytest.mark.release
def test_run_that_ignores_its_cancellation_is_killed(interrupted, monkeypatch):
    monkeypatch.setenv("STUBBORN", "1")
    assert interrupted(lambda study: study.send_signal(signal.SIGINT)) == (-signal.SIGINT, "")


def test_killed_study_leaves_no_process(interrupted):
    status, _ = interrupted(subprocess.Popen.kill)
    assert status == -signal.SIGKILL


@pytest.fixture
def cluster():
    distributed = pytest.importorskip("distributed")
    where = {"protocol": "tcp", "host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
    with distributed.LocalCluster(n_workers=1, processes=False, **where) as cluster:
        yield cluster


@pytest.mark.release
def test_interrupt_ends_the_runs_on_dask_workers(interrupted, cluster):
    ended = interrupted(press_ctrl_c, dask=cluster.scheduler_address)
    assert ended == (-signal.SIGINT, "cleaned up")


def test_dask_client_in_place_of_an_address_is_refused_with_a_remedy_that_works(cluster):
    scenario = {"peers": 1, "seeds": 1, "play": "ideas:play"}
    with cluster.get_client() as client:
        with pytest.raises(gb.UsageError, match=r"client\.scheduler\.address"):
            experiments.run(scenario, results="results", dask=client)
        assert experiments.run(scenario, results="results", dask=client.scheduler.address).rows


def test_interrupt_keeps_a_result_that_has_arrived(monkeypatch):
    def interrupt_after(futures):
        wait(futures)
        raise KeyboardInterrupt

    monkeypatch.setattr(launch, "measure", lambda *_, **__: {"measures": {}})
    monkeypatch.setattr(execution, "_wait_for_any", interrupt_after)
    run, on_result = Run("simulated", {}, 1, Code("", "", b"")), MagicMock()
    with pytest.raises(KeyboardInterrupt):
        execution.execute_runs(
            [run], context={}, jobs=1, dask=None, on_result=on_result, report=print
        )
    on_result.assert_called_once_with(run, {"measures": {}})
