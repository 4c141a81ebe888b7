"""Generate the API lists in `docs/reference/`: signatures with their docstrings.

Each list follows a comment with Sphinx directives. It is for readers of the Markdown source::

    <!-- eval-rst
    .. autofunction:: wait_until_equal
    -->

    ### `wait_until_equal`

    ```py
    await wait_until_equal(peers: Iterable[Peer]) -> None
    ```

    Return when ...

    <!-- end -->

Each listed name and each method gets a heading, and so an anchor. A class's attributes are bullets.
A docstring is never shortened, because any of its sentences may be a caveat. On the site, Sphinx
renders the directives instead of the list. After changing docstrings or signatures, run::

    .venv/bin/python docs/write_reference.py        # with --check it writes nothing
"""

import importlib
import re
import sys
import tokenize
from collections.abc import Iterator
from io import StringIO
from itertools import pairwise
from pathlib import Path
from textwrap import dedent, fill, indent

import griffe

PAGES = Path(__file__).parent / "reference"
BLOCK = re.compile(r"<!-- (eval-rst|toctree)\n(.*?)-->\n.*?<!-- end -->", re.DOTALL)
DIRECTIVE = re.compile(r"^\.\. ([\w:]+):: (\S+)\n((?:(?:   .*)?\n)*)", re.MULTILINE)
MEMBER_DIRECTIVES = {"automethod", "autoproperty", "autoattribute"}
HEADING = re.compile(r"^(#+) ", re.MULTILINE)
FENCED = re.compile(r"^```.*?^```$", re.DOTALL | re.MULTILINE)

WIDTH = 88
"""A longer signature gets one line for each parameter."""

PRIVATE_CONSTRUCTORS = {
    "gossipbook.Book",
    "gossipbook.FillPage",
    "gossipbook.ForkProof",
    "gossipbook.Keypair",
    "gossipbook.LedgerPage",
    "gossipbook.MemoryTransport",
    "gossipbook.Peer",
    "gossipbook.PeerStatistics",
    "gossipbook.Receipt",
    "gossipbook.Subscription",
    "gossipbook.experiments.Results",
    "gossipbook.sim.SimulatedPeer",
    "gossipbook.testing.LiveCluster",
    "gossipbook.gossip.outbox.GossipStatistics",
    "gossipbook.transport.memory.NetworkCounters",
}
"""Classes that users receive but never construct."""


def main() -> int:
    package = griffe.load("gossipbook", search_paths=[PAGES.parents[1]])
    texts = {page: page.read_text() for page in sorted(PAGES.glob("*.md"))}
    new = {page: BLOCK.sub(ListGenerator(package).regenerate, text) for page, text in texts.items()}
    changed = [page for page in texts if texts[page] != new[page]]
    if "--check" in sys.argv and changed:
        names = ", ".join(page.name for page in changed)
        print(f"{names}: docstrings have changed. Run {sys.executable} docs/write_reference.py")
        return 1
    for page in changed:
        page.write_text(new[page])
    return 0


def to_sphinx_source(text: str) -> str:
    """Return the page with each generated list replaced by its Sphinx directives."""
    return BLOCK.sub(r"```{\1}\n\2```", text)


