"""The command line itself: help, and what is said when its libraries are missing."""

import sys

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.__main__ import main
from gossipbook.cli.app import gossipbook


@pytest.mark.parametrize("command", [[], *([name] for name in gossipbook.commands)], ids=str)
def test_help_is_there_for_each_command(command):
    result = CliRunner().invoke(gossipbook, [*command, "--help"])
    assert result.exit_code == 0 and result.stdout.startswith("Usage: ")


@pytest.mark.parametrize("arguments", [["replay"], ["nonsense"], ["simulate", "--peers", "2"]])
def test_a_wrong_call_exits_with_2(arguments):
    assert CliRunner().invoke(gossipbook, arguments).exit_code == 2


def test_the_version_is_that_of_the_package():
    shown = CliRunner().invoke(gossipbook, ["--version"], prog_name="gossipbook")
    assert shown.output == f"gossipbook, version {gb.__version__}\n"


@pytest.mark.parametrize("missing", ["click", "msgspec", "rich"])
def test_a_missing_library_is_named_with_the_remedy(monkeypatch, capsys, missing):
    monkeypatch.setattr(gb, "cli", gb.cli)  # importing it again would leave half a package here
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
    said = capsys.readouterr().err
    assert f"needs {missing}" in said
    assert "pip install '.[cli]'" in said
