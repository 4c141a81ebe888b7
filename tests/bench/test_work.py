"""The scenario ``work``: its counts are exact and repeatable, and it names what has grown."""

import dis
import gc
import os
import subprocess
import sys

import pytest
import trio

from bench.worlds import work
from bench.worlds._bytecodes import Meter
from gossipbook.errors import UsageError
from gossipbook.experiments.command_line import main
from gossipbook.experiments.scenario import ROOT, load


def double(number):
    return 2 * number


def row(commit, functions=None, *, seed=1):
    labels = {"commit": commit, "workload": "lone", "scale": 1.0, "seed": seed}
    return labels | {"functions": functions} if functions else labels


def details(capsys, *rows):
    work.print_details(rows)
    return [" ".join(line.split()) for line in capsys.readouterr().out.splitlines() if line]


def test_meter_counts_each_bytecode_inside_its_block():
    meter, before = Meter(), (sys.gettrace(), gc.isenabled())
    with meter:
        for number in range(7):
            double(number)
    double(7)
    body = [item for item in dis.get_instructions(double) if item.opname != "RESUME"]
    assert meter.by_function()[f"{__name__}:double"] == 7 * len(body)
    assert (sys.gettrace(), gc.isenabled()) == before


def test_meter_counts_other_tasks():
    meter = Meter()

    async def wait_metered():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep, 0)
            with meter:
                await trio.lowlevel.checkpoint()
                await trio.lowlevel.checkpoint()

    trio.run(wait_metered)
    assert any(name.endswith(":sleep") for name in meter.by_function())


def test_comparison_names_changed_functions_and_not_moved_ones(capsys):
    old = {"a:same": 500, "a:moved": 200, "a:f": 100, "b:f": 100, "a:both": 95, "a:gone": 5}
    new = {"a:same": 500, "c:C.moved": 200, "a:f": 130, "b:f": 70, "c:both": 120, "a:added": 1}
    assert details(capsys, row("new", new), row("old", old)) == [
        "lone, ratio to old: 1.0210; this growth needs a stated reason",
        "+3.00 % +30.0 a:f",
        "+2.50 % +25.0 c:both",
        "+0.10 % +1.0 a:added",
        "-3.00 % -30.0 b:f",
        "-0.50 % -5.0 a:gone",
    ]


def test_namesakes_that_both_moved_are_not_named(capsys):
    rows = row("new", {"c:f": 10, "d:f": 90}), row("old", {"a:f": 90, "b:f": 10})
    assert details(capsys, *rows) == ["lone, ratio to old: 1.0000"]


def test_comparison_uses_only_seeds_that_both_commits_have(capsys):
    unpaired = row("new", seed=2), row("old", {"a:f": 900}, seed=2)
    assert details(capsys, *unpaired) == []
    assert details(capsys, *unpaired, row("new", {"a:f": 101}), row("old", {"a:f": 100})) == [
        "lone, ratio to old: 1.0100",
        "+1.00 % +1.0 a:f",
    ]


def test_scenario_has_every_workload_and_refuses_others():
    assert load("work").sweep["workload"] == list(work.WORKLOADS)
    with pytest.raises(UsageError, match="unknown workload 'busy'; use one of idle, lone"):
        work.run({"workload": "busy", "scale": 1.0}, 1)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("name", work.WORKLOADS)
def test_counts_agree_between_processes_with_different_hash_seeds(name):
    settings = {"workload": name, "scale": 0.25}
    program = f"from bench.worlds.work import run; print(run({settings}, 1)['bytecodes'])"

    def count(hash_seed):
        variables = os.environ | {"PYTHONHASHSEED": hash_seed}
        command = [sys.executable, "-c", program]
        return float(subprocess.check_output(command, cwd=ROOT, env=variables))

    assert 0 < count("1") == pytest.approx(count("2"), rel=0.001)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="--against needs a checkout")
def test_command_prints_the_comparison(tmp_path, capsys):
    options = ["--small", "--set", "workload=lone", "--against", "HEAD", "--results", str(tmp_path)]
    with pytest.raises(SystemExit) as ending:
        main(["run", "work", *options])
    assert not ending.value.code
    assert "lone at scale 0.1, ratio to " in capsys.readouterr().out
