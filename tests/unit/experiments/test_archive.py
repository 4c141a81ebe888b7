"""Tests of which files of a user's package go into an archive."""

import io
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from zipfile import ZipFile

import pytest

from gossipbook.experiments.archive import archive_codes
from gossipbook.experiments.scenario import from_mapping

pytestmark = pytest.mark.long

SOURCE, DATA = "graphs/__init__.py", "graphs/data/step.txt"


@pytest.fixture
def library(tmp_path, monkeypatch):
    """A folder on the import path, below the current one, with the package `graphs`."""
    folder = tmp_path / "library"
    (folder / DATA).parent.mkdir(parents=True)
    (folder / SOURCE).touch()
    (folder / DATA).touch()
    monkeypatch.syspath_prepend(folder)
    monkeypatch.chdir(tmp_path)
    return folder


def archived(results=Path("/results")):
    scenario = from_mapping({"follow": 1, "topology": "graphs.lines:line"})
    (code,) = archive_codes(scenario, [], results=results)
    with ZipFile(io.BytesIO(code.archive)) as archive:
        return {name for name in archive.namelist() if name.startswith("graphs")}


def test_installed_package_is_archived_with_its_data_files(library):
    assert archived() == {SOURCE, DATA}


def test_package_with_compiled_code_is_left_where_it_is(library):
    (library / "graphs" / f"fast{EXTENSION_SUFFIXES[0]}").touch()
    assert archived() == set()


@pytest.mark.parametrize("folder", [".", "graphs"])
def test_package_beside_or_around_the_study_gives_only_its_source(folder, library, monkeypatch):
    monkeypatch.chdir(library / folder)
    assert archived() == {SOURCE}


def test_package_that_holds_the_results_gives_only_its_source(library):
    assert archived(results=library / "graphs" / "data") == {SOURCE}
