"""Sphinx configuration: builds the site from the Markdown pages and the docstrings.

Docstrings are written to be read in the source, so this file adapts them for Sphinx: a name in
single backticks is code, and links to the reference if it is listed there; an indented diagram is a
literal block; fields that a signature shows are not listed again. Warnings are errors (``-W``), so
an orphaned page or a broken link fails the build::

    make docs        # python -m sphinx -W --keep-going -b html docs docs/_build/html
"""

from __future__ import annotations

import importlib.metadata
import re
import sys
from inspect import isasyncgenfunction, unwrap
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pygments.lexers.special import TextLexer

import gossipbook

sys.path.append(str(Path(__file__).parent))
from write_reference import PRIVATE_CONSTRUCTORS, to_sphinx_source

if TYPE_CHECKING:
    from docutils.nodes import Element, TextElement
    from sphinx.addnodes import pending_xref
    from sphinx.application import Sphinx
    from sphinx.environment import BuildEnvironment

project = "gossipbook"
author = "The gossipbook maintainers"
project_copyright = f"2026 {author}"
release = importlib.metadata.version("gossipbook")

extensions = ["myst_parser", "sphinx.ext.autodoc"]
exclude_patterns = ["_build"]
myst_heading_anchors = 3

default_role = "py:obj"
add_module_names = False
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 80
autodoc_default_options = {"members": True}
autodoc_inherit_docstrings = False
autodoc_member_order = "bysource"
autodoc_typehints_format = "short"

html_theme = "furo"
html_extra_path = ["story.html"]  # a standalone page, written by `gossipbook demo --page`
html_title = f"gossipbook {release}"
html_copy_source = False
html_show_sphinx = False


def setup(app: Sphinx) -> None:
    app.connect("source-read", show_whole_docstrings)
    app.connect("source-read", offer_measurements_as_download)
    app.connect("autodoc-process-signature", adjust_signature)
    app.connect("autodoc-skip-member", skip_fields_of_named_tuples)
    app.connect("autodoc-process-docstring", mark_literal_blocks)
    app.connect("missing-reference", resolve_public_name)
    app.add_lexer("hex", TextLexer)  # the byte dumps of reference/wire.md


def show_whole_docstrings(app: Sphinx, page: str, source: list[str]) -> None:
    source[0] = to_sphinx_source(source[0])


def offer_measurements_as_download(app: Sphinx, page: str, source: list[str]) -> None:
    """Turn links to bench/measurements.md into downloads, since that page is not in the site."""
    source[0] = re.sub(r"\]\(([./]+bench/measurements\.md)[^)]*\)", r"](path:\1)", source[0])


def adjust_signature(
    app: Sphinx,
    what: str,
    name: str,
    obj: Any,
    options: object,
    arguments: str | None,
    returned: str | None,
) -> tuple[str | None, str | None] | None:
    """Adjust the signatures in the reference: hide private constructors, and show the return type
    of async context managers as ``AsyncContextManager`` instead of ``AsyncIterator``.
    """
    if what == "class" and (name in PRIVATE_CONSTRUCTORS or getattr(obj, "_is_protocol", False)):
        return "", None
    is_context_manager = isasyncgenfunction(unwrap(obj)) and not isasyncgenfunction(obj)
    if is_context_manager and returned is not None:
        return arguments, returned.replace("AsyncIterator", "AsyncContextManager")
    return None


def skip_fields_of_named_tuples(
    app: Sphinx, what: str, name: str, obj: object, skip: bool, options: object
) -> bool | None:
    """Omit the fields of named tuples from the reference. The class signature already shows the
    fields, and their only documentation would be "Alias for field number 0".
    """
    return True if type(obj).__name__ == "_tuplegetter" else None


def mark_literal_blocks(
    app: Sphinx, what: str, name: str, obj: object, options: object, lines: list[str]
) -> None:
    """Mark each indented block that follows a paragraph as a literal block, as if the paragraph
    ended in ``::``.
    """
    marked: list[str] = []
    paragraph = ""
    for line in lines:
        begins_block = line.startswith("    ") and marked and not marked[-1]
        if begins_block and paragraph and not paragraph.endswith("::"):
            marked += ["::", ""]
        if line:
            paragraph = "" if line.startswith(" ") else line
        marked.append(line)
    lines[:] = marked


def resolve_public_name(
    app: Sphinx, env: BuildEnvironment, node: pending_xref, contents: TextElement
) -> Element | None:
    """Link a type alias in an annotation to the alias's public name. Annotations name the module
    that defines the alias, whereas the reference lists only the public name.
    """
    name = node["reftarget"].rpartition(".")[2]
    if node["refdomain"] != "py" or name not in gossipbook.__all__:
        return None
    page, public_name = node["refdoc"], f"gossipbook.{name}"
    python = env.domains["py"]
    return python.resolve_xref(env, page, app.builder, "obj", public_name, node, contents)
