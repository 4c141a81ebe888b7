"""Labels: a command's market within its family, and an order's reference, in one byte string.

Most commands have neither, and their label is empty. So one field and one table carry both, and
cost a fixed market without references almost nothing::

    b"sword job-17"      ITEM/sword, with the reference "job-17"
    b"sword"             ITEM/sword
    b" job-17"           a fixed market, with that reference

A suffix has no space, and a reference no line break, which therefore separates packed labels.
"""

import re
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final, TypeAlias

from gossipbook.book.commands import MAX_REF_BYTES, CommandId, is_reference
from gossipbook.book.level import Key
from gossipbook.errors import EncodingError
from gossipbook.genesis import MAX_SYMBOL_LENGTH, Market
from gossipbook.genesis.family import SUFFIX_CHARACTER

Labels: TypeAlias = Mapping[Key, bytes]
"""The label of each command that has one."""

NO_LABELS: Final[Labels] = MappingProxyType({})

_has_form_of_label = re.compile(
    rb"%b{0,%d}(?: .{1,%d})?" % (SUFFIX_CHARACTER, MAX_SYMBOL_LENGTH, MAX_REF_BYTES)
).fullmatch


def label_for(suffix: bytes, ref: str | None) -> bytes:
    return suffix if ref is None else b"%b %b" % (suffix, ref.encode())


def suffix_in(label: bytes) -> bytes:
    return label.partition(b" ")[0]


def ref_in(label: bytes) -> str | None:
    return label.partition(b" ")[2].decode() or None


def id_of(market: Market, key: Key, label: bytes) -> CommandId:
    """Return the id of a command in a listed market. In a family, it has the full symbol."""
    return CommandId(market._symbol_with(suffix_in(label)) if label else market.symbol, *key)


def labels_of(keys: Iterable[Key], labels: Labels) -> dict[Key, bytes]:
    """Return the part of a table that has these keys."""
    return {key: labels[key] for key in keys if key in labels} if labels else {}


def checked_label(label: object) -> bytes:
    """Return a label that another peer has sent. Raises EncodingError."""
    if isinstance(label, bytes) and _has_form_of_label(label):
        _, _, ref = label.partition(b" ")
        if not ref or is_reference(ref.decode(errors="surrogateescape")):
            return label
    raise EncodingError("invalid label: expected a suffix, a space and a reference, or both")


def pack_labels(labels: Iterable[bytes]) -> bytes:
    return b"\n".join(labels)


def unpack_labels(packed: bytes) -> list[bytes]:
    """Decode one or more packed labels. Raises EncodingError."""
    return [*map(checked_label, packed.split(b"\n"))]
