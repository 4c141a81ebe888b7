"""The mutations of the functions in ``PACKAGES``, and how one is applied to a running process.

A mutant is named by its function and text, so edits elsewhere in its file do not affect it.
"""

import ast
import gc
import importlib
import subprocess
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from copy import copy
from functools import cache
from hashlib import sha256
from pathlib import Path
from types import CodeType, FunctionType
from typing import NamedTuple

from support.edits import codes_in

import gossipbook

SOURCE = Path(gossipbook.__file__).parent
PACKAGES = (
    *("log", "book", "replica", "gossip", "peer"),
    *(f"finality/{name}" for name in ("replica", "gossip", "overlay", "signing")),
    *(f"finality/{name}" for name in ("approvals", "sync", "consensus")),
)


def _both_ways(*pairs):
    return {**dict(pairs), **{new: old for old, new in pairs}}


BOUNDARIES = _both_ways((ast.Lt, ast.LtE), (ast.Gt, ast.GtE))
NEGATIONS = _both_ways(
    (ast.Lt, ast.GtE),
    (ast.Gt, ast.LtE),
    (ast.Eq, ast.NotEq),
    (ast.Is, ast.IsNot),
    (ast.In, ast.NotIn),
)
OPERATORS = _both_ways((ast.Add, ast.Sub), (ast.Mult, ast.FloorDiv), (ast.And, ast.Or))
FUNCTIONS = _both_ways(("min", "max"), ("any", "all"))


class Mutant(NamedTuple):
    file: str
    function: str
    old: str
    new: str
    occurrence: int

    @property
    def id(self) -> str:
        return sha256(repr(tuple(self)).encode()).hexdigest()[:8]

    def __str__(self) -> str:
        again = f" (occurrence {self.occurrence})" * (self.occurrence > 1)
        return f"{self.id} {self.file} {self.function}: `{self.old}` -> `{self.new}`{again}"


def all_mutants() -> list[Mutant]:
    return [mutant for file in _files() for mutant, _, _ in _sites(file, _parse(file))]


def rewritten_since(commit: str) -> list[Mutant]:
    """Return the mutants on the lines that a commit's source lacks. A move is no rewrite."""
    grep = ["git", "grep", "-h", "", commit, "--", "*.py"]
    known = {*map(str.strip, subprocess.check_output(grep, cwd=SOURCE, text=True).splitlines())}
    mutants = []
    for file in _files():
        lines = (SOURCE / file).read_text("utf-8").splitlines()
        for mutant, node, _ in _sites(file, _parse(file)):
            if lines[node.lineno - 1].strip() not in known:
                mutants.append(mutant)
    return mutants


def exists(mutant: Mutant) -> bool:
    """Return whether the source still has the mutant's site."""
    sites = _sites(mutant.file, _parse(mutant.file)) if (SOURCE / mutant.file).exists() else ()
    return any(found == mutant for found, _, _ in sites)


def apply(mutant: Mutant) -> None:
    """Mutate the loaded function."""
    rewrite([mutant], lambda _, old, new: new)


def rewrite(mutants: Iterable[Mutant], edit: Callable[[Mutant, ast.AST, ast.AST], ast.AST]) -> None:
    """Give the loaded functions new code, with ``edit(mutant, old, new)`` at each mutant's site."""
    mutants = set(mutants)
    for file in sorted({mutant.file for mutant in mutants} & {*_files()}):
        tree = _parse(file)
        sites = [site for site in _sites(file, tree) if site[0] in mutants]
        tree = ast.fix_missing_locations(_Editor(sites, edit).visit(tree))
        names = {mutant.function for mutant, _, _ in sites}
        for code in codes_in(compile(tree, SOURCE / file, "exec", dont_inherit=True)):
            if code.co_qualname in names:
                loaded_functions()[_place(code)].__code__ = code


@cache
def loaded_functions() -> dict[tuple, FunctionType]:
    """Import ``PACKAGES``, and return all functions by their place, however they are decorated."""
    for file in _files():
        name = file.removesuffix(".py").removesuffix("/__init__")
        importlib.import_module("gossipbook." + name.replace("/", "."))
    gc.unfreeze()  # frozen objects are not listed
    functions = [value for value in gc.get_objects() if type(value) is FunctionType]
    return {_place(function.__code__): function for function in functions}


def _place(code: CodeType) -> tuple:
    return code.co_filename, code.co_qualname, code.co_firstlineno


def _files() -> list[str]:
    paths = sorted(path for package in PACKAGES for path in (SOURCE / package).rglob("*.py"))
    return [path.relative_to(SOURCE).as_posix() for path in paths]


class _Editor(ast.NodeTransformer):
    def __init__(self, sites, edit) -> None:
        self._sites, self._edit = sites, edit

    def visit(self, node):
        result = self.generic_visit(node)
        for mutant, old, new in self._sites:
            if old is node:
                result = ast.copy_location(self._edit(mutant, result, new), node)
        return result


def _sites(file: str, tree: ast.Module) -> Iterator[tuple[Mutant, ast.AST, ast.AST]]:
    counts: Counter[tuple] = Counter()
    for name, function in _functions(tree):
        for old in _nodes(function.body):
            for new in _mutations(old, is_constructor=name.endswith("init__")):
                key = name, ast.unparse(old), "pass" if type(new) is ast.If else ast.unparse(new)
                counts[key] += 1
                yield Mutant(file, *key, counts[key]), old, new


def _mutations(node: ast.AST, *, is_constructor: bool) -> Iterator[ast.AST]:
    match node:
        case ast.Compare(ops=[operator]):
            for table in BOUNDARIES, NEGATIONS:
                if type(operator) in table:
                    yield _changed(node, ops=[table[type(operator)]()])
        case ast.BinOp() | ast.BoolOp() if type(node.op) in OPERATORS:
            yield _changed(node, op=OPERATORS[type(node.op)]())
        case ast.UnaryOp(op=ast.Not()):
            yield ast.Call(ast.Name("bool", ast.Load()), [node.operand], [])
        case ast.Constant(value=bool(value)):
            yield ast.Constant(not value)
        case ast.Call(func=ast.Name(id=name)) if name in FUNCTIONS:
            yield _changed(node, func=ast.Name(FUNCTIONS[name], ast.Load()))
        case ast.Expr(value=ast.Call()) | ast.AugAssign() | ast.Delete() | ast.Raise():
            yield _skipped(node)
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]) if not is_constructor:
            yield _skipped(node)


def _changed(node: ast.AST, **fields) -> ast.AST:
    changed = copy(node)
    vars(changed).update(fields)
    return changed


def _skipped(statement: ast.stmt) -> ast.If:
    """Return a statement that never runs. Deleting it could change the function's closure."""
    return ast.If(ast.Constant(False), [statement], [])


def _nodes(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yield nodes and their descendants, except in assertions and in the text of messages."""
    for node in nodes:
        yield node
        if not isinstance(node, ast.Assert | ast.JoinedStr | ast.Raise | ast.pattern):
            yield from _nodes(ast.iter_child_nodes(node))


def _functions(parent: ast.Module | ast.ClassDef, prefix: str = ""):
    for node in parent.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield prefix + node.name, node
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")


def _parse(file: str) -> ast.Module:
    return ast.parse((SOURCE / file).read_text("utf-8"))
