"""Pickling of the functions and classes that a run cannot import, such as those of a notebook.

They must share their variables in a run as they do here. All go into one pickle, which keeps their
globals and objects shared. `_Pickler` adds the variables of enclosing functions, and
`_module_variables` those that a script has imported from the user's modules.

So if a script's function refers to an object that it has imported from a user's module, the module
gets the same copy in that run. A lambda or closure that a module has made is sent like a script's
function. It shares the module's objects, but not what a global statement assigns there.
"""

import io
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import CellType, FunctionType, ModuleType
from typing import Any, ForwardRef, TypeVar

import cloudpickle

from gossipbook.experiments.worlds._reads import LIBRARY_FOLDERS
from gossipbook.util.annotations import has_unknown_bound, without_annotations

_NOT_THE_USERS = {"__main__", "__mp_main__", "gossipbook", *sys.stdlib_module_names}
_STATELESS = str, bytes, tuple, frozenset, type, FunctionType, ModuleType


def pickle_functions(functions: Mapping[str, Any]) -> bytes:
    """Pickle a pair: the functions by name, and the module, name and value of each variable that
    they share with a module of the user.
    """
    with _script_by_value():
        trial = _Pickler(io.BytesIO())
        trial.dump(functions)
        reached = trial.memo.copy()  # by identity
        variables = [item for item in _module_variables() if id(item[-1]) in reached]
        file = io.BytesIO()
        _Pickler(file).dump((functions, variables))
    return file.getvalue()


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Keeps a closure's variable shared, of which cloudpickle gives each function its own copy."""

    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file)
        self._cells: dict[int, CellType] = {}  # empty stand-ins, by the identity of the original

    def reducer_override(self, value: Any) -> Any:
        if isinstance(
            value, ForwardRef
        ):  # a field's unknown type holds all variables of its script
            return ForwardRef, (value.__forward_arg__,)
        if isinstance(value, TypeVar) and has_unknown_bound(value):
            return TypeVar, (value.__name__,)
        try:
            reduced = super().reducer_override(value)
        except Exception:  # cloudpickle evaluates a function's annotations, which no run needs
            if not isinstance(value, FunctionType):
                raise
            reduced = super().reducer_override(without_annotations(value))
        if reduced is NotImplemented or not (isinstance(value, FunctionType) and value.__closure__):
            return reduced
        make, (*arguments, _), *state = reduced  # as for FunctionType, the closure is last
        cells = tuple(self._cells.setdefault(id(cell), CellType()) for cell in value.__closure__)
        return make, (*arguments, cells), *state


def _module_variables() -> Iterator[tuple[str, str, Any]]:
    """Yield the module, name and value of each variable with state in the user's modules."""
    for module_name, module in sys.modules.copy().items():
        if module_name.partition(".")[0] in _NOT_THE_USERS or type(module) is not ModuleType:
            continue
        variables = vars(module).copy()
        file = variables.get("__file__")
        if file and not LIBRARY_FOLDERS.intersection(Path(file).parts):
            for name, value in variables.items():
                if not (name.startswith("__") or issubclass(type(value), _STATELESS)):
                    yield module_name, name, value


@contextmanager
def _script_by_value() -> Iterator[None]:
    """Make cloudpickle recognize the running script by its name in a spawned worker, too."""
    script = sys.modules.get("__mp_main__")
    if script is None or script.__name__ in cloudpickle.list_registry_pickle_by_value():
        yield
        return
    cloudpickle.register_pickle_by_value(script)
    try:
        yield
    finally:
        cloudpickle.unregister_pickle_by_value(script)
