"""Imports the attributes of a package on first use, through a module ``__getattr__`` (PEP 562)."""

import ast
import sys
from collections.abc import Collection, Iterable
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from os.path import join
from types import ModuleType


def attach_stub(package: str, *, unexported: Collection[str] = ()) -> list[str]:
    """Let a package import the names in its ``__init__.pyi``, and its modules, on first use.

    Return the names for a star import: all but the ``unexported`` ones.
    """
    namespace = vars(sys.modules[package])
    stub = namespace["__spec__"].loader.get_data(join(namespace["__path__"][0], "__init__.pyi"))
    module_of = {
        alias.name: str(node.module)
        for node in ast.parse(stub).body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    exported = sorted(module_of.keys() - {*unexported})

    def import_attribute(name: str) -> object:
        if module_of.get(name, package) == package:
            return _import_submodule(package, name)
        namespace[name] = getattr(import_module(module_of[name]), name)
        return namespace[name]

    # Bind what is loaded already: a finalizer may catch our errors when imports no longer work.
    for name, module in module_of.items():
        if hasattr(sys.modules.get(module), name):
            namespace[name] = getattr(sys.modules[module], name)
    namespace["__getattr__"] = import_attribute
    namespace["__dir__"] = lambda: sorted({*namespace, *exported})
    return exported


def expose_modules(package: str, *, subpackages: Iterable[str]) -> None:
    """Import these subpackages, and let each import its modules when they are first accessed."""
    for name in subpackages:
        subpackage = import_module(f"{package}.{name}")
        vars(subpackage)["__getattr__"] = partial(_import_submodule, subpackage.__name__)


def _import_submodule(package: str, name: str) -> ModuleType:
    if name.startswith("_") or not name.isidentifier() or find_spec(f"{package}.{name}") is None:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return import_module(f"{package}.{name}")
