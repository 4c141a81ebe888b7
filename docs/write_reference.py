"""Write the lists of names in `docs/reference/`: signatures, and first sentences of docstrings.

On a page, a comment has directives for Sphinx. Behind it is the list that readers see who do not
build the site::

    <!-- eval-rst
    .. autofunction:: wait_until_equal
    -->

    - `await wait_until_equal(peers: Iterable[Peer]) -> None` Return when ...

    <!-- end -->

On the site, whole docstrings take the place of the list. After docstrings or signatures change::

    .venv/bin/python docs/write_reference.py        # with --check it writes nothing
"""

import importlib
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import griffe

PAGES = Path(__file__).parent / "reference"
BLOCK = re.compile(r"<!-- (eval-rst|toctree)\n(.*?)-->\n.*?<!-- end -->", re.DOTALL)
DIRECTIVE = re.compile(r"^\.\. ([\w:]+):: (\S+)\n((?:(?:   .*)?\n)*)", re.MULTILINE)
FIRST_SENTENCE = re.compile(r".+?(?:\.(?=\s)|(?=::?\n\n)|$)", re.DOTALL)

MADE_BY_THE_LIBRARY = {
    "gossipbook.Book",
    "gossipbook.ForkProof",
    "gossipbook.Keypair",
    "gossipbook.LedgerPage",
    "gossipbook.MemoryTransport",
    "gossipbook.Peer",
    "gossipbook.PeerStatistics",
    "gossipbook.Receipt",
    "gossipbook.Subscription",
    "gossipbook.sim.SimulatedPeer",
    "gossipbook.testing.LiveCluster",
    "gossipbook.gossip.outbox.GossipStatistics",
    "gossipbook.transport.memory.NetworkCounters",
}
"""Classes that users are given and never construct."""


def main() -> int:
    package = griffe.load("gossipbook", search_paths=[PAGES.parents[1]])
    texts = {page: page.read_text() for page in sorted(PAGES.glob("*.md"))}
    new = {page: BLOCK.sub(Lists(package).renew, text) for page, text in texts.items()}
    changed = [page for page in texts if texts[page] != new[page]]
    if "--check" in sys.argv and changed:
        names = ", ".join(page.name for page in changed)
        print(f"{names}: docstrings have changed. Run {sys.executable} docs/write_reference.py")
        return 1
    for page in changed:
        page.write_text(new[page])
    return 0


def for_the_site(text: str) -> str:
    """The page as Sphinx is to read it."""
    return BLOCK.sub(r"```{\1}\n\2```", text)


class Lists:
    """The lists of one page, from top to bottom."""

    def __init__(self, package: griffe.Module) -> None:
        self._package = package
        self._module = "gossipbook"

    def renew(self, block: re.Match[str]) -> str:
        directives = [found.groups() for found in DIRECTIVE.finditer(block[2])]
        items = "\n".join(item for directive in directives for item in self._items(*directive))
        return f"<!-- {block[1]}\n{block[2]}-->\n\n{items}\n\n<!-- end -->"

    def _items(self, directive: str, name: str, rest: str) -> Iterator[str]:
        if directive in ("currentmodule", "py:module"):
            self._module = name
        elif directive == "py:type":
            meaning, _, text = rest.strip().partition("\n")
            yield item(f"{name} = {meaning.removeprefix(':canonical: ')}", text)
        else:
            path = name if name.startswith("gossipbook") else f"{self._module}.{name}"
            thing = self._package[path.removeprefix("gossipbook.")]
            thing = thing.final_target if thing.is_alias else thing
            if directive == "automodule":
                for part in filter(text_of, public(thing.members)):
                    yield from items_of(part, path)
            else:  # `market_data.columns` is a function in a module of that name
                thing = thing[thing.name] if thing.is_module else thing
                yield from items_of(thing, path, options=rest)


def items_of(thing: griffe.Object, path: str, *, options: str = "") -> Iterator[str]:
    """The thing, and below it what a class has. ``options`` are those of its directive."""
    if not thing.is_class:
        yield item(code_of(thing), text_of(thing))
        return
    inherited = ":inherited-members:" in options
    excluded = (
        options.partition(":exclude-members:")[2].partition("\n")[0].replace(",", " ").split()
    )
    parts = [part for part in public(thing.members) if part.name not in excluded]
    is_record = "dataclass" in thing.labels or "NamedTuple" in map(str, thing.bases)
    fields = [part for part in parts if is_record and is_field(part)]
    if any(text_of(field) for field in fields) or path in MADE_BY_THE_LIBRARY:
        code = thing.name
    else:
        in_brackets = f"({', '.join(map(code_of, fields))})" if fields else ""
        code, fields = code_of(thing) or thing.name + in_brackets, []
    yield item(code, text_of(thing))
    for part in parts + (public(thing.inherited_members) if inherited else []):
        if text_of(part) or part in fields:
            yield "  " + item(code_of(part), text_of(part))


def public(members: dict[str, griffe.Object | griffe.Alias]) -> list[griffe.Object]:
    found = [part for name, part in members.items() if not name.startswith("_")]
    return [part.final_target if part.is_alias else part for part in found if part.is_public]


def is_field(thing: griffe.Object) -> bool:
    return thing.is_attribute and "property" not in thing.labels and thing.annotation is not None


def code_of(thing: griffe.Object) -> str:
    """The signature of a function or class, or an attribute with its type and default."""
    if thing.is_attribute:
        code = thing.name + (f": {thing.annotation}" if thing.annotation else "")
        is_in_class_body = "class-attribute" in thing.labels or (
            "dataclass" in thing.parent.labels and "property" not in thing.labels
        )
        is_default = thing.value is not None and is_in_class_body
        if is_default and not str(thing.value).startswith("field("):
            code += f" = {thing.value}"
    else:
        code = signature_of(thing).replace("draw: st.DrawFn, ", "")  # Hypothesis passes it
        if any("contextmanager" in str(decorator.value) for decorator in thing.decorators):
            code = "async with " + re.sub(r"AsyncIterator\[(.*)\]$", r"\1", code)
        elif "async" in thing.labels:
            code = "await " + code
    constants = importlib.import_module(thing.module.path)
    return re.sub(r"(?<== )[A-Z_]{3,}\b", lambda name: repr(getattr(constants, name[0])), code)


def signature_of(thing: griffe.Object) -> str:
    """The signature, also of a class that inherits its constructor or defines ``__new__``: griffe
    2.4 omits both."""
    if thing.is_class and "__new__" in thing.members:
        constructor = thing.members["__new__"]
        return constructor.signature(return_type=False, name=thing.name)
    if thing.is_class and "__init__" in thing.inherited_members:
        constructor = thing.inherited_members["__init__"].final_target
        return constructor.signature(return_type=False, name=thing.name)
    return thing.signature()


def text_of(thing: griffe.Object) -> str:
    return thing.docstring.value if thing.docstring else ""


def item(code: str, text: str) -> str:
    """A bullet with the first sentence of the text."""
    sentence = FIRST_SENTENCE.match(text.strip())
    words = " ".join(sentence[0].split()).replace("``", "`") if sentence else ""
    return f"- `{code}` {words}".rstrip()


if __name__ == "__main__":
    sys.exit(main())
