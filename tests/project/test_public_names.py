"""``__all__`` declares the public API: it has every name that is documented."""

import ast
import re
from collections.abc import Iterable, Iterator
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest
from support.public_modules import MODULES

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("name", MODULES)
def test_declared_names_exist(name: str) -> None:
    module = import_module(name)
    assert [declared for declared in module.__all__ if not hasattr(module, declared)] == []


def test_reference_lists_exactly_the_public_modules() -> None:
    page = (ROOT / "docs/reference/modules.md").read_text()
    first_cells = re.findall(r"^\| ([^|]+)", page, re.MULTILINE)
    assert sorted(re.findall(r"`(.+?)`", " ".join(first_cells))) == sorted(MODULES)


def test_names_in_the_reference_are_declared() -> None:
    names = [name for page in ROOT.glob("docs/reference/*.md") for name in directives_of(page)]
    assert "gossipbook.sim.Cluster" in names and undeclared(names) == []


def test_names_that_guides_and_examples_use_are_declared() -> None:
    sources = [path.read_text() for path in ROOT.glob("examples/*.py")]
    for page in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")):
        blocks = re.findall(r"^```python\n(.*?)^```$", page.read_text(), re.DOTALL | re.MULTILINE)
        sources.append("".join(blocks))
    names = {name for source in sources for name in names_used_in(source)}
    assert "gossipbook.testing.run_programs" in names and undeclared(names) == []


def undeclared(names: Iterable[str]) -> list[str]:
    """Return the qualified names that no public module declares. A class declares its members."""
    return sorted({name for name in names if not is_declared(name)})


def is_declared(name: str) -> bool:
    module, *rest = name.split(".")
    while rest and is_submodule(module, rest[0]):
        module = f"{module}.{rest.pop(0)}"
    return module in MODULES and (not rest or rest[0] in import_module(module).__all__)


def is_submodule(parent: str, name: str) -> bool:
    """Return whether ``parent.name`` is a module that no public name of its package hides."""
    package = import_module(parent)
    if not hasattr(package, "__path__") or callable(getattr(package, name, None)):
        return False
    return find_spec(f"{parent}.{name}") is not None


def directives_of(page: Path) -> Iterator[str]:
    """Yield the qualified names that a page's Sphinx directives document."""
    module = "gossipbook"
    for directive, name in re.findall(r"^\.\. ([\w:]+):: (\S+)", page.read_text(), re.MULTILINE):
        if directive in ("currentmodule", "py:module"):
            module = name
        yield name if name.startswith("gossipbook") else f"{module}.{name}"


def names_used_in(source: str) -> Iterator[str]:
    """Yield the qualified names that a program imports from gossipbook, or reads from those."""
    nodes, imported = [*ast.walk(ast.parse(source))], {"gb": "gossipbook"}
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("gossipbook"):
            for alias in node.names:
                imported[alias.asname or alias.name] = f"{node.module}.{alias.name}"
    yield from imported.values()
    for node in nodes:
        if isinstance(node, ast.Attribute):
            first, _, rest = ast.unparse(node).partition(".")
            if first in imported and re.fullmatch(r"[\w.]+", rest):
                yield f"{imported[first]}.{rest}"
