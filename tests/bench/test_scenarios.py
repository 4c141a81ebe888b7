"""Every scenario that ships runs, in the first of its smallest runs, and says what it measures."""

import importlib.util
import sys

import pytest

from bench import scenario
from bench.measures import MEANINGS


@pytest.mark.long
@pytest.mark.parametrize("name", scenario.names())
def test_scenario_measures_what_it_shows(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = scenario.load(name, small=True)
    if asked.own is not None:
        spec = importlib.util.spec_from_file_location("bench.worlds._own", asked.own)
        assert spec is not None and spec.loader is not None
        own = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(own)
        monkeypatch.setitem(sys.modules, "bench.worlds._own", own)
    settings = asked.combinations()[0]
    measures = scenario.import_world(asked.world).run(settings, 1)
    panels = (one if isinstance(one, list) else [one] for one in asked.show["y"])
    shown = {*(name for panel in panels for name in panel), *asked.show.get("table", [])}
    assert shown <= measures.keys()
    assert shown <= MEANINGS.keys(), "bench/README.md has a line for each measure"
    assert not measures.keys() & settings.keys()
    assert asked.about and asked.show.get("x", "peers") in {*settings, *measures}


@pytest.mark.parametrize("name", scenario.names())
def test_simulated_scenario_has_the_default_witnesses_or_says_otherwise(name: str) -> None:
    asked = scenario.load(name)
    runs = asked.combinations() if asked.world == "simulated" else []
    assert "witness" in asked.about or all(one["members"] and not one["witnesses"] for one in runs)
