"""A figure that is worse by over a fifth at five seeds fails, unless the changelog states it."""

import subprocess
from math import inf

import pytest
from support.programs import ROOT

from bench import regressions
from bench.figures import Table
from bench.regressions import Figure, compare, is_stated
from gossipbook.experiments import study
from gossipbook.experiments.archive import Code

TABLE = Table("takenback --set load.orders_per_s=10 --set link.loss=0,0.1", ["all_s"])
STATEMENT = "- Delivery is slower (`all_s`\n  of `takenback`).\n"


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return a function that runs the command on made-up results, and returns the executed runs.

    Every run measures 1 s, except the checkout's under loss, whose times are given by seed.
    """

    def check(lossy_s, *, changelog=""):
        executed = []

        def execute_runs(runs, *, on_result, **_):
            for run in runs:
                is_changed = run.code.commit == "new" and run.settings["link.loss"]
                measures = {"all_s": lossy_s[run.seed - 1] if is_changed else 1.0}
                on_result(run, {"measures": measures, "unused": [], "unarchived": []})
                executed.append(run)

        monkeypatch.setattr(study, "execute_runs", execute_runs)
        regressions.CHANGELOG.write_text(f"# Changelog\n\n## 2.0 (unreleased)\n\n{changelog}")
        regressions.main(["--against", "old", "--results", str(tmp_path)])
        return executed

    codes = [Code("new", "1", b""), Code("old", "2", b"")]
    monkeypatch.setattr(study, "archive_codes", lambda *_, **__: codes)
    monkeypatch.setattr(regressions, "TABLES", [TABLE])
    monkeypatch.setattr(regressions, "CHANGELOG", tmp_path / "CHANGELOG.md")
    return check


@pytest.mark.parametrize("seconds", [0.5, 1.2])
def test_figure_that_is_at_most_a_fifth_worse_runs_one_seed(check, seconds):
    assert [run.seed for run in check([seconds])] == [1, 1, 1, 1]


def test_unlucky_seed_repeats_only_its_row_and_passes(check):
    repeated = check([3, 1, 1.1, 0.9, 2])[4:]
    assert [run.seed for run in repeated] == [2, 2, 3, 3, 4, 4, 5, 5]
    assert {run.settings["link.loss"] for run in repeated} == {0.1}


def test_confirmed_regression_fails_until_the_changelog_states_it(check, capsys):
    lossy_s = [3, 1, 1.25, 0.9, inf]
    with pytest.raises(SystemExit, match="state them in the changelog: `all_s` of `takenback`"):
        check(lossy_s)
    assert check(lossy_s, changelog=STATEMENT) == []
    assert capsys.readouterr().out.endswith(
        "1 of 2 figures are worse than in old\n"
        "x1.25  takenback (link.loss=0.1, 5 seeds): all_s 1 -> 1.25 s\n"
    )


def test_missing_measure_fails(check):
    with pytest.raises(SystemExit, match="no run of new has a value of all_s"):
        check([None])


def test_failed_run_fails(check, monkeypatch):
    monkeypatch.setattr(regressions, "complete", lambda *_, **__: ["1 run is missing"])
    with pytest.raises(SystemExit, match=r"takenback .*: 1 run is missing"):
        check([1])


@pytest.mark.parametrize(
    ("old", "new", "is_worse"),
    [(0, 0, False), (0, 0.1, True), (1, inf, True), (inf, inf, False), (inf, 1, False)],
)
def test_zero_and_never_are_compared(old, new, is_worse):
    assert Figure("takenback", "", "all_s", old, new, 5).is_worse == is_worse


@pytest.mark.parametrize(
    "releases",
    [
        f"## 2.0 (unreleased)\n\n## 1.0 (commit a1a1)\n\n{STATEMENT}",
        f"## 1.0 (commit a1a1)\n\n{STATEMENT}",
        "## 2.0 (unreleased)\n\n- `takenback` is new.\n- So is `all_s`.\n",
    ],
)
def test_earlier_or_unrelated_items_state_no_regression(releases):
    figure = Figure("takenback", "", "all_s", 1, 2, 5)
    assert not is_stated(figure, f"# Changelog\n\n{releases}", "a1a1")


@pytest.mark.long
@pytest.mark.release
def test_real_runs_are_compared_with_a_commit(tmp_path):
    if subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True).returncode:
        pytest.skip("needs the git history")
    table = Table("takenback --small --set load.seconds=1", ["all_s"], {"link.loss": [0]})
    (figure,) = compare(table, against="HEAD", results=tmp_path, jobs=1)
    assert (figure.old, figure.new) == pytest.approx((0.05, 0.05), abs=0.005)  # one link's latency
