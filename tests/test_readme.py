"""The README's example runs, and the documented `make` targets exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[1]


def test_readme_example_runs() -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert len(blocks) == 1
    exec(compile(blocks[0], "README.md", "exec"), {})


def test_documented_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    for page in ("README.md", "CONTRIBUTING.md"):
        for target in re.findall(r"^ *make ([a-z]+)", (ROOT / page).read_text(), re.MULTILINE):
            assert f"\n{target}:" in makefile
