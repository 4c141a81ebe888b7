"""Tables and figures say what rows hold, and never mix runs with different settings."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bench.rows import Row
from bench.scenario import ScenarioError
from bench.show import print_table, save_figure, view_of


def row(*, commit: str = "new", seed: int = 1, **values: Any) -> Row:
    named = {name.replace("__", "."): value for name, value in values.items()}
    return {"run": "", "world": "simulated", "commit": commit, "seed": seed, **named}


ROWS = [
    row(seed=seed, peers=peers, link__loss=loss, all_s=peers / 10 + seed / 100, hops=seed)
    for peers in (8, 16)
    for loss in (0.0, 0.2)
    for seed in (1, 2, 3)
]


def cells(capsys: pytest.CaptureFixture[str], count: int) -> list[list[str]]:
    """The last lines of the table that was printed."""
    return [line.split() for line in capsys.readouterr().out.rstrip().splitlines()[-count:]]


def test_table_has_a_line_for_each_setting_with_median_and_range(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_table(view_of(ROWS, {"x": "peers", "y": ["all_s"]}), ROWS)
    assert cells(capsys, 4) == [
        ["0", "8", "0.82", "(0.81-0.83)", "3"],
        ["0", "16", "1.62", "(1.61-1.63)", "3"],
        ["20", "8", "0.82", "(0.81-0.83)", "3"],
        ["20", "16", "1.62", "(1.61-1.63)", "3"],
    ]


def test_whatever_differs_besides_x_gets_its_own_line() -> None:
    assert view_of(ROWS, {"x": "peers", "y": ["all_s"]}).by == ["link.loss"]
    assert view_of(ROWS, {"x": "link.loss", "y": ["all_s"]}).by == ["peers"]
    lossless = [one for one in ROWS if not one["link.loss"]]
    assert view_of(lossless, {"x": "link.loss", "y": ["all_s"]}).x == "peers", "loss is the same"
    tied = [one | {"follow": 100 // one["peers"]} for one in ROWS]
    assert view_of(tied, {"x": "peers", "y": ["all_s"]}).by == ["link.loss"], "peers say it"


def test_two_commits_are_compared_seed_by_seed(capsys: pytest.CaptureFixture[str]) -> None:
    pairs = [(1, 2.0, 1.0), (2, 10.0, 9.0), (3, 4.0, 2.0)]
    rows = [row(commit="new", seed=seed, peers=8, all_s=ours) for seed, _, ours in pairs]
    rows += [row(commit="old", seed=seed, peers=8, all_s=theirs) for seed, theirs, _ in pairs]
    print_table(view_of(rows, {"x": "peers", "y": ["all_s"]}), rows)
    assert cells(capsys, 2) == [
        ["new", "2", "(1-9)", "x0.50", "3"],  # of 0.5, 0.9 and 0.5
        ["old", "4", "(2-10)", "3"],
    ]


CURVES = [
    row(seed=seed, at__0__s=1, at__0__do="split", second=[0, 1, 2], roots=[1, None, seed])
    for seed in (1, 2)
]
LISTS = [row(link__loss=loss, delivery_s=[0.1, 0.2 + loss, 0.4]) for loss in (0.0, 0.2)]


@pytest.mark.long
@pytest.mark.parametrize("ending", ["png", "svg", "pdf"])
@pytest.mark.parametrize(
    ("rows", "wanted"),
    [
        (ROWS, {"x": "peers", "y": ["all_s", "hops"], "lines": ["log3 N"]}),
        (ROWS, {"x": "peers", "y": [["all_s", "hops"]], "log": "xy"}),
        (ROWS, {"x": "peers", "y": [["all_s", "hops"]], "stack": True}),
        (CURVES, {"x": "second", "y": ["roots"]}),
        (LISTS, {"y": ["delivery_s"], "log": "x"}),
    ],
    ids=["medians", "shared", "stacked", "curves", "distribution"],
)
def test_every_kind_of_figure_is_drawn(
    rows: list[Row], wanted: dict[str, Any], ending: str, tmp_path: Path
) -> None:
    pytest.importorskip("matplotlib")
    path = tmp_path / "new" / f"figure.{ending}"
    save_figure(view_of(rows, wanted), rows, path, width_in=3.5)
    start = {"png": b"\x89PNG", "svg": b"<?xml", "pdf": b"%PDF"}[ending]
    assert path.read_bytes().startswith(start)


@pytest.mark.parametrize(
    ("rows", "wanted", "words"),
    [
        ([], {"y": ["all_s"]}, "`run` makes the runs"),
        (ROWS, {"y": ["weather"]}, "can be .*all_s, hops"),
        (ROWS, {"y": ["all_s"], "colour": "red"}, "'colour'"),
    ],
)
def test_what_cannot_be_shown_is_refused_with_what_can(
    rows: list[Row], wanted: dict[str, Any], words: str
) -> None:
    with pytest.raises(ScenarioError, match=words):
        view_of(rows, wanted)
