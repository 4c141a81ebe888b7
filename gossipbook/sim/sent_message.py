"""A message of the simulated world, as ``Cluster.on_message`` reports it."""

from dataclasses import dataclass, field

from gossipbook.protocol.messages import KINDS

_ARRAY_HEAD_BYTES = {b"\x98": 2, b"\x99": 3, b"\x9a": 5, b"\x9b": 9}
"""The size of an array's head by its first byte. Arrays of under 24 items have only that byte."""


@dataclass(frozen=True, slots=True)
class SentMessage:
    """One message, reported at the moment in which it is sent. Times are simulated seconds. In a
    tunnel it is reported for each hop: to the relay, and from it."""

    sender: int
    """The peer's index."""
    receiver: int
    """The index of the peer that it is sent to."""
    sent_s: float
    """The time at which it is sent."""
    arrives_s: tuple[float, ...]
    """The times at which it arrives: none if it is lost, two if it is duplicated. If a partition
    begins on its way, or its receiver crashes, it does not arrive either."""
    data: bytes = field(repr=False)
    """The frame."""

    @property
    def lost(self) -> bool:
        """Whether it does not arrive: lost by its link, cut off, or sent to a peer that is down."""
        return not self.arrives_s

    @property
    def size_bytes(self) -> int:
        """The size of the frame."""
        return len(self.data)

    @property
    def kind(self) -> str:
        """The kind of message: "News", "GetEntries", "Ping" and so on, as in a peer's statistics;
        empty for bytes that only a cheat sends."""
        # A CBOR array that begins with a small integer, which takes one byte, or two from 24 on.
        start = _ARRAY_HEAD_BYTES.get(self.data[:1], 1)
        first, second = (self.data[start : start + 2] + b"\xff\xff")[:2]
        number = second if first == 0x18 else first
        return KINDS[number].__name__ if number < len(KINDS) else ""
