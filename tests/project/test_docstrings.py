"""Checks that the names in backquotes in the package's docstrings and comments exist.

The check covers paths (``log/fork.py``), names (``Frontier``, ``submit(order)``), dotted names
(``Peer.submit``) and commands (``gossipbook demo``). It skips all other code.

A name must occur in the code of the same folder, or be a top-level module, class or function of
another folder; a method from elsewhere needs its class. Other names are resolved by importing them.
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
from click.testing import CliRunner

from gossipbook.cli.app import gossipbook

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "gossipbook"
FILES = sorted(PACKAGE.rglob("*.py"))

IN_BACKQUOTES = re.compile(r"(`+)([^`]+)\1")
PATH_PATTERN = re.compile(r"[\w./-]*(?:/|\.(?:py|md|json|toml))")
COMMAND_PATTERN = re.compile(r"gossipbook ([a-z][a-z-]*)\b.*")
NAME_PATTERN = re.compile(r"(?![A-Z]+\.)([A-Za-z_]\w*(?:\.\w+)*)(?:\([^()]*\))?")
DEFINITION_PATTERN = re.compile(r"^(?:async def|def|class) (\w+)", re.MULTILINE)


def test_names_in_backquotes_exist() -> None:
    missing = [
        f"{file}: {name}"
        for file in FILES
        for name in names_in_backquotes(file)
        if not exists(name, file)
    ]
    assert not missing, "these names do not exist:\n" + "\n".join(missing)


@pytest.mark.parametrize(
    "name",
    ["log/frok.py", "frok.py", "frok/", "gossipbook frok", "Frok", "frok()", "Peer.frok"],
)
def test_nonexistent_name_is_detected(name: str) -> None:
    assert not exists(name, PACKAGE / "log/fork.py")


def names_in_backquotes(file: Path) -> list[str]:
    prose = [
        token.string
        for token in tokenize.generate_tokens(io.StringIO(file.read_text()).readline)
        if token.type == tokenize.COMMENT or is_docstring(token)
    ]
    return [code for text in prose for _, code in IN_BACKQUOTES.findall(text)]


def exists(code: str, file: Path) -> bool:
    """Return whether ``code``, quoted in ``file``, exists or is of a kind that is not checked."""
    if PATH_PATTERN.fullmatch(code):
        return any((folder / code).exists() for folder in (file.parent, PACKAGE, ROOT))
    if command := COMMAND_PATTERN.fullmatch(code):
        return command[1] in commands()
    if not (name := NAME_PATTERN.fullmatch(code)):
        return True
    first, *rest = name[1].split(".")
    local_words = words_of(file.parent)
    if first in local_words or first in definitions():
        known = local_words.union(*(words_of(folder) for folder in definitions().get(first, [])))
        if known.issuperset(rest):
            return True
    return hasattr(builtins, first) or is_importable(name[1])


def is_importable(name: str) -> bool:
    try:
        pkgutil.resolve_name(name)
    except ImportError, AttributeError:
        return False
    return True


@cache
def definitions() -> dict[str, list[Path]]:
    """Map the name of each module, class and function to the folders that define it."""
    found = defaultdict(list)
    for file in FILES:
        for name in [file.stem, file.parent.name, *DEFINITION_PATTERN.findall(file.read_text())]:
            found[name].append(file.parent)
    return found


@cache
def words_of(folder: Path) -> set[str]:
    """Return the words in a folder's code and strings, excluding docstrings and comments."""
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
    """Return the subcommands that ``gossipbook --help`` lists."""
    done = CliRunner().invoke(gossipbook, ["--help"])
    return re.findall(r"^  ([a-z-]+)  ", done.stdout, re.MULTILINE)
