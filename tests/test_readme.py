"""The README's examples run, and the documented `make` targets exist."""

import re
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[1]
APP, PROPERTY_TEST = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)


def test_app_prints_its_documented_output(capsys: pytest.CaptureFixture[str]) -> None:
    exec(APP, {})
    assert capsys.readouterr().out == APP.partition("# prints: ")[2]


@pytest.mark.long
def test_property_test_passes() -> None:
    run_property_test(PROPERTY_TEST, examples=5)


@pytest.mark.long
def test_property_test_fails_without_the_client_id() -> None:
    with pytest.raises(AssertionError, match="check"):
        run_property_test(PROPERTY_TEST.replace(", client_id=1", ""), examples=100)


def test_documented_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    for page in ("README.md", "CONTRIBUTING.md"):
        for target in re.findall(r"^ *make ([a-z]+)", (ROOT / page).read_text(), re.MULTILINE):
            assert f"\n{target}:" in makefile


def run_property_test(code: str, *, examples: int) -> None:
    """Run the README's test on fixed examples, without shrinking."""
    faster = f"], derandomize=True, max_examples={examples}"
    names: dict[str, Any] = {"__name__": "readme"}
    exec(APP + code.replace(", Phase.shrink]", faster), names)
    names["test_buys_once"]()
