"""Bytes with one wrong bit, for readers that must refuse them politely."""

from collections.abc import Callable


def count_refused(
    read: Callable[[bytes], object], data: bytes, error: type[Exception], *, step: int = 1
) -> int:
    """Have ``data`` read with each bit flipped in turn, or each of so many. How often that raised
    the ``error``; anything else that it raises comes out."""
    refused = 0
    for bit in range(0, 8 * len(data), step):
        damaged = bytearray(data)
        damaged[bit // 8] ^= 1 << bit % 8
        try:
            read(bytes(damaged))
        except error:
            refused += 1
    return refused
