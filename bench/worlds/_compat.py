"""Import fallbacks for older versions of gossipbook (``--against``).

Benchmarks import each name from its current module. If the package under test predates that
module, an alias in ``sys.modules`` forwards to the former one. An alias imports its target on first
use, so that a run loads only the modules that it needs.
"""

import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any

FORMER_MODULES = {
    "cli.common.genesis_toml": "cli.network",
    "cli.demo.processes": "cli.processes",
    "cli.prompt.session": "cli.prompt",
    "cli.replay.runner": "cli.replay",
    "gossip.decoding": "gossip.fields",
    "protocol.messages": "gossip.messages",
    "storage.sqlite.database": "storage.log_file",
}
"""The former path of each moved module that a harness or ``tests/hostile/attackers.py`` imports."""
FORMER_NAMES = {"cli.replay.runner": {"read_file": "_read"}}
"""For each moved module, the old names of the definitions that were renamed in the move."""
FORMER_MEMBERS = {"apply_pending": "settle", "has_pending_work": "needs_settling"}
"""The former spelling of the members of ``Replica`` that a harness uses."""


def alias_moved_modules() -> None:
    """Install an alias for each moved module that the package under test lacks."""
    package = find_spec("gossipbook")  # locates the package without importing it
    if package is None or package.origin is None:
        return
    for path in FORMER_MODULES:
        if not Path(package.origin).parent.joinpath(*path.split(".")).with_suffix(".py").exists():
            sys.modules[f"gossipbook.{path}"] = _Alias(path)


class _Alias(ModuleType):
    """A stand-in for a moved module. It forwards attribute lookups to the module's former path."""

    def __init__(self, path: str) -> None:
        super().__init__(f"gossipbook.{path}")
        self._target = f"gossipbook.{FORMER_MODULES[path]}"
        self._former_names = FORMER_NAMES.get(path, {})

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # tools that scan sys.modules must not trigger the import
            raise AttributeError(name)
        return getattr(import_module(self._target), self._former_names.get(name, name))


def alias_renamed_members() -> None:
    """Add the current names of renamed members to the ``Replica`` class of an older package."""
    replica = import_module("gossipbook.replica.replica").Replica
    for name, former in FORMER_MEMBERS.items():
        if not hasattr(replica, name):
            setattr(replica, name, getattr(replica, former))
