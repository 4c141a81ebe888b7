"""The worked example of the experiments guide prints the table that the guide shows."""

import re
from pathlib import Path
from textwrap import dedent

import pytest

from gossipbook.experiments.command_line import main
from gossipbook.experiments.scenario import ROOT

pytest.importorskip("matplotlib")


@pytest.mark.long
@pytest.mark.soak
def test_push_function_example_prints_its_documented_table(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    guide = (ROOT / "docs/guides/experiments.md").read_text(encoding="utf-8")
    (scenario,) = re.findall(r"^```toml\n(.*?)^```$", guide, re.DOTALL | re.MULTILINE)
    (code,) = re.findall(r"^    def tree\(.*\n(?:    .*\n)+", guide, re.MULTILINE)
    (table,) = re.findall(r"^```text\n(.*?)^```$", guide, re.DOTALL | re.MULTILINE)
    (tmp_path / "tree.toml").write_text(scenario)
    (tmp_path / "tree.py").write_text(dedent(code))
    with pytest.raises(SystemExit) as ended:
        main(["run", str(tmp_path / "tree.toml")])
    assert not ended.value.code
    assert table in capsys.readouterr().out
