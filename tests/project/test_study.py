"""The example study runs from a wheel outside the checkout, and prints the guide's result."""

import json
import shutil
import subprocess

import pytest
from support.installed import OUTSIDE, install_wheel
from support.programs import ROOT

import gossipbook as gb

CLUSTER = """
import sys
sys.modules["gossipbook"] = None
from distributed import LocalCluster
with LocalCluster(n_workers=1, threads_per_worker=2, processes=False, protocol="tcp",
                  host="127.0.0.1", dashboard_address="127.0.0.1:0") as cluster:
    print(cluster.scheduler_address, flush=True)
    sys.stdin.read()
"""


@pytest.mark.long
def test_installed_study_has_the_same_results_when_resumed_and_on_dask(tmp_path):
    python = install_wheel(tmp_path, "[experiments,dask]")
    here, there = (shutil.copytree(ROOT / "examples/study", tmp_path / name) for name in "ab")
    how = {"env": OUTSIDE, "text": True, "stdout": subprocess.PIPE}

    def finish(folder, *arguments):
        command = [python, "study.py", *arguments]
        done = subprocess.run(command, cwd=folder, stderr=subprocess.PIPE, timeout=600, **how)
        assert done.returncode == 0 and "not be reused" not in done.stderr, done.stderr
        assert (folder / "flood.pdf").read_bytes().startswith(b"%PDF")
        return done.stdout, sorted((folder / "results/study.jsonl").read_text().splitlines())

    with subprocess.Popen([python, "study.py"], cwd=here, stderr=subprocess.PIPE, **how) as study:
        assert any(" 3 of 12 runs" in line for line in study.stderr)
        study.kill()
    printed, rows = finish(here)
    assert [json.loads(row)["commit"] for row in rows] == [gb.__version__] * 12

    start = [python, "-c", CLUSTER]
    with subprocess.Popen(start, cwd=tmp_path, stdin=subprocess.PIPE, **how) as cluster:
        assert finish(there, cluster.stdout.readline().strip()) == (printed, rows)

    guide = (ROOT / "docs/guides/experiments.md").read_text(encoding="utf-8")
    assert f"```text\n{printed}```" in guide
