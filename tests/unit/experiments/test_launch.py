"""Tests of a run's process: which code it uses, and which files count as its inputs."""

import json
import os
import shutil
import sys
import tempfile
import zoneinfo
from pathlib import Path

import pytest

from gossipbook.experiments import launch, scenario
from gossipbook.experiments.archive import archive_code
from gossipbook.experiments.worlds._reads import Reads

IDEAS = b"""
import importlib, os, gossipbook

def play(cluster, random):
    if installed := os.environ.get("INSTALLED"):  # as the finder of an editable install does
        gossipbook.__path__.append(installed)
        importlib.import_module("gossipbook.absent_from_the_archive")
    if library := os.environ.get("LIBRARY"):
        return {"file": importlib.import_module(library).__file__}
    return {"file": gossipbook.__file__}
"""


@pytest.fixture(scope="module")
def temporary_folder(tmp_path_factory):
    return tmp_path_factory.mktemp("temporary")


@pytest.fixture
def measure(temporary_folder, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(temporary_folder))

    def measure(ideas=IDEAS, module="ideas"):
        settings = scenario.defaults("simulated") | {"peers": 1, "play": f"{module}:play"}
        request = json.dumps({"world": "simulated", "settings": settings, "seed": 1, "path": []})
        code = archive_code(None, {f"{module.replace('.', '/')}.py": ideas})
        return launch.measure(code.archive, code.shared_digest, request, lambda: False)

    return measure


@pytest.mark.long
@pytest.mark.release
def test_code_is_restored_after_the_temporary_folder_was_cleaned(measure, temporary_folder):
    shutil.rmtree(temporary_folder)
    file = Path(measure()["measures"]["file"])
    assert file.is_relative_to(temporary_folder)
    file.unlink()
    shutil.rmtree(file.parent / "book")
    assert measure()["measures"] == {"file": str(file)}


@pytest.mark.long
def test_edit_of_a_users_file_takes_effect_with_the_same_copy_of_the_library(measure):
    file = measure()["measures"]["file"]
    assert measure(IDEAS.replace(b'"file"', b'"edited"'))["measures"] == {"edited": file}


@pytest.mark.long
def test_users_module_may_be_in_a_package_named_bench(measure):
    assert measure(b"def play(*_): return {'found': 1}", "bench.mine")["measures"] == {"found": 1}


@pytest.mark.long
def test_run_that_imported_installed_code_fails(measure, tmp_path, monkeypatch):
    (tmp_path / "absent_from_the_archive.py").touch()
    monkeypatch.setenv("INSTALLED", str(tmp_path))
    assert "absent_from_the_archive.py instead of the archived code" in measure()["error"]


@pytest.mark.long
def test_library_on_a_relative_pythonpath_is_found_and_is_no_input(measure, tmp_path, monkeypatch):
    (tmp_path / "libs/graphs-1.dist-info").mkdir(parents=True)
    (tmp_path / "libs/graphs-1.dist-info/RECORD").write_text("graphs.py,sha256=0,11\n")
    (tmp_path / "libs/graphs.py").write_text("import mine")
    (tmp_path / "libs/mine.py").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", "libs")
    monkeypatch.setenv("LIBRARY", "graphs")
    assert measure()["unarchived"] == [str(tmp_path / "libs/mine.py")]


def unarchived(*paths):
    reads = Reads()
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        reads.on_audit_event("open", (str(path), "r", os.O_RDONLY))
    return reads.unarchived()


def test_library_of_another_environment_is_no_input(tmp_path):
    assert unarchived(tmp_path / "numpy-2/lib/site-packages/numpy/__init__.py") == []


def test_time_zone_is_no_input_wherever_its_links_lead(tmp_path, monkeypatch):
    monkeypatch.setattr(zoneinfo, "TZPATH", (str(tmp_path / "zones"),))
    (tmp_path / "db").mkdir()
    (tmp_path / "zones").symlink_to(tmp_path / "db")
    (tmp_path / "db/local").symlink_to(tmp_path / "elsewhere")
    assert unarchived(tmp_path / "db/UTC", tmp_path / "zones/local") == []


def test_data_of_a_conda_environment_and_the_font_cache_are_no_inputs(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "base_prefix", str(tmp_path))
    certificates, own = tmp_path / "ssl/cacert.pem", tmp_path / "delays.csv"
    assert unarchived(certificates) == [str(certificates)]
    (tmp_path / "conda-meta").mkdir()
    assert unarchived(certificates, own, tmp_path / "cache/fontlist-v390.json") == [str(own)]


def test_bytecode_below_a_cache_prefix_stands_for_its_source(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "pycache_prefix", str(tmp_path / "cache"))
    source = tmp_path / "model.py"
    source.touch()
    mirror = Path(sys.pycache_prefix, *tmp_path.parts[1:])
    assert unarchived(mirror / "model.cpython-311.pyc") == [str(source)]


def test_bytecode_without_a_source_is_an_input(tmp_path):
    assert unarchived(tmp_path / "__pycache__/model.pyc") == [f"{tmp_path}/__pycache__/model.pyc"]
