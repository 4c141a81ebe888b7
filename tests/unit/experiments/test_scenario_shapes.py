"""Tests that a scenario key with a value of the wrong type is rejected by name."""

from pathlib import Path

import pytest

from gossipbook.experiments.scenario import ScenarioError, load


@pytest.mark.parametrize("value", ["true", "[[1]]", "[{}, 1]"])
@pytest.mark.parametrize(
    "key",
    [
        "about",
        "world",
        "python",
        "small",
        "show",
        "sweep",
        "cases",
        "seeds",
        "small.sweep",
        "panels",
        "group",
    ],
)
def test_value_of_the_wrong_type_is_rejected_with_its_key(
    key: str, value: str, tmp_path: Path
) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(f"{key} = {value}")
    with pytest.raises(ScenarioError, match=key.split(".")[-1]):
        load(str(path), small=True)
