"""Framing: each frame in a byte stream has a four-byte length prefix.

The reader accepts the stream in arbitrary pieces and returns complete frames. It buffers at most
one incomplete frame of the maximum size, and rejects a longer one as soon as its prefix arrives.
"""

from collections.abc import Iterable
from struct import Struct

from gossipbook.errors import ProtocolViolation

_LENGTH = Struct(">I")
HEAD_BYTES = _LENGTH.size


def framed(frames: Iterable[bytes]) -> bytes:
    """Return the frames concatenated, each with its length prefix."""
    pack = _LENGTH.pack
    return b"".join([part for frame in frames for part in (pack(len(frame)), frame)])


class FrameReader:
    """An incremental frame parser for one stream. ``limit_bytes`` may be raised between frames."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._buffer = bytearray()

    @property
    def has_buffered_bytes(self) -> bool:
        """Whether any bytes are buffered: a partial frame, or frames not yet returned."""
        return bool(self._buffer)

    def feed(self, data: bytes | bytearray) -> None:
        """Add the next bytes of the stream."""
        self._buffer += data

    def next_frame(self) -> bytes | None:
        """Return the next complete frame, or None. Raises ProtocolViolation if it is too long."""
        end = self._end_of_frame(0)
        if end is None:
            return None
        frame = bytes(self._buffer[HEAD_BYTES:end])
        del self._buffer[:end]
        return frame

    def all_frames(self) -> list[bytes]:
        """Return all complete frames, in order. Raises ProtocolViolation if one is too long."""
        frames: list[bytes] = []
        start = 0
        while (end := self._end_of_frame(start)) is not None:
            frames.append(bytes(self._buffer[start + HEAD_BYTES : end]))
            start = end
        del self._buffer[:start]
        return frames

    def _end_of_frame(self, start: int) -> int | None:
        if len(self._buffer) - start < HEAD_BYTES:
            return None
        (size,) = _LENGTH.unpack_from(self._buffer, start)
        if size > self.limit_bytes:
            raise ProtocolViolation(
                f"a frame of {size:,} bytes where {self.limit_bytes:,} are allowed"
            )
        end: int = start + HEAD_BYTES + size
        return end if end <= len(self._buffer) else None
