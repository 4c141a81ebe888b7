"""The drawn mutants, the test that last killed each, and the reasons why some are equivalent."""

import json
import tomllib
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from mutants.mutations import Mutant, all_mutants, rewritten_since

HERE = Path(__file__).parent
SAMPLE = HERE / "sample.jsonl"
STATE = HERE.parents[1] / ".mutants"


class Row(NamedTuple):
    seed: int
    mutant: Mutant
    killer: str | None = None


def load() -> list[Row]:
    return [Row(seed, Mutant(*fields), killer) for _, seed, fields, killer in read_lines(SAMPLE)]


def save(rows: list[Row]) -> None:
    SAMPLE.write_text("".join(json.dumps([row.mutant.id, *row]) + "\n" for row in rows))


def draw(count: int, seed: int, since: str | None = None) -> None:
    """Add mutants to the sample, uniformly from those that it lacks. With the commit ``since``,
    draw only from the code that has been rewritten after it.
    """
    rows = load()
    unused = set(rewritten_since(since) if since else all_mutants()) - {row.mutant for row in rows}
    shuffled = sorted(unused, key=lambda mutant: sha256(f"{seed} {mutant.id}".encode()).digest())
    save(rows + [Row(seed, mutant) for mutant in sorted(shuffled[:count])])


def equivalent_ids() -> set[str]:
    files = (HERE / "equivalent").glob("*.toml")
    return {key for file in files for key in tomllib.loads(file.read_text("utf-8"))}


def read_lines(path: Path) -> list:
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


def append_line(path: Path, value: object) -> None:
    """Append a record with one write, so that several processes can share the file."""
    path.parent.mkdir(exist_ok=True)
    with path.open("ab", buffering=0) as file:
        file.write(json.dumps(value).encode() + b"\n")
