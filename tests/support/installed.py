"""Installs the project's wheel in a new virtual environment, as a user would."""

import os
import subprocess
import sys
from pathlib import Path

from support.programs import ROOT

OUTSIDE = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
"""An environment in which nothing is imported from the checkout."""

PINNED = OUTSIDE | {
    "PIP_CONSTRAINT": str(ROOT / "constraints.txt"),
    "PIP_BUILD_CONSTRAINT": str(ROOT / "constraints.txt"),
    "PIP_COMPILE": "false",
}
"""The same, and pip installs the pinned releases, without compiling modules that nobody imports."""


def install_wheel(folder: Path, extras: str = "", *, group: str | None = None) -> Path:
    """Build and install the wheel, and return the new Python.

    ``extras`` is written as in "[cli]". ``group`` names a dependency group to install with it.
    """
    python = folder / "venv/bin/python"

    def run(*arguments):
        subprocess.run([sys.executable, "-m", *arguments], check=True, cwd=folder, env=PINNED)

    run("pip", "wheel", "--quiet", "--no-deps", ROOT)
    run("venv", "--without-pip", "venv")
    (wheel,) = folder.glob("*.whl")
    tools = ["--group", f"{ROOT / 'pyproject.toml'}:{group}"] if group else []
    run("pip", "--python", python, "install", "--quiet", f"{wheel}{extras}", *tools)
    return python
