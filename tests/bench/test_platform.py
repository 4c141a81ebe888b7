"""Tests of platform fallbacks: without Linux facilities, a measure is absent or the run fails with
a clear message.
"""

import os
import subprocess
import sys
from itertools import count
from math import isnan
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

from bench.worlds import _peer_processes, engine
from gossipbook.experiments import scenario
from gossipbook.experiments.scenario import ROOT
from gossipbook.experiments.worlds import _platform
from gossipbook.experiments.worlds.__main__ import execute

LIKE_WINDOWS = """
import os, signal, sys
import asyncio, trio, filelock  # must detect the real platform first
for name in ("resource", "fcntl", "pwd", "grp", "termios"):
    sys.modules[name] = None
for name in ("getuid", "fork", "sysconf", "killpg", "setsid", "register_at_fork"):
    delattr(os, name)
for name in ("SIGKILL", "SIGSTOP", "SIGCONT", "SIGHUP", "SIGALRM"):
    delattr(signal, name)
"""


def run(world: str, **changes: Any) -> dict[str, Any]:
    settings = scenario.defaults(world) | scenario.flat(changes)
    return execute({"world": world, "settings": settings, "seed": 1})


def coarse_clock(name: str) -> Any:
    """Return a clock that advances by 1/64 s on every fifth reading."""
    readings = count()
    return MagicMock(__name__=name, side_effect=lambda: next(readings) // 5 / 64)


@pytest.mark.long
@pytest.mark.release
def test_scenario_runs_and_all_harnesses_load_without_posix_calls(tmp_path: Path) -> None:
    pytest.importorskip("matplotlib")
    (tmp_path / "sitecustomize.py").write_text(LIKE_WINDOWS)
    program = (
        "import sys; from gossipbook.experiments import scenario, __main__; "
        "assert sys.modules['resource'] is None; "
        "[scenario.load(name) for name in scenario.names()]; __main__.main()"
    )
    command = ["run", "bytes", "--small", "--seeds", "1", "--results", str(tmp_path)]
    command += ["--set", "peers=2", "--set", "load.orders_per_s=10"]
    environment = {"PYTHONPATH": str(tmp_path), "TMPDIR": str(tmp_path)}
    result = subprocess.run(
        [sys.executable, "-c", program, *command],
        cwd=ROOT,
        env=os.environ | environment,
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stderr
    assert "figure: " in result.stdout


def test_memory_is_read_from_the_process_status(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "status").write_text("VmHWM:\t      30 kB\nVmRSS:\t      20 kB\n")
    monkeypatch.setattr(_platform, "STATUS", tmp_path / "status")
    monkeypatch.setattr(_platform, "sys", MagicMock(platform="linux"))
    assert (_platform.resident_bytes(), _platform.peak_memory_bytes()) == (20_480, 30_720)


def test_resident_memory_on_macos_comes_from_getrusage(monkeypatch: pytest.MonkeyPatch) -> None:
    resource = MagicMock()
    resource.getrusage.return_value.ru_maxrss = 12_345
    monkeypatch.setitem(sys.modules, "resource", resource)
    monkeypatch.setattr(_platform, "sys", MagicMock(platform="darwin"))
    assert _platform.resident_bytes() == 12_345


def test_memory_measures_are_absent_without_proc(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(_platform, "STATUS", tmp_path / "missing")
    monkeypatch.setattr(_platform, "sys", MagicMock(platform="win32"))
    measures = run("simulated", peers=2, load={"seconds": 0.2})["measures"]
    assert (measures["peer_memory_bytes"], measures["entry_memory_bytes"]) == (None, None)
    assert measures["orders"] > 0


def test_signature_check_is_not_measured_with_a_coarse_clock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(_platform, "process_time", coarse_clock("process_time"))
    assert isnan(_platform.signature_check_us())


@pytest.mark.parametrize(
    ("world", "module", "clock"),
    [("engine", engine, "process_time"), ("history", _peer_processes, "monotonic")],
)
def test_harness_that_times_short_operations_refuses_a_coarse_clock(
    world: str, module: Any, clock: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, clock, coarse_clock(clock))
    assert run(world)["error"] == (
        f"this scenario times short operations, but time.{clock} advances in steps of 16 ms here; "
        "run it on Linux or macOS"
    )


@pytest.mark.parametrize(
    ("missing", "kind", "message"),
    [("trio", "error", "cannot import trio; install"), ("gossipbook.ledger", "lacks", "ledger")],
)
def test_missing_dependency_is_distinguished_from_a_missing_feature(
    missing: str, kind: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    error = ModuleNotFoundError(f"No module named {missing!r}", name=missing)
    monkeypatch.setattr(engine, "run", MagicMock(side_effect=ExceptionGroup("", [error])))
    assert message in run("engine")[kind]
