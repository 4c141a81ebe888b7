"""Builds a checkout in which the previous release's programs meet today's package::

from the release   README.md, docs/ and examples/, with the upgrade steps applied, and the
                   test modules that ran them, which know what they must print
from today         the package, and the helpers that those tests import
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from compatibility.previous import PREVIOUS_RELEASE
from compatibility.programs.previous_release import MOVED, PROGRAMS, Program, Step
from support.programs import ROOT

TAUGHT = "README.md", "docs", "examples"
MODULES = sorted({f"tests/{program.module}" for program in PROGRAMS})
TODAYS_FOLDERS = "gossipbook", "bench", "tests"
TODAYS_FILES = "pyproject.toml", "constraints.txt", "LICENSE", ".gitignore"

CODE = re.compile(
    r"^```.*?^```$|^    [^\n]*|`(?:await )?peer\.\w+\([^`]*`", re.DOTALL | re.MULTILINE
)
"""The programs, commands and outputs of a page: its blocks, and the calls in its prose."""


def has_history() -> bool:
    exists = ["git", "cat-file", "-e", f"{PREVIOUS_RELEASE}^{{commit}}"]
    return bool(shutil.which("git")) and subprocess.run(exists, cwd=ROOT).returncode == 0


def build_checkout(folder: Path, steps: Iterable[Step]) -> Path:
    """Create the checkout in a new folder, and return it."""
    for name in TODAYS_FOLDERS:
        shutil.copytree(ROOT / name, folder / name, ignore=_unused)
    for name in TODAYS_FILES:
        shutil.copy(ROOT / name, folder)
    archiving = ["git", "archive", PREVIOUS_RELEASE, *TAUGHT, *MODULES]
    archive = subprocess.check_output(archiving, cwd=ROOT)
    subprocess.run(["tar", "x", "-C", folder], input=archive, check=True)
    # The README's test asks git for the files that a clone would have.
    subprocess.run(["git", "init", "--quiet"], cwd=folder, check=True)
    for step in steps:
        apply(step, folder)
    for old, new in MOVED.items():
        texts = {path: path.read_text() for path in (folder / module for module in MODULES)}
        assert any(old in text for text in texts.values()), f"no test of the release has {old!r}"
        for path, text in texts.items():
            path.write_text(text.replace(old, new))
    return folder


def _unused(folder: str, names: list[str]) -> list[str]:
    """Omit frozen data, results, and bytecode, whose source the release's tests may replace."""
    return [name for name in names if name in ("released", "results", "__pycache__")]


def apply(step: Step, checkout: Path) -> None:
    file = checkout / step.file
    text = file.read_text()
    assert step.old and step.old in text, f"{step.file} of the release has no {step.old!r}"
    file.write_text(text.replace(step.old, step.new))


def run_tests(program: Program, checkout: Path) -> subprocess.CompletedProcess[str]:
    selection = [] if program.has_soak_tests else ["-m", "not soak"]
    return run_pytest(checkout, "-x", *selection, *program.node_ids)


def run_pytest(checkout: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run pytest in a new process, which imports the package from the checkout."""
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={checkout}.tmp", *arguments]
    # Without bytecode, each process would compile the package again.
    environment = os.environ | {"PYTHONPATH": str(checkout), "PYTHONDONTWRITEBYTECODE": ""}
    return subprocess.run(
        command, cwd=checkout, env=environment, capture_output=True, text=True, timeout=1_800
    )


def is_tested_today(program: Program, checkout: Path) -> bool:
    """Return whether today's checks run the same program with the same tests."""
    if program.has_soak_tests:
        return False
    files = filter(program.has, released_files())
    return all(_code_in(ROOT / file) == _code_in(checkout / file) for file in files)


@cache
def released_files() -> list[str]:
    """Return the paths of all files that the checkout takes from the release."""
    listing = ["git", "ls-tree", "-r", "--name-only", PREVIOUS_RELEASE, *TAUGHT, *MODULES]
    return subprocess.check_output(listing, cwd=ROOT, text=True).splitlines()


def _code_in(file: Path) -> list[str]:
    if not file.exists():
        return []
    return CODE.findall(file.read_text()) if file.suffix == ".md" else [file.read_text()]
