"""Runs Python subprocesses with this checkout and its tests on the import path."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]


def run_python(
    *arguments: str | Path, cwd: Path | None = None, **environment: str
) -> subprocess.CompletedProcess[str]:
    """Run Python with these arguments, and return the completed process with its output."""
    paths = {"PYTHONPATH": os.pathsep.join([str(ROOT), str(ROOT / "tests")])}
    # Outside the checkout, pytest would spend most of a second on loading this unused plugin.
    options = {"PYTEST_ADDOPTS": "-p no:schemathesis"}
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=cwd,
        env={**os.environ, **paths, **options, **environment},
        capture_output=True,
        text=True,
        timeout=300,
    )
