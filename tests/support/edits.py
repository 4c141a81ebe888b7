"""Plants bugs in the loaded library, to show that a test can fail.

A bug is an ``Edit``, or a list of them::

    Edit("MatchingEngine._place", "ranks[-1] >= limit", "ranks[-1] > limit")
    Edit("OwnCalls.find", ..., "return None")  # in place of the whole body
    Edit("pings.OFFER_PONGS", ..., "1_000")  # in place of a constant's value

A function keeps its identity and gets new code, so the bug reaches every caller, however it has
imported the function. A constant changes only in the module or class that is named.

Write the arguments as literals. ``test_edits.py`` then finds the edit, wherever it stands, and
fails as soon as the library no longer has its text.
"""

import ast
import builtins
import dis
import inspect
import pkgutil
import re
from collections.abc import Iterator
from functools import cache, cached_property
from pathlib import Path
from textwrap import indent
from types import CodeType, EllipsisType, FunctionType
from typing import NamedTuple

import pytest

import gossipbook

_edited_sources: dict[CodeType, str] = {}
"""Lets a second edit of a function build on the first."""


class Edit(NamedTuple):
    name: str
    """``Class.name`` or ``module.name``, with more of the dotted path where that is ambiguous."""
    old: str | EllipsisType
    """Text that the function has exactly once, or ``...`` for its body or a constant's value."""
    new: str
    """Its further lines are indented like the line in which ``old`` begins."""


type Bug = Edit | list[Edit]


def plant(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    """Apply a bug's edits, until ``monkeypatch`` is undone."""
    for edit in bug if isinstance(bug, list) else [bug]:
        owner, attribute = _locate(edit.name)
        if function := _function_in(vars(owner)[attribute]):
            monkeypatch.setattr(function, "__code__", _edited_code(function, edit))
        else:
            assert edit.old is ..., f"{edit.name} is a constant: replace its whole value, with ..."
            monkeypatch.setattr(owner, attribute, eval(edit.new, vars(inspect.getmodule(owner))))


def _locate(name: str) -> tuple[object, str]:
    """Return the module or class that defines a name, and the name's last part."""
    tail, _, attribute = name.rpartition(".")
    paths = [path for path in _modules_and_classes() if path.endswith(f".{tail}")]
    owners = [owner for owner in map(pkgutil.resolve_name, paths) if attribute in vars(owner)]
    assert len(owners) == 1, f"the library has {len(owners)} definitions of {name}: name one"
    return owners[0], attribute


@cache
def _modules_and_classes() -> list[str]:
    package, paths = Path(gossipbook.__file__).parent, []
    for file in package.rglob("*.py"):
        module = ".".join(file.relative_to(package.parent).with_suffix("").parts)
        classes = re.findall(r"\nclass (\w+)", file.read_text("utf-8"))
        paths += [module, *(f"{module}.{name}" for name in classes)]
    return paths


def _function_in(value: object) -> FunctionType | None:
    match value:
        case property(fget=function) | cached_property(func=function):
            value = function
    value = inspect.unwrap(value)
    return value if isinstance(value, FunctionType) else None


def _edited_code(function: FunctionType, edit: Edit) -> CodeType:
    code = function.__code__
    source = _edited_sources.get(code) or _source_of(function)
    source = _with_body(source, edit.new) if edit.old is ... else _with_text(source, edit)
    edited = compile(source, code.co_filename, "exec", dont_inherit=True)
    edited = next(inner for inner in codes_in(edited) if inner.co_qualname == code.co_qualname)
    unknown = _globals_of(edited) - {*function.__globals__, *vars(builtins)}
    assert not unknown, f"the module of {edit.name} does not define {', '.join(unknown)}"
    _edited_sources[edited] = source
    return edited


def _source_of(function: FunctionType) -> str:
    """Return a module that has only this function, in its class and at its line."""
    lines, first_line = inspect.getsourcelines(function)
    class_name = function.__qualname__.rpartition(".")[0]
    header = f"class {class_name}:" if class_name else ""
    return "\n" * (first_line - 2) + header + "\n" + "".join(lines)


def _with_text(source: str, edit: Edit) -> str:
    before, *after = source.split(edit.old)
    assert len(after) == 1, f"{edit.name} has {edit.old!r} {len(after)} times: move the bug"
    line = source[before.rfind("\n") + 1 :]
    margin = line[: len(line) - len(line.lstrip(" "))]
    return before + edit.new.replace("\n", "\n" + margin) + after[0]


def _with_body(source: str, body: str) -> str:
    """Return before the old body. Without it, a generator or a closure would cease to be one."""
    [node] = ast.parse(source).body
    first = (node.body[0] if isinstance(node, ast.ClassDef) else node).body[0]
    lines = source.split("\n")
    lines.insert(first.lineno - 1, indent(f"{body}\nreturn", " " * first.col_offset))
    return "\n".join(lines)


def _globals_of(code: CodeType) -> set[str]:
    steps = [step for inner in (code, *codes_in(code)) for step in dis.get_instructions(inner)]
    return {step.argval for step in steps if step.opname == "LOAD_GLOBAL"}


def codes_in(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from codes_in(constant)
