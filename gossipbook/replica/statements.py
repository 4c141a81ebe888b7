"""A witness's statements about names and key successions (``finality/replica/roster.py``).

Each is a row ``[kind, key, version, value]`` of an approval.
"""

from enum import IntEnum
from typing import Final, NamedTuple

from gossipbook.genesis.member_names import is_member_name
from gossipbook.identity import PEER_ID_SIZE_BYTES, PeerId
from gossipbook.util.encoding import MAX_INTEGER, Item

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
    def held(self) -> Kind:
        """The kind with which the statement is repeated once it holds."""
        return _HELD[self]

    @property
    def proposed(self) -> Kind:
        """The kind with which the statement is proposed."""
        return _PROPOSED[self.held]


_KINDS: Final = tuple(Kind)
_HELD: Final = {
    Kind.NAME: Kind.NAME,
    Kind.PROPOSED_NAME: Kind.NAME,
    Kind.SUCCESSOR: Kind.SUCCESSOR,
    Kind.PROPOSED_SUCCESSOR: Kind.SUCCESSOR,
}
_PROPOSED: Final = {Kind.NAME: Kind.PROPOSED_NAME, Kind.SUCCESSOR: Kind.PROPOSED_SUCCESSOR}


class Claim(NamedTuple):
    """A key's name, or its successor (empty if it has none). The greater claim prevails."""

    version: int
    value: bytes


class Statement(NamedTuple):
    kind: Kind
    key: PeerId
    claim: Claim


def read_statement(row: Item) -> Statement | None:
    """Return the statement in a row; None if it is invalid or of an unknown kind."""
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
