"""``show`` and ``rows`` say when their rows are not those of the scenario."""

from pathlib import Path

import pytest

from gossipbook import experiments
from gossipbook.experiments import archive, launch
from gossipbook.experiments.command_line import main

SCENARIO = """
follow = 1
seeds = 2
inputs = ["prices.csv"]
push = "ideas:push"
at = [{ s = 0, do = "churn", seconds = inf, down_s = 0 }]
cases = [{ case = "few", peers = 2 }, { case = "many", peers = 3 }]
show = { title = "Before" }
"""
FILES = {"mine.toml": SCENARIO, "prices.csv": "1", "ideas.py": "push = 1"}


@pytest.fixture(autouse=True)
def study(tmp_path, monkeypatch):
    """Store rows that are never reused, so that a second run stores repetitions."""
    result = {"measures": {"all_s": 1.0, "repair": 2}, "unused": [], "unarchived": ["other.txt"]}
    monkeypatch.setattr(launch, "measure", lambda *_, **__: result)
    monkeypatch.setattr(archive, "ROOT", tmp_path)  # the real package takes long to archive
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text)
    experiments.run("mine.toml", results=".")


def notes(capsys, command, *options):
    capsys.readouterr()
    with pytest.raises(SystemExit, match="False"):
        main([command, "mine.toml", *options])
    printed = capsys.readouterr()
    assert "many" in printed.out and "note" not in printed.out
    return printed.err.splitlines()


@pytest.mark.parametrize("command", ["show", "rows"])
@pytest.mark.parametrize(
    ("name", "old", "new", "expected"),
    [
        ("mine.toml", "follow = 1", "follow = 2\nlink.loss = 0.3", "in link.loss, follow, through"),
        ("mine.toml", "down_s = 0", "down_s = false", "in at.0.down_s, through"),
        ("mine.toml", ", down_s = 0", "", "in at.0.down_s, through"),
        ("mine.toml", "seeds = 2", "seeds = 3", "in seeds, through"),
        ("mine.toml", "3 }]", '3 }, { case = "most" }]', "in the number of cases, through"),
        ("mine.toml", "3 }]", '3 }, { case = "few", peers = 3 }]', "in the combinations"),
        ("mine.toml", "seeds = 2", 'world = "phased"', "in world, through"),
        ("mine.toml", "prices.csv", "gone.csv", "cannot compare"),
        ("prices.csv", "1", "2", "have changed"),
        ("ideas.py", "1", "2", "have changed"),
    ],
)
def test_edit_gets_one_note(capsys, command, name, old, new, expected):
    Path(name).write_text(FILES[name].replace(old, new))
    (note,) = notes(capsys, command)
    assert expected in note


def test_new_title_and_repeated_run_get_no_note(capsys):
    experiments.run("mine.toml", results=".")
    Path("mine.toml").write_text(SCENARIO.replace("Before", "After"))
    assert notes(capsys, "show") == []


def test_rows_are_printed_without_their_scenario(capsys):
    Path("mine.toml").unlink()
    assert "cannot compare" in notes(capsys, "rows")[0]
    assert notes(capsys, "rows", "--all") == []
