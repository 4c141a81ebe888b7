"""Single-bit corruption of encoded data, for decoders that must reject it cleanly."""

from collections.abc import Callable


def count_refused(
    read: Callable[[bytes], object], data: bytes, error: type[Exception], *, step: int = 1
) -> int:
    """Call ``read`` on ``data`` with every ``step``-th bit flipped in turn, and return how often it
    raised ``error``. Other exceptions propagate.
    """
    refused = 0
    for bit in range(0, 8 * len(data), step):
        corrupt = bytearray(data)
        corrupt[bit // 8] ^= 1 << bit % 8
        try:
            read(bytes(corrupt))
        except error:
            refused += 1
    return refused
