"""Imports the attributes of a package on first use, through a module ``__getattr__`` (PEP 562)."""

import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType


def attribute_importer(
    package: str, *, submodules: Collection[str], names_by_module: Mapping[str, Iterable[str]]
) -> Callable[[str], object]:
    """Return a package's ``__getattr__``, which imports these submodules and these names.

    Module names are relative to the package. Each attribute is looked up only once.
    """
    module_of = {name: module for module, names in names_by_module.items() for name in names}

    def import_attribute(name: str) -> object:
        if name in submodules:
            return import_module(f"{package}.{name}")
        if name not in module_of:
            raise _missing(package, name)
        value = getattr(import_module(f"{package}.{module_of[name]}"), name)
        setattr(sys.modules[package], name, value)
        return value

    return import_attribute


def expose_modules(package: str, *, subpackages: Iterable[str]) -> None:
    """Import these subpackages, and let each import its modules when they are first accessed."""
    for name in subpackages:
        subpackage = import_module(f"{package}.{name}")
        vars(subpackage)["__getattr__"] = partial(_import_submodule, subpackage.__name__)


def _import_submodule(package: str, name: str) -> ModuleType:
    if name.startswith("_") or not name.isidentifier() or find_spec(f"{package}.{name}") is None:
        raise _missing(package, name)
    return import_module(f"{package}.{name}")


def _missing(package: str, name: str) -> AttributeError:
    return AttributeError(f"module {package!r} has no attribute {name!r}")
