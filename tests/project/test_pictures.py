"""``make pictures`` redraws every picture of a simulated run."""

from runpy import run_path

from support.programs import ROOT

from gossipbook.experiments.scenario import load

IMAGES = ROOT / "docs/images"
REDRAW = run_path(str(IMAGES / "redraw.py"))
NOT_SIMULATED = [
    "concepts.svg",  # a drawing
    "trading.png",  # a screenshot of real peers
]


def test_each_simulated_picture_is_redrawn():
    pictures = [path.name for path in IMAGES.glob("[!.]*.*") if path.suffix != ".py"]
    assert sorted(pictures) == sorted([*REDRAW["SCENARIOS"], *REDRAW["SCRIPTS"], *NOT_SIMULATED])
    assert "docs/images/redraw.py" in (ROOT / "Makefile").read_text()


def test_each_picture_has_a_scenario_with_a_figure_or_a_script_that_names_it(monkeypatch):
    monkeypatch.chdir(ROOT)
    for scenario in REDRAW["SCENARIOS"].values():
        assert load(scenario).show["y"]
    for picture, script in REDRAW["SCRIPTS"].items():
        assert picture in (IMAGES / script).read_text()
