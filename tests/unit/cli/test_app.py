"""The top-level command: help, version, and the error for a missing dependency."""

import pkgutil
import sys
from importlib import import_module
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.__main__ import main
from gossipbook.cli import commands
from gossipbook.cli.app import gossipbook


@pytest.mark.parametrize("command", [[], *([name] for name in gossipbook.commands)], ids=str)
def test_every_subcommand_has_help(command):
    result = CliRunner().invoke(gossipbook, [*command, "--help"])
    assert result.exit_code == 0 and result.stdout.startswith("Usage: ")


@pytest.mark.parametrize("arguments", [["replay"], ["nonsense"], ["simulate", "--peers", "2"]])
def test_invalid_arguments_exit_with_2(arguments):
    assert CliRunner().invoke(gossipbook, arguments).exit_code == 2


@pytest.mark.parametrize(
    ("typed", "last"),
    [("peer ann --family *", "*"), ("ask me.db buy 1 5 ref ~", "~"), ("replay *", "a.tape")],
)
def test_on_windows_only_names_of_files_are_expanded(typed, last, tmp_path, monkeypatch):
    (tmp_path / "a.tape").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["gossipbook", *typed.split()])
    monkeypatch.setattr(click.core, "os", windows := Mock(environ={}))
    windows.name = "nt"
    monkeypatch.setattr(gossipbook, "make_context", parse := Mock(side_effect=SystemExit))
    with pytest.raises(SystemExit):
        gossipbook.main(prog_name="gossipbook")
    assert parse.call_args.args[1][-1] == last


def test_version_option_prints_package_version():
    shown = CliRunner().invoke(gossipbook, ["--version"], prog_name="gossipbook")
    assert shown.output == f"gossipbook, version {gb.__version__}\n"


def test_every_command_is_listed_under_its_own_name():
    defined = {
        value.name: value
        for module in pkgutil.iter_modules(commands.__path__, f"{commands.__name__}.")
        for value in vars(import_module(module.name)).values()
        if isinstance(value, click.Command)
    }
    assert dict(gossipbook.commands) == defined


@pytest.mark.parametrize(
    ("missing", "command"), [("click", "peer"), ("msgspec", "replay"), ("rich", "demo")]
)
def test_missing_dependency_is_reported_with_install_command(monkeypatch, capsys, missing, command):
    monkeypatch.setattr(sys, "argv", ["gossipbook", command, "--help"])
    monkeypatch.setattr(gb, "cli", gb.cli)  # a failed import would leave a partial package
    for name in [name for name in sys.modules if name.startswith("gossipbook.cli")]:
        monkeypatch.delitem(sys.modules, name)
    for name in [name for name in sys.modules if name.partition(".")[0] == missing]:
        monkeypatch.delitem(sys.modules, name)

    class Refuser:
        def find_spec(self, name, path=None, target=None):
            if name.partition(".")[0] == missing:
                raise ModuleNotFoundError(f"No module named {name!r}", name=name)

    monkeypatch.setattr(sys, "meta_path", [Refuser(), *sys.meta_path])
    with pytest.raises(SystemExit) as caught:
        main()
    assert caught.value.code == 2
    stderr = capsys.readouterr().err
    assert f"needs {missing}" in stderr
    assert "pip install '.[cli]'" in stderr