class ListGenerator:
    """The generator of the API lists on one reference page. While it reads the page, it tracks
    which module is being documented.
    """

    def __init__(self, package: griffe.Module) -> None:
        self._package = package
        self._module = "gossipbook"

    def regenerate(self, block: re.Match[str]) -> str:
        directives = [found.groups() for found in DIRECTIVE.finditer(block[2])]
        prose_before = FENCED.sub("", BLOCK.sub("", block.string[: block.start()]))
        level = len(HEADING.findall(prose_before)[-1]) + 1
        items = [item for directive in directives for item in self._items(*directive, level)]
        text_after = block.string[block.end() :].lstrip()
        if items and text_after and not text_after.startswith(("#", "<!--")):
            items.append("---")  # or the page's next paragraph would seem to be about the last item
        return "\n\n".join([f"<!-- {block[1]}\n{block[2]}-->", *items, "<!-- end -->"])

    def _items(self, directive: str, name: str, rest: str, level: int) -> Iterator[str]:
        if directive in ("currentmodule", "py:module"):
            self._module = name
        elif directive == "py:type":
            meaning, _, text = rest.strip().partition("\n")
            code = f"{name} = {meaning.removeprefix(':canonical: ')}"
            yield section(f"{self._module}.{name}", code, dedent(text), level)
        else:
            path = name if name.startswith("gossipbook") else f"{self._module}.{name}"
            obj = self._package[path.removeprefix("gossipbook.")]
            obj = obj.final_target if obj.is_alias else obj
            if directive == "automodule":
                for member in filter(text_of, public(obj.members)):
                    yield from items_of(member, f"{path}.{member.name}", level)
            elif directive in MEMBER_DIRECTIVES:  # listed apart from its class, so it names it
                yield section(path, code_of(obj), text_of(obj), level)
            else:  # `market_data.columns` is a function in a module of that name
                obj = obj[obj.name] if obj.is_module else obj
                yield from items_of(obj, path, level, options=rest)


def items_of(obj: griffe.Object, path: str, level: int, *, options: str = "") -> Iterator[str]:
    """Yield the Markdown for an object and its members. ``level`` is that of its heading, and
    ``options`` are the options of its Sphinx directive.
    """
    if not obj.is_class:
        yield section(path, code_of(obj), text_of(obj), level)
        return
    if ":no-members:" in options:  # the page lists them by topic
        yield section(path, obj.name, text_of(obj), level)
        return
    inherited = ":inherited-members:" in options
    excluded = (
        options.partition(":exclude-members:")[2].partition("\n")[0].replace(",", " ").split()
    )
    members = [member for member in public(obj.members) if member.name not in excluded]
    is_record = "dataclass" in obj.labels or "NamedTuple" in map(str, obj.bases)
    fields = [member for member in members if is_record and is_field(member)]
    if any(text_of(field) for field in fields) or path in PRIVATE_CONSTRUCTORS:
        code = obj.name
    else:
        in_brackets = f"({', '.join(map(code_of, fields))})" if fields else ""
        code, fields = code_of(obj) or obj.name + in_brackets, []
    yield section(path, code, text_of(obj), level)
    members += public(obj.inherited_members) if inherited else []
    for member in members:
        is_listed = is_record and is_field(member)
        if member.is_attribute and not is_listed and not is_described(obj, member.name):
            raise SystemExit(f"the reference would omit {path}.{member.name}; give it a docstring")
    shown = [member for member in members if text_of(member) or member in fields]
    if attributes := [member for member in shown if member.is_attribute]:
        yield "Attributes:"
        yield "\n".join(bullet(code_of(member), text_of(member)) for member in attributes).rstrip()
    for member in shown:
        if not member.is_attribute:
            yield section(f"{path}.{member.name}", code_of(member), text_of(member), level + 1)


def public(members: dict[str, griffe.Object | griffe.Alias]) -> list[griffe.Object]:
    found = [member for name, member in members.items() if not name.startswith("_")]
    return [
        member.final_target if member.is_alias else member for member in found if member.is_public
    ]


def is_described(cls: griffe.Class, name: str) -> bool:
    """Return whether a class or a base has a docstring for an attribute, or names it in its own."""
    return any(
        f"`{name}`" in text_of(owner) or (name in owner.members and text_of(owner.members[name]))
        for owner in (cls, *cls.mro())
    )


def is_field(obj: griffe.Object) -> bool:
    return obj.is_attribute and "property" not in obj.labels and obj.annotation is not None


