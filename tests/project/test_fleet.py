"""The fleet example: its output, and a property test that passes it and fails for its bugs."""

import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from types import ModuleType

import pytest
import trio
from hypothesis import Phase, settings
from support.programs import ROOT
from support.repetition import release_except
from support.virtual_time import virtual_time
from trio.testing import MockClock

import gossipbook as gb

pytestmark = pytest.mark.long

START = "await self.start_job(trade_id, side, slot, cores, other_ref)"
MARK = "self.mark_as_started(trade_id, side)"
BUGS = {
    "marks a job before it starts": (f"{START}\n            {MARK}", f"{MARK}; {START}", "jobs =="),
    "orders without a client id": (", client_id=int(closes.timestamp())", "", "<= CORES"),
}


def load(name, monkeypatch, bug=("", ""), **names):
    path = ROOT / f"examples/fleet/{name}.py"
    code = path.read_text()
    assert bug[0] in code
    module = ModuleType(name)
    vars(module).update(names)
    monkeypatch.setitem(sys.modules, name, module)
    exec(compile(code.replace(*bug), path, "exec"), vars(module))
    return module


def test_both_sides_start_a_job_for_each_trade(monkeypatch, capsys):
    trio.run(load("agent", monkeypatch).main, clock=MockClock(autojump_threshold=0))
    printed = re.findall(r"CPU/2026-01-01T00:00:(\d\d): (.*)", capsys.readouterr().out)
    jobs = [
        "rack-1 sells 2 cores, with 'render:v3'",
        "rack-1 sells 6 cores, with 'train:v1'",
        "render:v3 buys 2 cores, with 'rack-1'",
        "train:v1 buys 6 cores, with 'rack-1'",
    ]
    assert sorted(printed) == [(close, job) for close in ("08", "12") for job in jobs]


@virtual_time
async def test_trade_with_itself_starts_a_job_for_each_side_once(monkeypatch):
    example, jobs = load("agent", monkeypatch), []

    async def start_job(trade_id, side, slot, cores, other_ref):
        jobs.append((side, cores, other_ref))

    async with gb.open_peers(example.GENESIS, 1, witnesses=1) as (peer,):
        slot = example.CPU.slot(peer.now(), later=1)
        await peer.place(gb.LimitOrder(slot, "buy", price=100, quantity=2, ref="backup"))
        with closing(sqlite3.connect(":memory:")) as database:
            for _start in range(2):
                with trio.move_on_after(5):
                    await example.Agent("sell", 8, "rack-1", database, start_job).run(peer)
    assert sorted(jobs) == [("buy", 2, "rack-1"), ("sell", 2, "backup")]


def test_command_of_the_guide_finds_the_property_test_in_the_checkout():
    options = "--collect-only", "-p", "no:schemathesis", "-p", "no:cacheprovider"
    command = sys.executable, "-m", "pytest", "examples/fleet", *options
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "test_each_final_trade_starts_one_job" in result.stdout, result.stdout


@pytest.mark.parametrize("count", release_except([2, 20], 2))
def test_property_test_passes(count, monkeypatch):
    load("agent", monkeypatch)
    examples = "max_examples=20", f"max_examples={count}"
    load("test_agent", monkeypatch, examples).test_each_final_trade_starts_one_job()


@pytest.mark.release
@pytest.mark.parametrize("bug", BUGS)
def test_property_test_fails_for_a_planted_bug(bug, monkeypatch):
    *edit, assertion = BUGS[bug]
    load("agent", monkeypatch, edit)
    no_shrinking = ("@settings(", "@settings(brief, ")
    brief = settings(phases=[Phase.generate], report_multiple_bugs=False)
    test = load("test_agent", monkeypatch, no_shrinking, brief=brief)
    with pytest.raises(AssertionError) as raised:
        test.test_each_final_trade_starts_one_job()
    assert assertion in str(raised.traceback[-1].statement)
