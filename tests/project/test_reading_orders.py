"""A package that lists its modules in its docstring lists all of them, and no others."""

import ast
import pkgutil
import re
from pathlib import Path

import pytest
from support.programs import ROOT

MODULE_LIST = re.compile(r"(?:reading\s+order|^Modules)::\n\n((?:    .*\n?)+)", re.MULTILINE)


def listed_in(package: Path) -> set[str]:
    docstring = ast.get_docstring(ast.parse((package / "__init__.py").read_text("utf-8"))) or ""
    return set(re.findall(r"(\w+)(?:\.py|/)(?!\w)", "".join(MODULE_LIST.findall(docstring))))


PACKAGES = [
    str(file.parent.relative_to(ROOT))
    for file in sorted((ROOT / "gossipbook").rglob("__init__.py"))
    if re.search(r"reading\s+order|Modules::", file.read_text("utf-8"))
]


@pytest.mark.parametrize("package", PACKAGES)
def test_reading_order_names_every_module(package: str) -> None:
    modules = {module.name for module in pkgutil.iter_modules([str(ROOT / package)])}
    assert listed_in(ROOT / package) - {"__main__"} == modules - {"__main__"}