def code_of(obj: griffe.Object) -> str:
    """Return the code to show for an object: the signature of a function or class, or the name,
    type and default of an attribute.
    """
    if obj.is_attribute:
        code = obj.name + (f": {obj.annotation}" if obj.annotation else "")
        is_in_class_body = "class-attribute" in obj.labels or (
            "dataclass" in obj.parent.labels and "property" not in obj.labels
        )
        is_default = obj.value is not None and is_in_class_body
        if is_default and not str(obj.value).startswith("field("):
            code += f" = {obj.value}"
    else:
        code = signature_of(obj).replace("draw: st.DrawFn, ", "")  # Hypothesis passes it
        decorators = {str(decorator.value).rpartition(".")[2] for decorator in obj.decorators}
        if decorators & {"asynccontextmanager", "single_use_context"}:
            code = "async with " + re.sub(r"AsyncIterator\[(.*)\]$", r"\1", code)
        elif context := re.fullmatch(r"(.*)AbstractAsyncContextManager\[(.*)\]", code):
            code = f"async with {context[1]}{context[2]}"
        elif "async" in obj.labels:
            code = "await " + code
    constants = importlib.import_module(obj.module.path)
    return re.sub(r"(?<== )[A-Z_]{3,}\b", lambda name: repr(getattr(constants, name[0])), code)


def signature_of(obj: griffe.Object) -> str:
    """Return the signature of a function or class, even if the class inherits its constructor or
    defines ``__new__``.

    griffe 2.4 omits the parameters in both cases.
    """
    if obj.is_class and "__new__" in obj.members:
        constructor = obj.members["__new__"]
        return constructor.signature(return_type=False, name=obj.name)
    if obj.is_class and "__init__" in obj.inherited_members:
        constructor = obj.inherited_members["__init__"].final_target
        return constructor.signature(return_type=False, name=obj.name)
    return re.sub(r", _\w+: [^,)]+", "", obj.signature())  # a dataclass's private fields


def text_of(obj: griffe.Object) -> str:
    return obj.docstring.value if obj.docstring else ""


def section(path: str, code: str, text: str, level: int) -> str:
    """Return a heading, the code unless it only repeats the name, and the whole text."""
    name = path.removeprefix("gossipbook.")
    block = "" if code.isidentifier() else f"```py\n{wrapped(code)}\n```"
    return "\n\n".join(filter(None, [f"{'#' * level} `{name}`", block, to_markdown(text)]))


def bullet(code: str, text: str) -> str:
    """Return a bullet with the code and the whole text. The first paragraph is on its line."""
    summary, _, details = to_markdown(text).partition("\n\n")
    line = f"- `{code}` {' '.join(summary.split())}".rstrip()
    return f"{line}\n\n{indent(details, '  ')}\n" if details else line


def to_markdown(docstring: str) -> str:
    return re.sub(r"::$", ":", docstring.strip().replace("``", "`"), flags=re.MULTILINE)


def wrapped(code: str) -> str:
    """Break a long signature after each parameter, and any other long code at spaces."""
    if len(code) <= WIDTH:
        return code
    if not re.match(r"[\w ]+\((?!\))", code):
        return filled(code, margin="")
    cuts = list(delimiters_of_parameters(code))
    lines = [
        filled(f"{code[start + 1 : end].strip()},", margin="    ") for start, end in pairwise(cuts)
    ]
    return "\n".join([code[: cuts[0] + 1], *lines, code[cuts[-1] :]])


def filled(code: str, *, margin: str) -> str:
    deeper = margin + "    "
    return fill(
        code, WIDTH, initial_indent=margin, subsequent_indent=deeper, break_on_hyphens=False
    )


def delimiters_of_parameters(signature: str) -> Iterator[int]:
    """Yield the positions of the parameters' parentheses, and of the commas between them."""
    depth = 0
    for token in tokenize.generate_tokens(StringIO(signature).readline):
        if token.string in ("(", "[", "{"):
            depth += 1
        if depth == 1 and token.string in ("(", ",", ")"):
            yield token.start[1]
        if token.string in (")", "]", "}"):
            depth -= 1
            if depth == 0:
                return


if __name__ == "__main__":
    sys.exit(main())
