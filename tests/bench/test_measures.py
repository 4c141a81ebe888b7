"""bench/README.md defines every measure that bench/measures.py labels."""

from gossipbook.experiments.measures import MEASURES
from gossipbook.experiments.scenario import ROOT


def test_readme_lists_each_measure_with_its_label_and_unit() -> None:
    lines = (ROOT / "bench" / "README.md").read_text(encoding="utf-8").splitlines()
    rows = [line.split("|") for line in lines if line.startswith("| `")]
    listed = [(row[1].strip(" `"), (row[2].strip(), row[3].strip())) for row in rows]
    assert listed == list(MEASURES.items())
