"""Archives of everything that a run depends on: the package, the harnesses and the user's files.

Each run works in a copy of its archive. So the code can be edited during a sweep, another commit's
package can run under today's harnesses, and the archive's hash shows whether a stored row is valid.
"""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from hashlib import sha256
from importlib.machinery import PathFinder
from pathlib import Path
from typing import NamedTuple
from zipfile import ZIP_DEFLATED, ZipFile

from gossipbook import __version__
from gossipbook.experiments.python_values import takes_function
from gossipbook.experiments.scenario import ROOT, WORLDS, Scenario, ScenarioError
from gossipbook.experiments.worlds._settings import PYTHON_FILE

RUNNER = "gossipbook/experiments/"

Files = dict[str, bytes]


class Code(NamedTuple):
    """A zip archive of the package under test and the current harnesses."""

    commit: str
    digest: str
    archive: bytes


def archive_codes(scenario: Scenario, against: Iterable[str]) -> list[Code]:
    """Return an archive with this package, and one for each commit. Their names are distinct."""
    own = _own_files(scenario)
    others = {code.commit: code for code in (archive_code(commit, own) for commit in against)}
    ours = archive_code(None, own)
    return [ours._replace(commit="checkout") if ours.commit in others else ours, *others.values()]


def archive_code(commit: str | None = None, own: Files | None = None) -> Code:
    """Archive this package or that of ``commit``, with the user's ``own`` files."""
    if commit is None:
        name = _git("describe", "--always", "--dirty", "--exclude=*").decode().strip()
        package = _files(ROOT, "gossipbook")
    else:
        name, package = _package_of(commit)
    # Only the harnesses of the runner affect a row. A user's module may import its two names.
    files = {path: data for path, data in package.items() if not path.startswith(RUNNER)}
    files |= _files(ROOT, f"{RUNNER}worlds") | {f"{RUNNER}__init__.py": b"run = Results = None"}
    if WORLDS.is_dir():
        files |= _files(ROOT, "bench/worlds") | {"bench/__init__.py": b""}
    files = (own or {}) | files
    digest = sha256(repr(sorted(files.items())).encode()).hexdigest()[:12]
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as archive:
        for path, data in files.items():
            archive.writestr(path, data)
    return Code(name or __version__, digest, packed.getvalue())


def import_path(scenario: Scenario) -> list[str]:
    """Return the folders in which the user's modules are found."""
    return [os.path.abspath(folder) for folder in (str(scenario.folder), *sys.path)]


def _own_files(scenario: Scenario) -> Files:
    """Return the scenario's Python file, its ``inputs``, and the modules that its settings name."""
    files = {f"{PYTHON_FILE}.py": scenario.own.read_bytes()} if scenario.own else {}
    for pattern in scenario.inputs:
        is_inside = Path(pattern).parts and not os.path.isabs(pattern) and ".." not in pattern
        if not (is_inside and (found := _files(scenario.folder, pattern))):
            raise ScenarioError(
                f"inputs: {pattern!r} matches no file in {scenario.folder.resolve()}; "
                "give a pattern that is relative to this folder, and stays in it"
            )
        files |= found
    settings = (item for combination in scenario.combinations() for item in combination.items())
    for name in {value for key, value in settings if takes_function(key) and ":" in value}:
        package = name.partition(":")[0].partition(".")[0]
        if spec := PathFinder.find_spec(package, import_path(scenario)):  # else the run reports it
            for place in map(Path, spec.submodule_search_locations or [str(spec.origin)]):
                files |= _files(
                    place.parent, f"{place.name}/**/*.py" if place.is_dir() else place.name
                )
    return files


def _package_of(commit: str) -> tuple[str, Files]:
    name = _git("rev-parse", "--short", "--verify", f"{commit}^{{commit}}").decode().strip()
    if not name:
        raise ScenarioError(
            f"--against {commit}: no such commit; run this in a checkout of gossipbook, "
            "and see `git log`"
        )
    if not (package := _git("archive", "--format=zip", name, "gossipbook")):
        raise ScenarioError(
            f"--against {commit}: this commit has no gossipbook package; use a later commit"
        )
    with ZipFile(io.BytesIO(package)) as old:
        return name, {path: old.read(path) for path in old.namelist() if not path.endswith("/")}


def _git(*arguments: str) -> bytes:
    """Return the standard output of git, which is empty if git fails or this is no checkout."""
    if not (WORLDS.is_dir() and (ROOT / ".git").exists() and shutil.which("git")):
        return b""
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True).stdout


def _files(folder: Path, pattern: str) -> Files:
    """Read the files that match, or that are in a folder that matches."""
    found = (path for match in folder.glob(pattern) for path in (match, *match.rglob("*")))
    paths = (path for path in found if path.is_file() and path.parent.name != "__pycache__")
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths}
