"""Smoke tests of the built-in scenarios, each with the first run of its ``--small`` form."""

import importlib.util
import sys

import pytest
from support.repetition import distinct

from gossipbook.experiments import scenario
from gossipbook.experiments.command_line import main
from gossipbook.experiments.measures import CAPTIONS
from gossipbook.experiments.worlds._settings import PYTHON_FILE, RunSettings

IN_CI = [
    "convergence",
    "capacity",
    "faults",
    "finality",
    "fork",
    "relay",
    "topologies",
]
OTHERS = [name for name in scenario.names() if name not in IN_CI]


@pytest.mark.long
@pytest.mark.parametrize("name", distinct(IN_CI + OTHERS, in_ci=len(IN_CI)))
def test_scenario_produces_every_measure_that_it_shows(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    loaded = scenario.load(name, small=True)
    if reason := scenario.why_unavailable(loaded.world):
        pytest.skip(reason)
    if loaded.own is not None:
        spec = importlib.util.spec_from_file_location(PYTHON_FILE, loaded.own)
        assert spec is not None and spec.loader is not None
        own = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(own)
        monkeypatch.setitem(sys.modules, PYTHON_FILE, own)
    settings = loaded.combinations()[0]
    measures = scenario.import_world(loaded.world).run(RunSettings(settings, 1), 1)
    panels = (panel if isinstance(panel, list) else [panel] for panel in loaded.show["y"])
    shown = {*(name for panel in panels for name in panel), *loaded.show.get("table", [])}
    assert shown <= measures.keys()
    labelled = {*CAPTIONS, *loaded.show.get("labels", {})}
    assert shown <= labelled, "each measure needs a label, in measures.py or in its scenario"
    assert not measures.keys() & settings.keys()
    assert loaded.about and loaded.show.get("x", "peers") in {*settings, *measures}


def test_list_begins_with_convergence_and_has_every_scenario_in_a_group(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit):
        main(["list"])
    lines = capsys.readouterr().out.splitlines()
    listed = [line.split()[0] for line in lines if line.startswith(" ")]
    assert (lines[0], listed[0]) == ("Start here", "convergence")
    assert sorted(listed) == scenario.names()
    assert "Other" not in lines, "give each built-in scenario a `group`"


def test_convergence_has_the_default_protocol_except_in_its_panel_of_fanouts() -> None:
    runs = scenario.load("convergence").combinations()
    changed = {run["case"] for run in runs if any(name.startswith("gossip.") for name in run)}
    assert changed == {"fan-out"}
