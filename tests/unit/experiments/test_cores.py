"""Tests of the number of runs that a parallel study executes at a time."""

import os
import sys
from unittest.mock import MagicMock, mock_open

import pytest

import gossipbook as gb
from gossipbook.experiments import scenario, study
from gossipbook.experiments.rows import Rows


@pytest.fixture(autouse=True)
def eight_of_many_cores(monkeypatch):
    monkeypatch.setattr(os, "cpu_count", lambda: 128)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)), raising=False)
    monkeypatch.delenv("LOKY_MAX_CPU_COUNT", raising=False)


@pytest.mark.parametrize(
    ("quota", "expected"),
    [("max 100000", 8), ("1600000 100000", 8), ("250000 100000", 3), ("50000 100000", 1)],
)
def test_cores_are_limited_by_affinity_and_by_a_containers_quota(quota, expected, monkeypatch):
    pytest.importorskip("loky")
    with monkeypatch.context() as container:
        container.setattr(os.path, "exists", lambda path: path == "/sys/fs/cgroup/cpu.max")
        container.setattr("builtins.open", mock_open(read_data=quota))
        cores = study._usable_cores()
    assert cores == expected


def test_missing_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "loky", None)
    with pytest.raises(gb.UsageError, match="install the extra `experiments`, or give --jobs"):
        study._usable_cores()


@pytest.mark.long
def test_parallel_study_has_a_job_for_each_usable_core(tmp_path, monkeypatch):
    monkeypatch.setattr(study, "_usable_cores", lambda: 8)
    execute_runs = MagicMock(side_effect=InterruptedError)
    monkeypatch.setattr(study, "execute_runs", execute_runs)
    selected = scenario.from_mapping({"follow": 1, "parallel": True})
    with pytest.raises(InterruptedError):
        study.complete(selected, Rows(tmp_path / "rows.jsonl"), jobs=None, dask=None)
    assert execute_runs.call_args.kwargs["jobs"] == 8
