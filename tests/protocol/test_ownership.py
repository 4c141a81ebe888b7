"""Each part of the gossip protocol writes its own state only."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import gossipbook

PACKAGE = Path(gossipbook.__file__).parent
SUBSYSTEMS = ("gossip", "signing", "sync", "consensus", "protocol")
FILES = sorted(file for name in SUBSYSTEMS for file in (PACKAGE / name).glob("*.py"))


def written(path: Path) -> Iterator[tuple[str, str]]:
    """(object, field) for each field that the file writes on an object that it was handed."""
    for node in ast.walk(ast.parse(path.read_text("utf-8"))):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            owner = ast.unparse(node.value)
            if owner != "self":
                yield owner, node.attr


def test_no_part_writes_a_field_of_another() -> None:
    wrong = [
        f"{path.name}: {owner}.{name}"
        for path in FILES
        for owner, name in written(path)
        if re.fullmatch(r"self\._\w+", owner) and owner != "self._outbox"  # it has the time
    ]
    assert not wrong


def test_each_field_of_a_link_is_written_by_one_file() -> None:
    writers: dict[str, set[str]] = {}
    for path in FILES:
        for owner, name in written(path):
            if owner == "link":
                writers.setdefault(name, set()).add(path.name)
    assert writers, "nothing was found"
    assert {name: files for name, files in writers.items() if len(files) > 1} == {}
