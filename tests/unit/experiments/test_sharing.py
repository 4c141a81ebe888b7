"""Tests of executing a run once for several cases."""

from itertools import count

import pytest

import gossipbook as gb
from gossipbook import experiments
from gossipbook.experiments import launch

pytestmark = pytest.mark.long

CASES = [{"case": "a"}, {"case": "b"}]


@pytest.fixture
def executions(tmp_path, monkeypatch):
    """Runs a study, and returns for each row the number of the execution that it stems from."""
    numbers = count(1)

    def measure(*_, **__):
        return {"measures": {"number": next(numbers)}, "unused": [], "unarchived": []}

    def run(**scenario):
        rows = experiments.run({"seeds": 1, **scenario}, results=tmp_path).rows
        return [(row["case"], row["number"]) for row in rows]

    monkeypatch.setattr(launch, "measure", measure)
    return run


def test_baseline_of_two_panels_is_executed_once_per_seed_and_stored_for_both(executions, capsys):
    panels = [{"case": "a", "sweep": {"peers": [2, 3]}}, {"case": "b", "peers": 3}]
    expected = [("a", 1), ("a", 2), ("a", 3), ("a", 4), ("b", 3), ("b", 4)]
    assert executions(follow=1, seeds=2, panels=panels) == expected
    assert "2 runs differ from another only in `case`" in capsys.readouterr().err
    assert executions(follow=1, seeds=2, panels=panels) == expected


@pytest.mark.parametrize("scenario", [{"load": {"seconds": 1}}, {"world": "capacity"}])
def test_runs_that_measure_the_machine_are_not_shared(scenario, executions):
    assert executions(**scenario, cases=CASES) == [("a", 1), ("b", 2)]


def test_failed_execution_counts_for_each_of_its_runs(executions, monkeypatch):
    monkeypatch.setattr(launch, "measure", lambda *_, **__: {"error": "broken"})
    with pytest.raises(gb.UsageError, match="2 runs are missing: broken"):
        executions(follow=1, cases=CASES)
