"""Scenarios: what a file or an option says becomes the settings of each run."""

from pathlib import Path

import pytest

from bench.scenario import ScenarioError, load, parse_change
from bench.worlds import tables

TEXT = """
about = "A question"
seeds = 2
peers = 5
link = { loss = 0.1 }
gossip = { fanout = 4 }
at = [{ s = 1, do = "split" }, { s = 2, do = "heal" }]
sweep = { load.seconds = [1, 2] }
cases = [{ peers = 3, follow = 9 }, { peers = 4, follow = 8 }]

[small]
seeds = 1
link = { duplication = 0.5 }
sweep = { link.loss = [0] }
"""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    file = tmp_path / "mine.toml"
    file.write_text(TEXT)
    return file


def test_every_case_meets_every_value_of_the_sweep(path: Path) -> None:
    asked = load(str(path))
    found = asked.combinations()
    names = ("peers", "follow", "load.seconds", "link.loss", "gossip.fanout")
    assert [tuple(one[name] for name in names) for one in found] == [
        (3, 9, 1.0, 0.1, 4),
        (3, 9, 2.0, 0.1, 4),
        (4, 8, 1.0, 0.1, 4),
        (4, 8, 2.0, 0.1, 4),
    ]
    assert (asked.name, asked.about, asked.seeds) == ("mine", "A question", 2)
    assert found[0]["link.latency_ms"] == [5, 50]  # a default
    assert tables(found[0], "at") == [{"s": 1, "do": "split"}, {"s": 2, "do": "heal"}]


def test_small_form_changes_tables_and_replaces_sweeps(path: Path) -> None:
    asked = load(str(path), small=True)
    first = asked.combinations()[0]
    assert asked.seeds == 1 and len(asked.combinations()) == 2
    assert (first["link.loss"], first["link.duplication"], first["load.seconds"]) == (0.0, 0.5, 0.0)


def test_another_value_replaces_the_sweep_and_the_cases_that_set_it(path: Path) -> None:
    asked = load(str(path))
    longer = asked.with_values([parse_change("load.seconds=7")])
    assert [one["load.seconds"] for one in longer.combinations()] == [7.0, 7.0]
    others = asked.with_values([parse_change("peers=6,7"), parse_change("at.0.parts=3")])
    found = [(one["peers"], one["follow"], one["at.0.parts"]) for one in others.combinations()]
    assert found == [(6, 0, 3), (7, 0, 3)] * 2


@pytest.mark.parametrize(
    ("text", "change"),
    [
        ("link.loss=0,0.1", ("link.loss", [0, 0.1])),
        ("link.latency_ms=[1,2],[3,4]", ("link.latency_ms", [[1, 2], [3, 4]])),
        ("at.1.store=lost,kept", ("at.1.store", ["lost", "kept"])),
    ],
)
def test_values_on_the_command_line_are_json_or_words(text: str, change: object) -> None:
    assert parse_change(text) == change


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("peers = 5.5", "give a value such as 32"),
        ("peers = true", "give a value such as 32"),
        ("link = { los = 1 }", "did you mean link.loss"),
        ("gossip = { fanot = 1 }", "did you mean gossip.fanout"),
        ("xyz = 1", "there are .*peers, members"),
        ("seeds = 0", "at least 1"),
        ("sweep = { peers = 5 }", "give a list"),
        ("sweep = { peers = [5, '6'] }", "give a value such as 32"),
        ("world = 'real'", "there is no world 'real'"),
        ("python = 'none.py'", "no such file"),
        ("peers = ", "mine.toml"),
    ],
)
def test_scenario_that_cannot_be_is_refused_with_what_can(
    text: str, words: str, tmp_path: Path
) -> None:
    file = tmp_path / "mine.toml"
    file.write_text(text)
    with pytest.raises(ScenarioError, match=words):
        load(str(file))


def test_wrong_name_of_a_scenario_or_a_change_says_what_exists() -> None:
    with pytest.raises(ScenarioError, match="did you mean spread"):
        load("spraed")
    with pytest.raises(ScenarioError, match="NAME=VALUE"):
        parse_change("peers")
    with pytest.raises(ScenarioError, match="did you mean peers"):
        load("spread").with_values([("pers", [3])])
