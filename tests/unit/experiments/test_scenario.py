"""Tests of scenario parsing: how files and ``--set`` options become the settings of each run."""

from pathlib import Path

import pytest

from gossipbook.experiments.scenario import Scenario, ScenarioError, from_mapping, load
from gossipbook.experiments.set_option import with_set_options
from gossipbook.experiments.worlds import tables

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


def test_each_case_is_combined_with_each_sweep_value(path: Path) -> None:
    scenario = load(str(path))
    found = scenario.combinations()
    names = ("peers", "follow", "load.seconds", "link.loss", "gossip.fanout")
    assert [tuple(settings[name] for name in names) for settings in found] == [
        (3, 9, 1.0, 0.1, 4),
        (3, 9, 2.0, 0.1, 4),
        (4, 8, 1.0, 0.1, 4),
        (4, 8, 2.0, 0.1, 4),
    ]
    assert (scenario.name, scenario.about, scenario.seeds) == ("mine", "A question", 2)
    assert found[0]["link.latency_ms"] == [5, 50]  # a default
    assert tables(found[0], "at") == [{"s": 1, "do": "split"}, {"s": 2, "do": "heal"}]


def test_small_option_merges_setting_tables_and_replaces_sweeps(path: Path) -> None:
    scenario = load(str(path), small=True)
    first = scenario.combinations()[0]
    assert scenario.seeds == 1 and len(scenario.combinations()) == 2
    assert (first["link.loss"], first["link.duplication"], first["load.seconds"]) == (0.0, 0.5, 0.0)


def test_set_option_replaces_the_sweep_and_drops_conflicting_cases(path: Path) -> None:
    scenario = load(str(path))
    longer = with_set_options(scenario, ["load.seconds=7"])
    assert [settings["load.seconds"] for settings in longer.combinations()] == [7.0, 7.0]
    others = with_set_options(scenario, ["peers=6,7", "at.0.parts=3"])
    found = [
        (settings["peers"], settings["follow"], settings["at.0.parts"])
        for settings in others.combinations()
    ]
    assert found == [(6, 0, 3), (7, 0, 3)] * 2
    assert others.notices == ["the sweep of peers drops 2 cases without a name"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("peers = 5.5", "give a value such as 32"),
        ("peers = true", "give a value such as 32"),
        ("link = { los = 1 }", "did you mean link.loss"),
        ("gossip = { fanot = 1 }", "did you mean gossip.fanout"),
        ("xyz = 1", "use one of .*peers, members"),
        ("seeds = 0", "at least 1"),
        ("sweep = { peers = 5 }", "give a list"),
        ("sweep = { peers = [5, '6'] }", "give a value such as 32"),
        ("world = 'real'", "unknown world 'real'"),
        ("python = 'none.py'", "no such file"),
        ("peers = ", "mine.toml"),
        ("group = 'mine'", "use one of start, gossip"),
        ("parallel = 2", "true or false"),
        ("panels = [{ case = 'a' }, { case = 'a' }]", "a distinct case"),
        ("panels = [{ peers = 3 }]", "a distinct case"),
    ],
)
def test_invalid_scenario_is_rejected_with_a_remedy(
    text: str, message: str, tmp_path: Path
) -> None:
    file = tmp_path / "mine.toml"
    file.write_text(text)
    with pytest.raises(ScenarioError, match=message):
        load(str(file))


def test_misspelled_scenario_or_set_option_gets_a_suggestion() -> None:
    with pytest.raises(ScenarioError, match="did you mean spread"):
        load("spraed")
    with pytest.raises(ScenarioError, match="did you mean peers"):
        load("spread").with_values([("pers", [3])])


PANELS = """
peers = 5
show = { x = "peers", y = ["all_s"] }

[[panels]]
case = "size"
sweep = { peers = [5, 6] }
small = { sweep = { peers = [2] } }

[[panels]]
case = "loss"
link = { loss = 0.1 }
show = { x = "link.loss" }
"""


