"""The manual defines every measure, setting, event and watcher."""

import inspect
import re

from gossipbook.experiments.measures import MEASURES
from gossipbook.experiments.scenario import ROOT, known_settings
from gossipbook.experiments.show import SHOW_TYPES
from gossipbook.experiments.worlds._events import EVENTS
from gossipbook.experiments.worlds._watching import WATCHERS

REFERENCE = (ROOT / "docs/reference/experiments.md").read_text(encoding="utf-8")


def test_reference_names_every_setting_event_and_watcher() -> None:
    settings = [name for name in known_settings("simulated") if not name.startswith("gossip.")]
    arguments = [
        key for event in EVENTS.values() for key in inspect.getfullargspec(event).kwonlyargs
    ]
    names = [*settings, *EVENTS, *arguments, *WATCHERS, *SHOW_TYPES]
    assert [name for name in names if f"`{name}`" not in REFERENCE] == []


def test_each_measure_is_defined_in_the_reference_or_with_its_caption_in_the_readme() -> None:
    lines = (ROOT / "bench" / "README.md").read_text(encoding="utf-8").splitlines()
    rows = [line.split("|") for line in lines if line.startswith("| `")]
    captions = [(row[1].strip(" `"), (row[2].strip(), row[3].strip())) for row in rows]
    assert [name for name, caption in captions if MEASURES.get(name) != caption] == []

    # A row of the reference ends with the names of its measures, and then their definition.
    tables = REFERENCE.partition("\n## Measures\n")[2].splitlines()
    cells = [line.split("|")[-3] for line in tables if line.startswith("| ")]
    defined = re.findall(r"`(\w+)`", "".join(cells)) + [name for name, _ in captions]
    assert sorted(defined) == sorted(MEASURES)
