"""The comparison with Serf: tiny runs with the real program, and machines that cannot run it."""

import os
import sys
from math import inf
from subprocess import CompletedProcess
from unittest.mock import MagicMock

import pytest

from bench.worlds import serf
from gossipbook.experiments import scenario
from gossipbook.experiments.command_line import main
from gossipbook.experiments.worlds.__main__ import execute

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it needs network namespaces")


def run(**changes):
    settings = scenario.load("serf", small=True).combinations()[0] | changes
    return execute({"world": "serf", "settings": settings, "seed": 1})


def measure(**changes):
    if reason := serf.why_unavailable():
        pytest.skip(reason)
    result = run(**changes)
    assert "measures" in result, result["error"]
    return result["measures"]


@pytest.fixture
def programs(monkeypatch):
    """Return the names of the installed programs, which a test may change."""
    installed = set(serf.PACKAGES)
    monkeypatch.setattr(serf.shutil, "which", lambda name, path: name in installed)
    return installed


@pytest.mark.long
@pytest.mark.release
def test_both_systems_deliver_every_event_and_are_metered():
    measures = measure()
    for prefix in "", "serf_":
        delays_s = measures[f"{prefix}slow_s"] + measures[f"{prefix}fast_s"]
        assert len(delays_s) == 5 and all(0 < delay_s < inf for delay_s in delays_s)
        assert measures[f"{prefix}resident_mb"] > 1
        assert measures[f"{prefix}fast_bytes"] != 0


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize(("story", "events"), [("failure", 10), ("partition", 20)])
def test_peers_deliver_the_events_of_a_fault(story, events):
    measures = measure(story=story, fault_s=6.0, limit_s=15.0)
    assert len(measures["during_s"]) == len(measures["serf_during_s"]) == events
    assert max(measures["first_s"], *measures["during_s"], *measures["merged_s"] or []) < inf


def test_missing_programs_are_named_with_their_packages(programs):
    programs -= {"serf", "ip"}
    assert run()["error"] == (
        "this scenario needs serf, ip; on Debian, run apt-get install serf iproute2"
    )


def test_user_without_namespaces_is_told_to_be_root(programs, monkeypatch):
    refusal = CompletedProcess([], 1, b"", b"unshare: Operation not permitted\n")
    monkeypatch.setattr(serf, "find_spec", MagicMock())
    monkeypatch.setattr(serf.subprocess, "run", MagicMock(return_value=refusal))
    assert run()["error"].endswith("(unshare: Operation not permitted); run it as root")


def test_run_of_all_scenarios_skips_it_without_serf(programs, capsys):
    programs.remove("serf")
    with pytest.raises(SystemExit) as ended:
        main(["--small", "--only", "serf"])
    assert not ended.value.code
    assert "skipped: this scenario needs serf" in capsys.readouterr().out


def test_stories_refuse_to_run_in_the_namespace_of_their_parent(monkeypatch):
    pytest.importorskip("msgpack")
    from bench.worlds import _serf_stories

    monkeypatch.setattr(_serf_stories, "subprocess", None)
    monkeypatch.setattr(_serf_stories.os, "getpid", lambda: 1)  # as in a container
    with pytest.raises(SystemExit, match="changes the firewall"):
        _serf_stories.main({}, 1, "", outside=os.readlink("/proc/self/ns/net"))
