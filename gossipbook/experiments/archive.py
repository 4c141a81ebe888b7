"""Archives of everything that a run depends on: the package, the harnesses and the user's files.

Each run works in a copy of its archive. So the code can be edited during a sweep, another commit's
package can run under today's harnesses, and the archive's hash shows whether a stored row is valid.

What is copied depends on where a user's function is:

- In a module: that file.
- In a package directly in the scenario's folder, or in one that contains that folder or the
  results: its Python files.
- In any other package, such as an installed one: all its files, or none if it has compiled code,
  which makes it a library.
- In a script or notebook: the function or class and what it refers to, as they are when the study
  starts. Its rows are never reused.

Libraries are imported where they are, and changing one does not invalidate rows. They are the files
in any site-packages, and those that an installer has recorded in another folder on the import path.
The system's files do not invalidate rows either, such as time zones and certificates, also in a
conda environment. A run that reads any other file is never reused.
"""

import io
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from hashlib import sha256
from importlib.machinery import EXTENSION_SUFFIXES, PathFinder
from pathlib import Path
from typing import NamedTuple
from zipfile import ZIP_DEFLATED, ZipFile

from gossipbook import __version__
from gossipbook.experiments.launch import SHARED
from gossipbook.experiments.python_values import takes_function
from gossipbook.experiments.scenario import ROOT, WORLDS, Scenario, ScenarioError
from gossipbook.experiments.worlds._settings import PYTHON_FILE

RUNNER = "gossipbook/experiments/"
"""The folder of the runner. Only its harnesses, in ``worlds``, are archived."""

Files = dict[str, bytes]
"""The contents of files, by their paths in an archive."""


class Code(NamedTuple):
    """A zip archive of the package under test and the current harnesses."""

    commit: str
    digest: str
    archive: bytes
    shared_digest: str = ""
    """The digest of the `SHARED` packages. Runs for which it is equal share their bytecode."""


def archive_codes(scenario: Scenario, against: Iterable[str], *, results: Path) -> list[Code]:
    """Return an archive with this package, and one for each commit, all with distinct names."""
    user_files = _user_files(scenario, results)
    others = {}
    for commit in against:
        code = archive_code(commit, user_files)
        others[code.commit] = code
    ours = archive_code(None, user_files)
    if ours.commit in others:
        ours = ours._replace(commit="checkout")
    return [ours, *others.values()]


def archive_code(commit: str | None = None, user_files: Files | None = None) -> Code:
    """Archive this package or that of ``commit``, with the user's files."""
    if commit is None:
        name = _git("describe", "--always", "--dirty", "--exclude=*").decode().strip()
        package = _files(ROOT, "gossipbook")
    else:
        name, package = _package_of(commit)
    files = _files_of_run(package, user_files or {})
    shared = {path: data for path, data in files.items() if path.startswith(SHARED)}
    return Code(name or __version__, _digest(files), _zipped(files), _digest(shared))


def current_digest(scenario: Scenario, *, results: Path) -> str:
    """Return the digest that the scenario's archive would have now."""
    return _digest(_files_of_run(_files(ROOT, "gossipbook"), _user_files(scenario, results)))


def _files_of_run(package: Files, user_files: Files) -> Files:
    # Of the runner, only the harnesses affect a row, and they are always today's.
    library = {path: data for path, data in package.items() if not path.startswith(RUNNER)}
    return user_files | library | _harnesses()


def _digest(files: Files) -> str:
    return sha256(repr(sorted(files.items())).encode()).hexdigest()[:12]


def import_path(scenario: Scenario) -> list[str]:
    """Return the folders in which the user's modules are found."""
    return [os.path.abspath(folder) for folder in (str(scenario.folder), *sys.path)]


def _harnesses() -> Files:
    files = _files(ROOT, f"{RUNNER}worlds")
    files[f"{RUNNER}__init__.py"] = b"run = Results = diagram = None"  # a user may import these
    if WORLDS.is_dir():
        files |= _files(ROOT, "bench/worlds")
        files["bench/__init__.py"] = b""
    return files


def _user_files(scenario: Scenario, results: Path) -> Files:
    """Return the scenario's Python file, its ``inputs``, and the modules that its settings name."""
    files = {}
    if scenario.own:
        files[f"{PYTHON_FILE}.py"] = scenario.own.read_bytes()
    for pattern in scenario.inputs:
        files |= _input_files(scenario.folder, pattern)
    for name in _named_modules(scenario):
        spec = PathFinder.find_spec(name, import_path(scenario))
        if spec is None:  # the run reports it
            continue
        if spec.submodule_search_locations is None:
            module = Path(str(spec.origin))
            files[module.name] = module.read_bytes()
            continue
        for package in map(Path, spec.submodule_search_locations):
            files |= _package_files(package, study=scenario.folder, results=results)
    return files


def _input_files(folder: Path, pattern: str) -> Files:
    is_empty = not Path(pattern).parts
    leaves_folder = os.path.isabs(pattern) or ".." in pattern
    files = {} if is_empty or leaves_folder else _files(folder, pattern)
    if not files:
        raise ScenarioError(
            f"inputs: {pattern!r} matches no file in {folder.resolve()}; "
            "give a pattern that is relative to this folder, and stays in it"
        )
    return files


def _named_modules(scenario: Scenario) -> set[str]:
    """Return the top-level module or package of each "module:function" in the settings."""
    names = set()
    for settings in scenario.combinations():
        for key, value in settings.items():
            if takes_function(key) and ":" in value:
                module = value.partition(":")[0]
                names.add(module.partition(".")[0])
    return names


def _package_files(package: Path, *, study: Path, results: Path) -> Files:
    """Return the files to archive of a package that has one of the user's functions."""
    is_beside_study = package.parent.resolve() == study.resolve()
    contains_study = study.resolve().is_relative_to(package.resolve())
    contains_results = results.resolve().is_relative_to(package.resolve())
    if is_beside_study or contains_study or contains_results:
        # The user works here, so other files may be outputs. `inputs` names those that are not.
        return _files(package.parent, f"{package.name}/**/*.py")
    if any(path.name.endswith(tuple(EXTENSION_SUFFIXES)) for path in package.rglob("*")):
        return {}  # compiled code may link to files outside the package, so it runs where it is
    return _files(package.parent, package.name)


def _package_of(commit: str) -> tuple[str, Files]:
    """Return a commit's short hash, and the files of its package."""
    name = _git("rev-parse", "--short", "--verify", f"{commit}^{{commit}}").decode().strip()
    if not name:
        raise ScenarioError(
            f"--against {commit}: no such commit; run this in a checkout of gossipbook, "
            "and see `git log`"
        )
    package = _git("archive", "--format=zip", name, "gossipbook")
    if not package:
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
    files = {}
    for match in folder.glob(pattern):
        for path in (match, *match.rglob("*")):
            if path.is_file() and path.parent.name != "__pycache__":
                files[path.relative_to(folder).as_posix()] = path.read_bytes()
    return files


def _zipped(files: Files) -> bytes:
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as archive:
        for path, data in files.items():
            archive.writestr(path, data)
    return packed.getvalue()
