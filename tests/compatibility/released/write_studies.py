"""Writes the rows of studies, and what the release printed of them.

``freeze.py`` runs it with the release's code. ``studies.tar.gz`` has a folder for each study, with
``study.toml`` and its results. ``studies.json.gz`` has the output of `rows` and `show`.

Releases before 0.6 ran studies with ``python -m bench`` in a checkout. They have only ``plain``.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from compatibility.released.write import write_packed, write_tar

STUDIES = {
    "plain": """\
follow = 3
seeds = 2
sweep = { peers = [3, 5] }
show = { x = "peers", y = ["all_s"] }
""",
    "split": """\
follow = 3
seeds = 2
sweep = { peers = [3] }
at = [{ s = 0, do = "split" }]  # so that some samples are infinite
show = { x = "peers", y = ["all_s", "half_s"] }
""",
}


def write_studies(folder: Path, scratch: Path) -> None:
    recorded = {name: run_study(scratch / name, STUDIES[name]) for name in STUDIES}
    write_tar(folder / "studies.tar.gz", [scratch / name for name in STUDIES])
    write_packed(folder / "studies.json.gz", json.dumps(recorded).encode())


def run_study(home: Path, scenario: str) -> dict[str, Any]:
    def output_of(verb: str) -> str:
        called = [sys.executable, "-P", "-m", "gossipbook.experiments", verb, "study.toml"]
        return subprocess.check_output(called, cwd=home, text=True)

    home.mkdir()
    (home / "study.toml").write_text(scenario)
    output_of("run")
    (home / "study.png").unlink()
    rows = [json.loads(line) for line in output_of("rows").splitlines()]
    return {"rows": rows, "table": output_of("show")}
