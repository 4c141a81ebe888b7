"""Tests of the number of runs that a parallel study executes at a time."""

import os
from unittest.mock import MagicMock

import pytest

from gossipbook.experiments import cgroups, scenario, study
from gossipbook.experiments.rows import Rows


@pytest.fixture(autouse=True)
def eight_of_many_cores(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "cpu_count", lambda: 128)
    monkeypatch.setattr(os, "process_cpu_count", lambda: 8)
    monkeypatch.setattr(cgroups, "MEMBERSHIPS", tmp_path / "memberships")
    monkeypatch.setattr(cgroups, "CGROUPS", tmp_path)


def version_1(quota_us):
    return {
        "memberships": "2:cpuset:/other\n1:cpu,cpuacct:/job",
        "cpu,cpuacct/job/cpu.cfs_quota_us": f"{quota_us}\n",
        "cpu,cpuacct/job/cpu.cfs_period_us": "100000\n",
    }


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, 8),
        ({"memberships": "0::/", "cpu.max": "max 100000\n"}, 8),
        ({"memberships": "0::/", "cpu.max": "1600000 100000\n"}, 8),
        ({"memberships": "0::/", "cpu.max": "50000 100000\n"}, 1),
        ({"memberships": "0::/a/b", "a/cpu.max": "250 100", "a/b/cpu.max": "500 100"}, 3),
        (version_1(200_000), 2),
        (version_1(-1), 8),
    ],
)
def test_cores_are_limited_by_affinity_and_by_the_lowest_quota(files, expected, tmp_path):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert study._usable_cores() == expected


@pytest.mark.long
def test_parallel_study_has_a_job_for_each_usable_core(tmp_path, monkeypatch):
    execute_runs = MagicMock(side_effect=InterruptedError)
    monkeypatch.setattr(study, "execute_runs", execute_runs)
    selected = scenario.from_mapping({"follow": 1, "parallel": True})
    with pytest.raises(InterruptedError):
        study.complete(selected, Rows(tmp_path / "rows.jsonl"), jobs=None, dask=None)
    assert execute_runs.call_args.kwargs["jobs"] == 8
