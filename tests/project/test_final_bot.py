"""The bot with final trades passes its tests, and the testing guide shows that bot."""

import re

import pytest
from support.programs import ROOT, run_python

EXAMPLE = (ROOT / "examples/final_bot/test_final.py").read_text("utf-8")


def test_guide_shows_the_bot_of_the_example():
    guide = (ROOT / "docs/guides/testing.md").read_text("utf-8")
    section = guide.partition("\n## A bot with final trades")[2]
    assert re.findall(r"(?ms)^```py\n(.*?)^```", section)[0] in EXAMPLE


@pytest.mark.long
@pytest.mark.release
def test_example_passes(tmp_path):
    (tmp_path / "test_final.py").write_text(EXAMPLE)
    done = run_python("-m", "pytest", "-q", "-W", "error", "test_final.py", cwd=tmp_path)
    assert done.returncode == 0 and "4 passed" in done.stdout, done.stdout + done.stderr
