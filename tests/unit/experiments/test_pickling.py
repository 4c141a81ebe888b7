"""The functions that a run cannot import share their variables, as those of a module do."""

import sys
from threading import Lock

import pytest

import gossipbook as gb
from gossipbook.experiments.scenario import from_mapping
from gossipbook.experiments.worlds._settings import RunSettings

pytest.importorskip("cloudpickle")

REPORT = "\ndef report(cluster): return counts['calls']"
CELLS = {
    "dict": "counts = {'calls': 0}\ndef count(): counts['calls'] += 1" + REPORT,
    "global": """
calls = 0
def count():
    global calls
    calls += 1
def report(cluster): return calls
""",
    "nonlocal": """
def make(calls):
    def count():
        nonlocal calls
        calls += 1
    return count, lambda cluster: calls
count, report = make(0)
""",
    "methods": """
class Counter:
    calls = 0
    def count(self): self.calls += 1
    def report(self, cluster): return self.calls
counter = Counter()
count, report = counter.count, counter.report
""",
    "class": """
counts = {'calls': 0}
class count(dict):
    def __init__(self):
        super().__init__()
        counts['calls'] += 1
"""
    + REPORT,
    "imported": "from counting import count, counts" + REPORT,
}


@pytest.fixture(autouse=True)
def own_module(tmp_path, monkeypatch):
    (tmp_path / "counting.py").write_text(
        "counts = {'calls': 0}\ndef count(): counts['calls'] += 1"
    )
    monkeypatch.syspath_prepend(tmp_path)
    yield
    sys.modules.pop("counting", None)


@pytest.mark.parametrize("cell", CELLS)
def test_functions_of_a_notebook_share_variables_only_within_a_run(cell):
    notebook = {"__name__": "__main__"}
    exec(CELLS[cell], notebook)
    scenario = from_mapping({"play": notebook["count"], "measures": notebook["report"]})
    for calls in (2, 3):
        sys.modules.pop("counting", None)  # as in a new process
        run = RunSettings(scenario.settings, 1, scenario.pickled)
        for _ in range(calls):
            run.function("play")()
        assert run.function("measures")(None) == calls
    assert notebook["report"](None) == 0


def test_run_with_only_a_modules_functions_takes_nothing_from_the_script():
    import counting

    counts = counting.counts
    counts["calls"] = 7
    scenario = from_mapping({"sweep": {"play": [counting.count, lambda: counts]}})
    del sys.modules["counting"]
    run = RunSettings(scenario.combinations()[0], 1, scenario.pickled)
    run.function("play")()
    assert (sys.modules["counting"].counts, run.unpickled) == ({"calls": 1}, set())


def test_function_that_cannot_be_sent_is_named_with_its_setting():
    lock = Lock()
    with pytest.raises(gb.UsageError, match="measures: cannot send <lambda> 2 to"):
        from_mapping({"play": lambda: 1, "measures": lambda: lock})
