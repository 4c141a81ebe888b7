"""Members' display names: which are allowed, how they are stored, and when two are the same.

A name has 1 to 32 characters in Unicode's normal form C (NFC): letters of any script with their
combining marks, and digits, with dots, dashes and underscores between them.

Each Python version has its own Unicode table. A new name must consist of characters that this one
knows (``normalized_name``). A stored or received name may come from a later version, so there an
unassigned code point counts as a letter (``is_member_name``).
"""

import re
from collections.abc import Mapping
from typing import Final
from unicodedata import category, is_normalized, normalize

from gossipbook.errors import InvalidGenesis
from gossipbook.genesis.amounts import shorten
from gossipbook.util.plain import plain

MAX_MEMBER_NAME_LENGTH: Final = 32
"""The most code points in a name. Each takes up to 4 bytes in UTF-8."""

# No spelling of a name is longer, and normalizing a long run of marks takes quadratic time.
_MAX_TYPED_LENGTH: Final = 1_024


# A name's shape has one symbol per character: Letter, Mark, Digit, Separator, or ? if unassigned.
_SYMBOLS: Final = {
    **dict.fromkeys(("Lu", "Ll", "Lt", "Lm", "Lo", "Nl"), "L"),
    **dict.fromkeys(("Mn", "Mc"), "M"),
    "Nd": "D",
    "Cn": "?",
}
_SHAPE: Final = re.compile(r"(?!S)(?:[L?]M*|D|S)+(?<!S)")

# Unicode's default ignorable code points that are letters, marks or unassigned. They are invisible.
_INVISIBLE: Final = (
    r"[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2065\u3164\ufe00-\ufe0f\uffa0\ufff0-\ufff8"
    r"\U000e0000-\U000e0fff]"
)


def normalized_name(text: str) -> str:
    """Return a new name in the form in which it is stored (NFC).

    Raises InvalidGenesis if a member may not have this name.
    """
    name = composed(text)
    require_member_name(name)
    if unknown := [character for character in name if category(character) == "Cn"]:
        raise InvalidGenesis(
            f"member name {shorten(name)} is not allowed: this version of Python does not know "
            f"the character U+{ord(unknown[0]):04X}; leave it out, or use a later version"
        )
    return name


def name_key(name: str) -> str:
    """Return the form in which names are compared. It ignores case, and variants such as ligatures
    and full-width letters (Unicode's compatibility caseless match), but not accents.
    """
    if len(name) > _MAX_TYPED_LENGTH:
        return name
    return normalize("NFKC", normalize("NFKD", normalize("NFD", name).casefold()).casefold())


def composed(text: str) -> str:
    """Return a typed name in NFC, without checking it. Any other value is returned unchanged."""
    text = plain(text)
    may_be_name = type(text) is str and len(text) <= _MAX_TYPED_LENGTH
    return normalize("NFC", text) if may_be_name else text


def with_composed_names[Value](by_name: Mapping[str, Value]) -> dict[str, Value]:
    """Return a table with its names in NFC. Raises InvalidGenesis if two become the same."""
    table: dict[str, Value] = {}
    for text, value in by_name.items():
        if (name := composed(text)) in table:
            raise InvalidGenesis(
                f"member name {shorten(name)} is given twice, in different Unicode spellings; "
                "remove one, or choose another name"
            )
        table[name] = value
    return table


def is_member_name(name: object) -> bool:
    """Return whether a stored or received name is valid."""
    return (
        type(name) is str
        and len(name) <= MAX_MEMBER_NAME_LENGTH
        and _SHAPE.fullmatch("".join(map(_symbol, name))) is not None
        and re.search(_INVISIBLE, name) is None
        and is_normalized("NFC", name)
    )


def require_member_name(name: object) -> None:
    """Raise InvalidGenesis unless a stored or received name is valid."""
    if not is_member_name(name):
        raise InvalidGenesis(
            f"member name {shorten(name)} is not allowed; use 1 to {MAX_MEMBER_NAME_LENGTH} "
            "letters and digits, with dots, dashes and underscores between them"
        )


def _symbol(character: str) -> str:
    return "S" if character in "._-" else _SYMBOLS.get(category(character), "x")
