"""Makes the names that a package's ``__init__.pyi`` lists importable on first use."""

import ast
import pkgutil
from collections import defaultdict
from collections.abc import Callable
from typing import Any

import lazy_loader


def attach_stub(package: str) -> tuple[Callable[[str], Any], Callable[[], list[str]], list[str]]:
    """Return the functions that get and list the package's attributes, and their names.

    ``lazy_loader.attach_stub`` opens the stub as a file, which fails in a zip archive. So this
    reads it through the package's loader.
    """
    stub = pkgutil.get_data(package, "__init__.pyi")
    assert stub is not None, f"the loader of {package} cannot read data files"
    names_by_module: dict[str | None, list[str]] = defaultdict(list)
    for statement in ast.parse(stub).body:
        if isinstance(statement, ast.ImportFrom):
            names_by_module[statement.module] += [alias.name for alias in statement.names]
    submodules = names_by_module.pop(None, [])  # as in `from . import sim`
    get_attribute, list_names, names = lazy_loader.attach(package, submodules, names_by_module)
    return get_attribute, list_names, names
