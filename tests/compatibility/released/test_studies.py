"""The rows of a release's studies are read whole, are shown as it showed them, and outlast a run.

``write_studies.py`` wrote them.
"""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from compatibility.released.stores import HERE, read_json, unpack_tar

from gossipbook.experiments import launch
from gossipbook.experiments.command_line import main
from gossipbook.experiments.rows import Rows

STUDIES = [
    pytest.param(archive, name, id=f"{archive.parent.name}/{name}")
    for archive in sorted(HERE.glob("*/studies.tar.gz"))
    for name in read_json(archive.with_name("studies.json"))
]

pytestmark = pytest.mark.parametrize(("archive", "name"), STUDIES)


@pytest.fixture
def recorded(archive: Path, name: str, tmp_path: Path, monkeypatch) -> dict[str, Any]:
    """What a release printed of a study, whose folder becomes the current one."""
    unpack_tar(archive, tmp_path)
    monkeypatch.chdir(tmp_path / name)
    return read_json(archive.with_name("studies.json"))[name]


def test_rows_have_every_setting_measure_and_sample(recorded, capsys):
    assert rows_printed(capsys) == recorded["rows"] != []
    rows = {row["run"]: row for row in Rows(Path("study.jsonl")).latest(lists=True)}
    for details in map(json.loads, Path("study.lists.jsonl").read_text().splitlines()):
        samples = {key: value for key, value in details.items() if not key.startswith("run")}
        assert samples["all_s"] and {key: rows[details["run"]][key] for key in samples} == samples


@pytest.mark.long
def test_table_has_the_figures_that_the_release_showed(recorded, capsys):
    assert figures_in(output_of(capsys, "show")) == figures_in(recorded["table"]) != []


@pytest.mark.long
def test_next_run_keeps_the_rows_of_the_release(recorded, capsys, monkeypatch):
    pytest.importorskip("matplotlib")
    result = {"measures": {"all_s": [1.0], "half_s": [1.0]}, "unused": [], "unarchived": []}
    monkeypatch.setattr(launch, "measure", lambda *_, **__: result)
    output_of(capsys, "run")
    new_rows = rows_printed(capsys)
    assert [row["all_s"] for row in new_rows] == [1.0] * len(recorded["rows"])
    assert rows_printed(capsys, "--all") == recorded["rows"] + new_rows


def output_of(capsys: pytest.CaptureFixture[str], verb: str, *options: str) -> str:
    with pytest.raises(SystemExit) as ended:
        main([verb, "study.toml", *options])
    assert ended.value.code == 0
    return capsys.readouterr().out


def rows_printed(capsys: pytest.CaptureFixture[str], *options: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in output_of(capsys, "rows", *options).splitlines()]


def figures_in(table: str) -> list[list[str]]:
    """Return the cells of the lines that begin with a number, which omits the headings."""
    return [line.split() for line in re.findall(r"(?m)^ *\d.*", table)]
