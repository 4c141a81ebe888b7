"""The control: a pytest plugin that runs the tests unmutated, and records what each could kill.

A probe at each mutant's site notes that the test has reached it. Where both results can be computed
without side effects, as for ``a < b`` and ``a <= b``, the probe counts only if they differ. Child
processes have no probes and no mutants, so the score does not credit what only they would find.
"""

import ast
import builtins
import os
import time
from functools import cache
from hashlib import sha256
from pathlib import Path

import pytest
from mutants import sample
from mutants.mutations import Mutant, rewrite

_reached: set[str] = set()
_reached_by_fixtures: dict[object, set[str]] = {}  # by file, since its tests may share fixtures
_operators: dict[str, tuple] = {}
_failed: set[str] = set()


@cache
def records_file():
    ids = " ".join(row.mutant.id for row in sample.load())
    return sample.STATE / f"control-{sha256(ids.encode()).hexdigest()[:8]}.jsonl"


def records() -> dict[str, dict]:
    """Return the latest record of each test that has passed, unless its file has changed since."""
    latest = {record["test"]: record for record in sample.read_lines(records_file())}
    return {
        test: record
        for test, record in latest.items()
        if record["file"] == _digest(Path(test.split("::")[0]))
    }


def pytest_collection_modifyitems(config, items) -> None:
    done = records()
    for item in items:
        if item.nodeid in done:
            item.add_marker(pytest.mark.skip(reason="its control is recorded"))
    builtins._probe, builtins._probe_operands = _reached.add, _probe_operands
    rewrite([row.mutant for row in sample.load()], _with_probe)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    _reached.clear()
    started_s, cpu_s = time.monotonic(), _cpu_s()
    result = yield
    if item.nodeid not in _failed:
        record = {
            "test": item.nodeid,
            "file": _digest(item.path),
            "long": item.get_closest_marker("long") is not None,
            "wall_s": round(time.monotonic() - started_s, 3),
            "cpu_s": round(_cpu_s() - cpu_s, 3),
            "reached": sorted(_reached | _reached_by_fixtures.get(item.path, set())),
        }
        sample.append_line(records_file(), record)
    return result


def pytest_runtest_call(item) -> None:
    _reached_by_fixtures.setdefault(item.path, set()).update(_reached)


def pytest_runtest_logreport(report) -> None:
    if not report.passed:
        _failed.add(report.nodeid)


def _with_probe(mutant: Mutant, old: ast.AST, new: ast.AST) -> ast.AST:
    def call(name, *arguments):
        return ast.Call(ast.Name(name, ast.Load()), [ast.Constant(mutant.id), *arguments], [])

    if isinstance(old, ast.stmt):
        return ast.If(call("_probe"), [ast.Pass()], [old])
    if isinstance(old, ast.Compare) and not isinstance(old.ops[0], ast.In | ast.NotIn):
        _operators[mutant.id] = _comparison(old), _comparison(new)
        return call("_probe_operands", old.left, old.comparators[0])
    return ast.BoolOp(ast.Or(), [call("_probe"), old])


def _comparison(node: ast.Compare):
    text = ast.unparse(ast.Compare(ast.Name("left"), node.ops, [ast.Name("right")]))
    return eval(f"lambda left, right: {text}")


def _probe_operands(mutant_id: str, left, right):
    old, new = _operators[mutant_id]
    result = old(left, right)
    if mutant_id not in _reached and result != new(left, right):
        _reached.add(mutant_id)
    return result


def _cpu_s() -> float:
    times = os.times()
    return time.process_time() + times.children_user + times.children_system


@cache
def _digest(path) -> str:
    return sha256(path.read_bytes()).hexdigest()[:8] if path.exists() else ""
