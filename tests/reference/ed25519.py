"""A slow reference implementation of Ed25519 (RFC 8032, section 5.1), for constructing points of
any order and signatures that no honest signer produces.

The curve has cofactor 8: each point is the sum of a point in the prime-order subgroup and one of
the eight in ``TORSION``. Verifiers disagree about signatures with a torsion component.
"""

from hashlib import sha512
from typing import NamedTuple

PRIME = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, PRIME) % PRIME


class Point(NamedTuple):
    """A point of -x² + y² = 1 + d x² y²."""

    x: int
    y: int

    def plus(self, other: Point) -> Point:
        product = D * self.x * other.x * self.y * other.y
        x = (self.x * other.y + self.y * other.x) * pow(1 + product, -1, PRIME)
        y = (self.y * other.y + self.x * other.x) * pow(1 - product, -1, PRIME)
        return Point(x % PRIME, y % PRIME)

    def times(self, factor: int) -> Point:
        total, power = IDENTITY, self
        while factor:
            if factor & 1:
                total = total.plus(power)
            power = power.plus(power)
            factor >>= 1
        return total

    def encode(self, *, above: bool = False) -> bytes:
        """Return the 32-byte encoding. With ``above``, encode ``y + PRIME``, which must fit."""
        y = self.y + above * PRIME
        assert y < 2**255
        return (y | (self.x & 1) << 255).to_bytes(32, "little")


def point_at(y: int, *, odd: bool = False) -> Point | None:
    """Return the point with this ``y`` and this parity of ``x``, or None if there is none."""
    square = (y * y - 1) * pow(D * y * y + 1, -1, PRIME) % PRIME
    x = pow(square, (PRIME + 3) // 8, PRIME)
    if x * x % PRIME != square:
        x = x * pow(2, (PRIME - 1) // 4, PRIME) % PRIME
    if x * x % PRIME != square:
        return None
    return Point((PRIME - x) % PRIME if x & 1 != odd else x, y)


IDENTITY = Point(0, 1)
BASE = Point(
    0x216936D3CD6E53FEC0A4E231FDD6DC5C692CC7609525A7B2C9562D608F25D51A,
    4 * pow(5, -1, PRIME) % PRIME,
)


def _point_of_order_8() -> Point:
    for y in range(2, 100):
        point = point_at(y)
        if point is not None and point.times(ORDER).times(4) != IDENTITY:
            return point.times(ORDER)
    raise AssertionError("no point with a torsion component of order 8 was found")


TORSION = [_point_of_order_8().times(number) for number in range(8)]


def digest(commitment: bytes, key: bytes, message: bytes) -> int:
    """Return the challenge scalar, which binds a signature to its key and message."""
    return int.from_bytes(sha512(commitment + key + message).digest(), "little") % ORDER


def decode(data: bytes) -> Point:
    """Decode a point, even from a non-canonical encoding. Raise ValueError if there is none."""
    number = int.from_bytes(data, "little")
    point = point_at(number % 2**255 % PRIME, odd=bool(number >> 255))
    if point is None:
        raise ValueError("not a point on the curve")
    return point


def holds(key: bytes, message: bytes, signature: bytes, *, cofactor: int) -> bool:
    """Return whether the verification equation holds with ``cofactor`` 1 or 8; libraries differ."""
    first, scalar = signature[:32], int.from_bytes(signature[32:], "little")
    right = decode(first).plus(decode(key).times(digest(first, key, message)))
    return BASE.times(scalar).times(cofactor) == right.times(cofactor)
