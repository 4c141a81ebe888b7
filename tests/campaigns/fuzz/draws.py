"""A ``SeededRandom`` whose choices are read from a fuzzer's input.

This lets a fuzzer steer any code that takes a ``SeededRandom``. Each choice consumes the next byte
or two, so mutating a byte changes one choice. Once the input is exhausted, every choice is the
first option.
"""

from hashlib import shake_128

from gossipbook.randomness import SeededRandom

EXPANDED_ABOVE_BITS = 32
"""Wider values (hashes, keys) are expanded from two bytes, since a fuzzer cannot guess them."""


class Draws(SeededRandom):
    """A stream of choices determined by a byte string."""

    __slots__ = ("_at", "_data")

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0
        self.bits = self._bits

    def __bool__(self) -> bool:
        """Return whether any input remains."""
        return self._at < len(self._data)

    def take(self, count: int) -> bytes:
        """Consume and return up to ``count`` bytes."""
        taken = self._data[self._at : self._at + count]
        self._at += count
        return taken

    def below(self, limit: int) -> int:
        if limit <= 1:
            return 0
        return int.from_bytes(self.take(((limit - 1).bit_length() + 7) // 8), "big") % limit

    def _bits(self, count: int) -> int:
        if count <= EXPANDED_ABOVE_BITS:
            return int.from_bytes(self.take((count + 7) // 8), "big") % (1 << count)
        size = (count + 7) // 8
        return int.from_bytes(shake_128(self.take(2)).digest(size), "big") % (1 << count)
