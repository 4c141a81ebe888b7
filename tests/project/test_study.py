"""The examples of the experiments guide run from a wheel, outside the checkout."""

import json
import shutil
import subprocess

import pytest
import trio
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


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    return install_wheel(tmp_path_factory.mktemp("wheel"), "[experiments,dask]")


@pytest.mark.long
@pytest.mark.release
def test_installed_study_has_the_same_results_when_resumed_and_on_dask(python, tmp_path):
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


@pytest.mark.long
@pytest.mark.release
def test_installed_traders_are_measured_without_hypothesis(python, tmp_path):
    shutil.copytree(ROOT / "examples/zero_intelligence", tmp_path, dirs_exist_ok=True)

    def run(*arguments):
        how = {"cwd": tmp_path, "env": OUTSIDE, "text": True, "capture_output": True}
        return subprocess.run([python, *arguments], timeout=600, **how)

    assert "No module named 'hypothesis'" in run("-c", "import hypothesis").stderr
    done = run("-m", "gossipbook.experiments", "run", "study.toml", "--small")
    assert done.returncode == 0 and "not be reused" not in done.stderr, done.stderr
    assert (tmp_path / "study-small.png").read_bytes().startswith(b"\x89PNG")
    stored = run("-m", "gossipbook.experiments", "rows", "study.toml").stdout
    rows = [json.loads(line) for line in stored.splitlines()]
    assert [row["case"] for row in rows] == ["connected", "split for 4 of 6 s"]
    assert all(0 < row["efficiency"] <= 100 for row in rows)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.trio
async def test_installed_traders_join_a_market_and_trade_until_it_closes(python, tmp_path):
    program, printed = ROOT / "examples/zero_intelligence/traders.py", {}

    async def trade(invitation, name, index):
        command = [python, program, invitation, name, str(index)]
        done = await trio.run_process(command, cwd=tmp_path, env=OUTSIDE, capture_stdout=True)
        printed[name] = done.stdout.decode()

    async with gb.start_market(tmp_path / "ann", gb.Market("UNIT"), listen="127.0.0.1:0") as host:
        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trade, host.invite(), "bob", 0)
                nursery.start_soon(trade, host.invite(), "eve", 1)
                while len(host.trades("UNIT", final=True)) < 2:
                    await trio.sleep(0.05)
                await host.approve(gb.ListMarket(gb.Market("UNIT", closes=gb.HALTED)), wait=True)
        prices = [trade.price for trade in await host.ledger("UNIT")]

    values, costs = [170, 146, 122, 98][: len(prices)], [30, 54, 78, 102][: len(prices)]
    assert printed == {
        "bob": f"{len(prices)} units, profit {sum(values) - sum(prices)}\n",
        "eve": f"{len(prices)} units, profit {sum(prices) - sum(costs)}\n",
    }