def test_each_panel_has_its_own_runs_and_view(path: Path) -> None:
    def runs(scenario: Scenario) -> list[tuple[str, int, float]]:
        return [(run["case"], run["peers"], run["link.loss"]) for run in scenario.combinations()]

    path.write_text(PANELS)
    scenario = load(str(path))
    assert runs(scenario) == [("size", 5, 0.0), ("size", 6, 0.0), ("loss", 5, 0.1)]
    assert runs(load(str(path), small=True)) == [("size", 2, 0.0), ("loss", 5, 0.1)]
    assert scenario.panels["loss"] == {"x": "link.loss", "y": ["all_s"], "title": ""}
    assert runs(scenario.with_values([("follow", [3])])) == runs(scenario)
    assert runs(scenario.with_values([("peers", [9])])) == [("size", 9, 0.0), ("loss", 9, 0.1)]


def test_events_of_a_panel_replace_those_above_it(path: Path) -> None:
    path.write_text(
        """
        at = [{ s = 1, do = "split" }, { s = 2, do = "heal" }]
        panels = [{ case = "unhealed", at = [{ s = 1, do = "split" }] }]
        """
    )
    (settings,) = load(str(path)).combinations()
    assert tables(settings, "at") == [{"s": 1, "do": "split"}]


@pytest.mark.parametrize("name", ["params.greed", "at.0.s"])
def test_equal_values_run_once_as_they_are_first_spelt(name: str) -> None:
    values = [0, 0.0, -0.0, 1.0, 1, True, "1", 0.5, [2], [2.0], float("inf")]
    for document in {"sweep": {name: values}}, {"cases": [{name: value} for value in values]}:
        found = [settings[name] for settings in from_mapping(document).combinations()]
        assert str(found) == "[0, 1.0, True, '1', 0.5, [2], inf]"


@pytest.mark.parametrize("name", ["repair", "link.tcp"])
def test_number_beside_its_truth_value_is_no_further_run_of_a_switch(name: str) -> None:
    runs = from_mapping({"sweep": {name: [False, True, 0, 1]}}).combinations()
    assert str([settings[name] for settings in runs]) == "[False, True]"


@pytest.mark.parametrize(
    "document",
    [
        {"cases": [{"case": "few"}, {"case": "many"}, {}]},
        {"case": "many", "cases": [{"case": "few"}, {}]},
        {"panels": [{"case": "few"}, {"case": "many"}]},
        {"sweep": {"case": ["few", "many"]}},
    ],
)
def test_case_is_selected_wherever_it_is_named(document) -> None:
    whole = from_mapping(document)
    assert [run["case"] for run in whole.with_cases(["many"]).combinations()] == ["many"]
    with pytest.raises(ScenarioError, match=r"did you mean many.*use one of \['few', 'many'\]"):
        whole.with_cases(["few", "mayn"])


def test_selected_case_must_use_only_the_settings_that_no_other_has() -> None:
    cases = [{"case": "ring", "topology": "ring"}, {"case": "overlay", "levels": 5}]
    selected = from_mapping({"degree": 6, "cases": cases}).with_cases(["overlay"])
    assert selected.given == [("case", "overlay"), ("levels", 5)]


@pytest.mark.parametrize("name", ["link.latency_ms", "disk_ms", "between.0.latency_ms"])
def test_one_number_for_a_range_is_a_constant_delay(name: str) -> None:
    scenario = from_mapping({name: 40})
    assert scenario.settings[name] == [40, 40]
    swept = with_set_options(scenario, [f"{name}=0.5,[1,2]"])
    assert [settings[name] for settings in swept.combinations()] == [[0.5, 0.5], [1, 2]]


def test_delay_stays_one_number_in_a_harness_that_takes_no_range() -> None:
    assert from_mapping({"world": "runaway", "disk_ms": 3.0}).settings["disk_ms"] == 3.0
