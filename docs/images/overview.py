"""Regenerates overview.svg, the README's panels of `convergence`: python docs/images/overview.py"""

import sys
from pathlib import Path

from gossipbook.experiments.command_line import RESULTS
from gossipbook.experiments.figure import draw_grid, save_drawing
from gossipbook.experiments.rows import Rows
from gossipbook.experiments.scenario import load
from gossipbook.experiments.show import panel_views
from gossipbook.experiments.study import complete

PICTURE = Path(__file__).with_suffix(".svg")
CASES = "size", "partition", "corruption"
PANEL_WIDTH_IN = 3.0

if __name__ == "__main__":
    scenario = load("convergence").with_cases(CASES)
    rows = Rows(RESULTS / f"{scenario.name}.jsonl")
    if problems := complete(scenario, rows, jobs=None, dask=None):
        sys.exit("\n".join(problems))
    parts = list(panel_views(scenario.panels, rows.latest(lists=True)).values())
    title = scenario.show["title"]
    save_drawing(
        lambda: draw_grid(title, parts, width_in=PANEL_WIDTH_IN, columns=len(parts)), PICTURE
    )
