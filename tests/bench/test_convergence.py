"""``python -m bench.convergence`` answers with the scenarios, and keeps its options."""

import json
from pathlib import Path

import pytest

from bench import __main__ as command_line
from bench import convergence


@pytest.mark.long
def test_one_question_follows_orders_among_so_many_peers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command_line, "RESULTS", tmp_path)
    raw = tmp_path / "raw.json"
    options = ["--peers", "3", "2", "--loss", "0.1", "--seeds", "1", "--output", str(tmp_path)]
    with pytest.raises(SystemExit) as ended:
        convergence.main([*options, "--json", str(raw)])
    assert not ended.value.code
    rows = json.loads(raw.read_text())["convergence"]["spread"]
    found = [(row["peers"], row["link.loss"], len(row["all_s"])) for row in rows]
    assert found == [(2, 0.1, 20), (3, 0.1, 20)]
    assert (tmp_path / "convergence-spread.png").exists()


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--seeds", "0"], "at least 1"),
        (["--only", "weather"], "invalid choice"),
        (["--loss", "some"], "invalid float"),
        (["--peers", "5", "--only", "loss"], "no meaning"),
    ],
)
def test_options_that_make_no_sense_are_refused_with_the_remedy(
    arguments: list[str], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        convergence.main(arguments)
    assert words in capsys.readouterr().err
