"""No output overwrites a key, and one with a store's contents is as private as the store."""

import os
from pathlib import Path

import pytest
from support.store_files import filled
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook.experiments import command_line
from gossipbook.experiments.figure import save_drawing
from gossipbook.experiments.print_figure import PrintFigure

KEY = "key.png"  # a name that even a figure may have


@pytest.fixture(autouse=True)
def folder_with_a_key(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    filled(tmp_path / "ann.db")
    Path("club.toml").write_text('name = "club"\n[[markets]]\nsymbol = "TEA"\n')
    gb.Keypair.generate().save(KEY)
    saved, umask = Path(KEY).read_bytes(), os.umask(0o022)
    yield
    os.umask(umask)
    assert Path(KEY).read_bytes() == saved


@pytest.mark.parametrize(
    "command",
    [
        "keygen",
        "genesis club.toml --output",
        "record ann.db --output",
        "backup ann.db",
        "demo --page",
        "peer bob --market TEA --alone --log-file",
    ],
)
def test_command_refuses_a_key_as_its_output(command):
    result = run(*command.split(), KEY)
    assert result.exit_code == 2 and KEY in result.stderr


def test_network_file_does_not_replace_a_key():
    with pytest.raises(gb.UsageError, match="A key file is never overwritten"):
        gb.Genesis("club", [gb.Market("TEA")]).save(KEY, replace=True)


def test_rows_of_experiments_do_not_replace_a_key():
    options = command_line.parser().parse_args(["--json", KEY, "--only", "missing.toml"])
    with pytest.raises(OSError, match="A key file is never overwritten"):
        command_line.run_all(options)


def test_figure_does_not_replace_a_key():
    with pytest.raises(OSError, match="A key file is never overwritten"):
        save_drawing(PrintFigure, Path(KEY))


@pytest.mark.skipif(os.name != "posix", reason="needs Unix modes")
def test_tape_is_readable_only_by_its_owner():
    assert run("record", "ann.db").exit_code == 0
    assert os.stat("ann.db.tape").st_mode & 0o777 == 0o600
