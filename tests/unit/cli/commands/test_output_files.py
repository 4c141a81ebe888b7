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
        "replay ann.db.tape --trades",
        "demo --page",
        "peer bob --market TEA --alone --log-file",
    ],
)
def test_command_refuses_a_key_as_its_output(command):
    run("record", "ann.db")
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
def test_tape_and_its_trades_are_private_until_their_owner_shares_them():
    assert run("record", "ann.db").exit_code == 0
    assert run("replay", "ann.db.tape", "--trades", "trades.csv").exit_code == 0
    assert (mode_of("ann.db.tape"), mode_of("trades.csv")) == (0o600, 0o600)
    os.chmod("trades.csv", 0o640)
    assert run("replay", "ann.db.tape", "--trades", "trades.csv").exit_code == 0
    assert mode_of("trades.csv") == 0o640


def test_replay_of_a_truncated_tape_keeps_the_earlier_trades():
    run("record", "ann.db")
    os.truncate("ann.db.tape", os.path.getsize("ann.db.tape") - 5)
    Path("trades.csv").write_text("earlier")
    assert run("replay", "ann.db.tape", "--trades", "trades.csv").exit_code == 2
    assert Path("trades.csv").read_text() == "earlier"


def mode_of(path):
    return os.stat(path).st_mode & 0o777
