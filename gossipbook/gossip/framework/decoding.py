"""Strict decoding of the fields of messages from other peers.

Each reader returns a value of the expected type, or raises ProtocolViolation, which closes the
link.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Any

from gossipbook.errors import ProtocolViolation, RemoteError
from gossipbook.identity import PeerId
from gossipbook.log.frontier import HEAD_BYTES, LEAF_BYTES, Head, unpack_heads
from gossipbook.log.ids import FurtherLogId, LogId, is_log_id
from gossipbook.replica.divergence.cuts import Cut

MAX_HEADS = 1_024
MAX_CUTS = 64

_CUT = Struct(">Q32s32s")
"""The fields of a ``Cut``: its number and two hashes."""


def require(condition: bool, reason: str) -> None:
    """Raise ProtocolViolation with this reason unless the condition holds."""
    if not condition:
        raise ProtocolViolation(reason)


def read_bytes(value: Any, size: int | None = None) -> bytes:
    if type(value) is not bytes or (size is not None and len(value) != size):
        raise ProtocolViolation(f"expected {size or 'some'} bytes, got {value!r:.40}")
    return value


def read_peer_id(value: Any) -> PeerId:
    return PeerId(read_bytes(value, 32))


def read_log_id(value: Any) -> LogId:
    require(is_log_id(read_bytes(value)), "expected the id of a log")
    return FurtherLogId(value)


def read_int(value: Any) -> int:
    if type(value) is not int:
        raise ProtocolViolation(f"expected an integer, got {value!r:.40}")
    return value


def read_heads(packed: Any) -> tuple[Head, ...]:
    data = read_bytes(packed)
    if len(data) > MAX_HEADS * HEAD_BYTES:
        raise ProtocolViolation(f"a message has more than {MAX_HEADS} heads")
    return tuple(unpack_heads(data))


def read_bound(value: Any) -> bytes:
    """Read the start or the end of a section of the frontier."""
    bound = read_bytes(value)
    require(len(bound) <= LEAF_BYTES, "a bound of a page of heads is too long")
    return bound


def pack_cuts(cuts: Iterable[Cut]) -> bytes:
    return b"".join([_CUT.pack(*cut) for cut in cuts])


def read_cuts(packed: Any) -> tuple[Cut, ...]:
    cuts = tuple(Cut(*fields) for fields in _CUT.iter_unpack(read_bytes(packed)))
    require(
        len(cuts) <= MAX_CUTS, f"a message has {len(cuts)} cuts; at most {MAX_CUTS} are allowed"
    )
    return cuts


def in_message(kind: type, problem: RemoteError | str) -> str:
    """Return the reason for a ban: the problem, and the kind of message that has it."""
    return f"{problem} (in its {kind.__name__} message)"
