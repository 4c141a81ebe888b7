"""The encoding of a witness's statements about names and key successions (``names/``).

Statements travel in an approval that release 0.4 relays, seals and ignores::

    [6, [kind, key, version, value], ...]

An approval without statements asks the witnesses to repeat theirs.
"""

from collections.abc import Iterable
from contextlib import suppress
from enum import IntEnum
from typing import Final, NamedTuple

from gossipbook.book.payload import MAX_PAYLOAD_BYTES
from gossipbook.encoding import MAX_INTEGER, Encodable, Item, decode, encode
from gossipbook.errors import EncodingError
from gossipbook.genesis.member_names import is_member_name
from gossipbook.identity import PEER_ID_SIZE_BYTES, PeerId

_APPROVAL_KIND: Final = 6

REPEAT_REQUEST: Final = encode([_APPROVAL_KIND])

STATEMENTS_PER_ENTRY: Final = 370
"""The number of statements that fit into an entry: each takes at most 175 bytes."""

SEALED_VERSION: Final = MAX_INTEGER
"""The version of a succession that a sealed ``Replace`` has made. Nothing supersedes it."""


class Kind(IntEnum):
    """What a statement is about, and whether it holds already or awaits other witnesses."""

    NAME = 0
    SUCCESSOR = 1
    PROPOSED_NAME = 2
    PROPOSED_SUCCESSOR = 3

    @property
    def held(self) -> "Kind":
        """The kind with which the statement is repeated once it holds."""
        return _KINDS[self % 2]

    @property
    def proposed(self) -> "Kind":
        return _KINDS[self % 2 + 2]


_KINDS: Final = tuple(Kind)


class Claim(NamedTuple):
    """A key's name, or its successor (empty if it has none). The greater claim prevails."""

    version: int
    value: bytes


class Statement(NamedTuple):
    kind: Kind
    key: PeerId
    claim: Claim


def encode_statements(statements: Iterable[Statement]) -> bytes:
    """Encode statements. An entry has room for ``STATEMENTS_PER_ENTRY`` of them."""
    rows: list[Encodable] = [[int(kind), key, *claim] for kind, key, claim in statements]
    return encode([_APPROVAL_KIND, *rows])


def decode_statements(data: bytes, *, max_size: int = MAX_PAYLOAD_BYTES) -> list[Statement]:
    """Return the statements in an approval; none if it is an approval of something else. Rows that
    are invalid or of an unknown kind are skipped.
    """
    with suppress(EncodingError):
        match decode(data, max_size=max_size):
            case [kind, *rows] if kind == _APPROVAL_KIND:
                return [statement for row in rows if (statement := _read_row(row)) is not None]
    return []


def _read_row(row: Item) -> Statement | None:
    match row:
        case [int(number), bytes(key), int(version), bytes(value)] if number < len(_KINDS):
            kind = _KINDS[number]
            if kind.held is Kind.NAME:
                is_valid = is_member_name(value.decode(errors="replace"))
            else:
                is_valid = len(value) in (0, PEER_ID_SIZE_BYTES) and value != key
            if is_valid and len(key) == PEER_ID_SIZE_BYTES:
                return Statement(kind, PeerId(key), Claim(version, value))
    return None
