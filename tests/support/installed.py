"""Installs the project's wheel in a new virtual environment, as a user would."""

import os
import subprocess
import sys
from pathlib import Path

from support.programs import ROOT

OUTSIDE = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
"""An environment in which nothing is imported from the checkout."""


def install_wheel(folder: Path, extras: str = "") -> Path:
    """Build and install the wheel with ``extras``, such as "[cli]", and return the new Python."""
    python, constraints = folder / "venv/bin/python", str(ROOT / "constraints.txt")
    pinned = {**OUTSIDE, "PIP_CONSTRAINT": constraints, "PIP_BUILD_CONSTRAINT": constraints}

    def run(*arguments):
        subprocess.run([sys.executable, "-m", *arguments], check=True, cwd=folder, env=pinned)

    run("pip", "wheel", "--quiet", "--no-deps", ROOT)
    run("venv", "--without-pip", "venv")
    (wheel,) = folder.glob("*.whl")
    run("pip", "--python", python, "install", "--quiet", "--no-compile", f"{wheel}{extras}")
    return python
