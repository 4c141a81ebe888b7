"""Tests of ``python -m bench.convergence``: its options, and the scenarios that it runs."""

import json
from pathlib import Path

import pytest

from bench import convergence
from gossipbook.experiments import command_line


@pytest.mark.long
@pytest.mark.release
def test_peers_and_loss_options_run_the_spread_scenario(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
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
    assert "sweep" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--seeds", "0"], "at least 1"),
        (["--only", "weather"], "invalid choice"),
        (["--loss", "some"], "invalid float"),
        (["--peers", "5", "--only", "loss"], "cannot be combined"),
    ],
)
def test_invalid_options_are_rejected_with_a_remedy(
    arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        convergence.main(arguments)
    assert message in capsys.readouterr().err
