"""A value of the wrong shape in a scenario is refused with its key."""

from pathlib import Path

import pytest

from bench.scenario import ScenarioError, load


@pytest.mark.parametrize("value", ["true", "[[1]]", "[{}, 1]"])
@pytest.mark.parametrize(
    "key", ["about", "world", "python", "small", "show", "sweep", "cases", "seeds", "small.sweep"]
)
def test_wrong_shape_is_refused_naming_the_key(key: str, value: str, tmp_path: Path) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(f"{key} = {value}")
    with pytest.raises(ScenarioError, match=key.split(".")[-1]):
        load(str(path), small=True)
