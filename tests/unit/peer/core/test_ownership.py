"""Static check that each component of the protocol writes only its own state."""

import ast
import re
from functools import cache
from pathlib import Path

import gossipbook

PACKAGE = Path(gossipbook.__file__).parent
SUBSYSTEMS = (
    *("gossip", "gossip/framework", "gossip/overlay", "gossip/signing", "peer/core", "finality"),
    *(f"finality/{name}" for name in ("gossip", "overlay", "signing", "approvals")),
    *(f"finality/{name}" for name in ("sync", "consensus")),
)
FILES = sorted(file for name in SUBSYSTEMS for file in (PACKAGE / name).glob("*.py"))


@cache
def written(path: Path) -> list[tuple[str, str]]:
    """Return (object, attribute) for each assignment to an object other than ``self``."""
    found = []
    for node in ast.walk(ast.parse(path.read_text("utf-8"))):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            owner = ast.unparse(node.value)
            if owner != "self":
                found.append((owner, node.attr))
    return found


def test_no_component_assigns_attribute_of_another() -> None:
    wrong = [
        f"{path.name}: {owner}.{name}"
        for path in FILES
        for owner, name in written(path)
        # Its time is set at each step.
        if re.fullmatch(r"self\._\w+", owner) and owner != "self._outbox"
    ]
    assert not wrong


def test_finality_replaces_no_attribute_of_the_market() -> None:
    owners = {owner for owner, _ in written(PACKAGE / "finality/finality.py")}
    assert owners == {"self.pruning", "self.recovery_wait"}  # which are finality's own


def test_each_link_attribute_is_assigned_by_one_module() -> None:
    writers: dict[str, set[str]] = {}
    for path in FILES:
        for owner, name in written(path):
            if owner == "link":
                writers.setdefault(name, set()).add(path.name)
    assert writers, "no assignment to a link was found"
    assert {name: files for name, files in writers.items() if len(files) > 1} == {}
