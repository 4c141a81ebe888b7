"""Docstrings begin with a thing's name or a verb, and what they name in backquotes exists.

The test of names reads comments, too. It knows paths (``log/fork.py``), names (``Frontier``,
``submit(order)``), names with dots (``Peer.submit``) and commands (``gossipbook demo``). It skips
all other code.

A name must stand in the code of the same folder, or be a module, class or function at the top level
of another; a method elsewhere needs its class. Python's own and installed modules are looked up.
"""

import builtins
import io
import pkgutil
import re
import tokenize
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest
from support.programs import run_python

ROOT = Path(__file__).parents[1]
PACKAGE = ROOT / "gossipbook"
FILES = sorted(PACKAGE.rglob("*.py"))

IN_BACKQUOTES = re.compile(r"(`+)([^`]+)\1")
A_PATH = re.compile(r"[\w./-]*(?:/|\.(?:py|md|json|toml))")
A_COMMAND = re.compile(r"gossipbook ([a-z][a-z-]*)\b.*")
A_NAME = re.compile(r"(?![A-Z]+\.)([A-Za-z_]\w*(?:\.\w+)*)(?:\([^()]*\))?")
A_DEFINITION = re.compile(r"^(?:async def|def|class) (\w+)", re.MULTILINE)


@pytest.mark.parametrize("file", FILES, ids=lambda file: str(file.relative_to(PACKAGE)))
def test_names_in_backquotes_exist(file: Path) -> None:
    missing = [name for name in names_in_backquotes(file) if not exists(name, file)]
    assert not missing, f"{file} names what is not there: {', '.join(missing)}"


@pytest.mark.parametrize(
    "name",
    ["log/frok.py", "frok.py", "frok/", "gossipbook frok", "Frok", "frok()", "Peer.frok"],
)
def test_a_name_that_nothing_has_is_noticed(name: str) -> None:
    assert not exists(name, PACKAGE / "log/fork.py")


def names_in_backquotes(file: Path) -> list[str]:
    prose = [
        token.string
        for token in tokenize.generate_tokens(io.StringIO(file.read_text()).readline)
        if token.type == tokenize.COMMENT or is_docstring(token)
    ]
    return [code for text in prose for _, code in IN_BACKQUOTES.findall(text)]


def exists(code: str, file: Path) -> bool:
    """Whether ``code``, found in ``file``, names something. True for code that the test skips."""
    if A_PATH.fullmatch(code):
        return any((folder / code).exists() for folder in (file.parent, PACKAGE, ROOT))
    if command := A_COMMAND.fullmatch(code):
        return command[1] in commands()
    if not (name := A_NAME.fullmatch(code)):
        return True
    first, *rest = name[1].split(".")
    beside = words_of(file.parent)
    if first in beside | definitions().keys():
        known = beside.union(*(words_of(folder) for folder in definitions().get(first, [])))
        if known.issuperset(rest):
            return True
    return hasattr(builtins, first) or is_importable(name[1])


def is_importable(name: str) -> bool:
    try:
        pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return False
    return True


@cache
def definitions() -> dict[str, list[Path]]:
    """The folders of each module, class and function of the package."""
    found = defaultdict(list)
    for file in FILES:
        for name in [file.stem, file.parent.name, *A_DEFINITION.findall(file.read_text())]:
            found[name].append(file.parent)
    return found


@cache
def words_of(folder: Path) -> set[str]:
    """All words of a folder's code and of its strings, but not of its docstrings and comments."""
    return {
        word
        for file in folder.glob("*.py")
        for token in tokenize.generate_tokens(io.StringIO(file.read_text()).readline)
        if token.type != tokenize.COMMENT and not is_docstring(token)
        for word in re.findall(r"\w+", token.string)
    }


def is_docstring(token: tokenize.TokenInfo) -> bool:
    return token.type == tokenize.STRING and token.string.startswith(('"""', 'r"""'))


@cache
def commands() -> list[str]:
    """The commands of ``gossipbook``, as its help lists them."""
    done = run_python("-m", "gossipbook", "--help")
    return re.findall(r"^  ([a-z-]+)  ", done.stdout, re.MULTILINE)
