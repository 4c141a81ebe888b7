"""What release 0.6 makes of an approval's payload, with one decoder for each kind, as it had.

These are replicated rules, so this model never changes. It describes each meaning by plain values.
"""

from contextlib import suppress

from gossipbook.errors import EncodingError
from gossipbook.genesis import Market
from gossipbook.genesis.member_names import is_member_name
from gossipbook.identity import is_valid_peer_id
from gossipbook.util.encoding import decode

MAX_BYTES = 65_536


def _decoded(data: bytes, max_size: int) -> object:
    with suppress(EncodingError):
        return decode(data, max_size=max_size)
    return None


def level_of(data: bytes) -> int:
    match _decoded(data, MAX_BYTES):
        case [7 | 8 | 9, _]:
            return 2
        case [4, [*market], _] if len(market) == 12:  # a family, which release 0.6 ignores
            return 3
        case [4, [*market], _] if len(market) > 7:
            return 2
    return 1


def withdrawn_by(data: bytes) -> bytes | str | None:
    """Return the subject of a withdrawal. An empty one withdraws nothing."""
    with suppress(UnicodeDecodeError):
        match _decoded(data, 64):
            case [7, bytes(key)]:
                return key or None
            case [8, bytes(symbol)]:
                return symbol.decode() or None
    return None


def change_in(data: bytes) -> tuple | None:
    match _decoded(data, 128):
        case [0, bytes(key), 0 | 1 as witness] if is_valid_peer_id(key):
            return "Admit", key, bool(witness)
        case [1, bytes(key)] if is_valid_peer_id(key):
            return "Remove", key
        case [9, bytes(key)] if is_valid_peer_id(key):
            return "Demote", key
        case [2, bytes(old), bytes(new)] if (
            old != new and is_valid_peer_id(old) and is_valid_peer_id(new)
        ):
            return "Replace", old, new
    return None


def listing_in(data: bytes) -> tuple[Market, int | None, bool] | None:
    """Return the market, its base, and whether release 0.3 has signed it."""
    with suppress(EncodingError):
        match _decoded(data, MAX_BYTES):
            case [3, [_, _, _, _] as fields]:
                return Market.read_strictly(fields), None, True
            case [4, fields, int(base)]:
                return Market.read_strictly(fields), base - 1 if base else None, False
    return None


def statements_in(data: bytes) -> list[tuple]:
    match _decoded(data, MAX_BYTES):
        case [6, *rows]:
            return [(row[0], row[1], (row[2], row[3])) for row in rows if _is_statement(row)]
    return []


def _is_statement(row: object) -> bool:
    match row:
        case [0 | 2, bytes(key), int(), bytes(name)]:
            return len(key) == 32 and is_member_name(name.decode(errors="replace"))
        case [1 | 3, bytes(key), int(), bytes(successor)]:
            return len(key) == 32 and len(successor) in (0, 32) and successor != key
    return False


def meaning_of(data: bytes) -> tuple:
    """Return all that any of the decoders finds, and the level from which that counts."""
    found = withdrawn_by(data), change_in(data), listing_in(data), statements_in(data)
    return *found, level_of(data) if any(found) else 1
