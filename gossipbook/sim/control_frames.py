"""The control messages of gossipers: frames that only the simulator knows, at their true size.

A frame is the byte 0xff, with which no message of the protocol begins, and the CBOR array of a
number for its kind and its value. Whatever a receiver learns from a message is in those bytes.
"""

from collections.abc import Container
from typing import Any

import cbor2

from gossipbook.errors import UsageError
from gossipbook.sim.gossiper import EntryRef
from gossipbook.util.plain import plain

MAX_KINDS = 24
"""The numbers that CBOR encodes in one byte. More kinds could carry data that nobody pays for."""
KEY_BYTES = 32
FURTHER_LOG_BYTES = 38


class ControlFrame(bytes):
    """An encoded control message, together with what it decodes to."""

    kind: str
    value: object

    @property
    def label(self) -> str:
        """The message type, as in a peer's statistics."""
        return f"Control {self.kind}"


class ControlEncoder:
    """Encodes the control messages of one cluster, and numbers their kinds in order of use."""

    def __init__(self, *, max_frame_bytes: int, further_logs: Container[int] = ()) -> None:
        self._further_logs = further_logs
        self._max_frame_bytes = max_frame_bytes
        self._numbers: dict[str, int] = {}

    def encode(self, kind: str, value: object) -> ControlFrame:
        """Return the frame of a message. Raises UsageError for what no link could carry."""
        kind, value = plain(kind), _frozen(value)
        frame = ControlFrame(b"\xff" + cbor2.dumps([self._number(kind), self._as_on_wire(value)]))
        if len(frame) > self._max_frame_bytes:
            raise UsageError(
                f"the message {kind!r} has {len(frame):,} bytes, and a frame at most "
                f"{self._max_frame_bytes:,}; send it in parts"
            )
        frame.kind, frame.value = kind, value
        return frame

    def _as_on_wire(self, value: Any) -> Any:
        """Replace the author in each entry's name by something of the size of its log's id."""
        if isinstance(value, EntryRef):
            size_bytes = FURTHER_LOG_BYTES if value.author in self._further_logs else KEY_BYTES
            return [value.author.to_bytes(size_bytes, signed=True), value.seq]
        return list(map(self._as_on_wire, value)) if isinstance(value, tuple) else value

    def _number(self, kind: str) -> int:
        if not isinstance(kind, str):
            raise UsageError(f'{kind!r} is no kind of message; write send(to, "name", value)')
        if kind not in self._numbers and len(self._numbers) == MAX_KINDS:
            raise UsageError(
                f"{kind!r} would exceed {MAX_KINDS} kinds of message; put data into the value"
            )
        return self._numbers.setdefault(kind, len(self._numbers))


def _frozen(value: Any) -> Any:
    """Return an immutable copy of built-in types, so that sender and receiver share nothing."""
    if isinstance(value, EntryRef):
        author, seq = map(plain, value)
        if type(author) is not int or type(seq) is not int:
            raise UsageError(f"cannot send {value!r}; its author and seq must be integers")
        return EntryRef(author, seq)
    value = plain(value)
    if value is None or type(value) in (bool, int, str):
        return value
    if isinstance(value, float):
        return float(value)
    if isinstance(value, bytes | bytearray):
        return bytes(memoryview(value))
    if isinstance(value, list | tuple):
        return tuple(map(_frozen, value))
    raise UsageError(
        f"cannot send a {type(value).__name__}; give numbers, text, bytes, entries or a list of "
        "them, such as sorted(a_set) or list(a_dict.items())"
    )
