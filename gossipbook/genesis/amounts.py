"""Exact conversion between decimal amounts and integer ticks or lots.

All arithmetic is exact. It rounds only on request, and ignores the caller's decimal context.
"""

import re
from collections.abc import Callable
from decimal import MAX_PREC, Context, Decimal, Overflow, Rounded
from functools import partial
from math import isfinite, ulp
from typing import Final, NamedTuple, TypeAlias

from gossipbook.errors import (
    InvalidCommand,
    InvalidGenesis,
)
from gossipbook.genesis.notation import digits, plain_repr
from gossipbook.util.encoding import MAX_INTEGER
from gossipbook.util.plain import plain

MAX_DECIMALS: Final = 18

DecimalLike: TypeAlias = Decimal | str | int
"""A price or a quantity. Floats are refused, because 0.1 is not exactly one tenth."""


_NUMBER: Final = re.compile(r"[+-]?[0-9]+(?:\.[0-9]+)?(?:[eE]([+-]?[0-9]+))?")
_MAX_TEXT_LENGTH: Final = 128
_MAX_MAGNITUDE: Final = 64  # 2^63 ticks of the largest size, 2^63, are below 10^38
_MAX_DENOMINATOR: Final = 10**_MAX_MAGNITUDE
_EXACT: Final = Context(prec=MAX_PREC)
_COUNTS: Final = Context(prec=40, Emax=19, traps=[Overflow, Rounded])


class Unit(NamedTuple):
    """A tick or lot size: `mantissa` x 10^-`decimals`, with as few decimals as possible."""

    mantissa: int
    decimals: int

    def whole_units(
        self, value: DecimalLike, what: str, unit: str, symbol: str, hint: str = ""
    ) -> int:
        """Return the value in units. If it is not a multiple of the unit, raises InvalidCommand
        with a message that ends in `hint`.
        """
        count, rest = self._divide(value, what, unit, symbol)
        if rest:
            message = self._not_a_multiple_message(value, count, what, unit, symbol)
            raise InvalidCommand(message + hint)
        return count

    def rounded(
        self, value: DecimalLike | float, what: str, unit: str, symbol: str, *, up: bool
    ) -> Decimal:
        """Round the value up or down to a multiple of the unit."""
        value = plain(value)
        exact = self._snap_float(value) if isinstance(value, float) else value
        count, rest = self._divide(exact, what, unit, symbol)
        count += up and rest > 0
        if count == 0:
            raise InvalidCommand(
                f"{what} {shorten(value)} for {symbol} is less than one {unit}, {self.text()}"
            )
        return self.decimal(count)

    def _snap_float(self, value: float) -> DecimalLike:
        """Snap a float to a multiple of the unit if it is within rounding error of one.

        Otherwise return its shortest decimal form, so that 0.1 is exactly one tenth.
        """
        if isfinite(value):
            scale = int(10**self.decimals)
            numerator, denominator = value.as_integer_ratio()
            scaled, divisor = numerator * scale, denominator * self.mantissa
            count = (2 * scaled + divisor) // (2 * divisor)  # the nearest; off by error / divisor
            error = abs(scaled - count * divisor)
            bit, below = ulp(value).as_integer_ratio()
            last_bits = 4 * bit * denominator * scale
            if count > 0 and (error * 1_000_000 <= divisor or error * below <= last_bits):
                return self.decimal(count)
        return digits(value)

    def _divide(self, value: DecimalLike, what: str, unit: str, symbol: str) -> tuple[int, int]:
        """Divide a positive value by the unit, and return the quotient and the remainder."""
        try:
            numerator, denominator = exact_ratio(value)
        except ValueError as error:
            raise InvalidCommand(f"{what} {shorten(value)} for {symbol} {error}") from None
        if numerator <= 0:
            raise InvalidCommand(
                f"{what} {shorten(value)} for {symbol} is not positive; "
                f"the least is one {unit}, {self.text()}"
            )
        count, rest = divmod(numerator * 10**self.decimals, denominator * self.mantissa)
        if count > MAX_INTEGER:
            raise InvalidCommand(
                f"{what} {shorten(value)} for {symbol} is too large; "
                f"the most is 2^63-1 {unit}s, {self.decimal(MAX_INTEGER):f}"
            )
        return count, rest

    def decimal(self, count: int) -> Decimal:
        """Return the value of `count` units. It is built from text to avoid context rounding."""
        count = count if type(count) is int else plain(count)
        return Decimal(f"{count * self.mantissa}E-{self.decimals}")

    def text(self) -> str:
        """Return the size in plain digits, the same for equal sizes."""
        return f"{self.decimal(1):f}"

    def _not_a_multiple_message(
        self, value: DecimalLike, below: int, what: str, unit: str, symbol: str
    ) -> str:
        nearest = f"{self.decimal(below):f} or " if below else ""
        return (
            f"{what} {shorten(value)} for {symbol} is not a multiple of the {unit} size "
            f"{self.text()}; write {nearest}{self.decimal(below + 1):f}"
        )


def multiples_of(size: Decimal) -> Callable[[int], Decimal]:
    """Return a function that converts a count to that many times a tick or lot `size`. It equals
    `Unit.decimal`, and takes a third of the time.
    """
    return partial(_EXACT.multiply, size)


def exact_sum(first: Decimal, second: Decimal) -> Decimal:
    """Add two amounts, whatever the precision of the caller's decimal context."""
    return _EXACT.add(first, second)


def count_of(size: Decimal, value: object) -> int:
    """Return `value` in units of `size` if it is a Decimal of 1 to 2^63-1 whole units, and
    otherwise 0. This is a shortcut for `Unit.whole_units`, which decides all other cases.
    """
    if type(value) is not Decimal:
        return 0
    try:
        quotient = _COUNTS.divide(value, size)
        count = int(quotient)
    except ArithmeticError, ValueError:
        return 0
    return count if 0 < count <= MAX_INTEGER and count == quotient else 0


def exact_ratio(value: object) -> tuple[int, int]:
    """Return an exact number as (numerator, denominator), in lowest terms and of bounded size.

    Raises ValueError for any other value. The error's message is a predicate, such as "is too
    large", which the caller appends to the value.
    """
    if isinstance(value, Decimal):
        return _ratio(value)
    value = plain(value)
    if type(value) is int:
        if value.bit_length() > 256:
            raise ValueError("is too large")
        return value, 1
    if type(value) is str:
        match = _NUMBER.fullmatch(value) if len(value) <= _MAX_TEXT_LENGTH else None
        if match is None:
            raise ValueError('is not a plain decimal number; write digits, such as "0.01"')
        if len(match[1] or "") > 9:
            raise ValueError("has an exponent out of range; write it without one")
        return _ratio(Decimal(value))
    if isinstance(value, float):
        raise ValueError(f'is a float, which is not exact; write it in quotes: "{digits(value)}"')
    raise ValueError(f"is a {type(value).__name__}; write an integer, or a decimal in quotes")


def _ratio(value: Decimal) -> tuple[int, int]:
    """Return `exact_ratio` of a Decimal."""
    if not value.is_finite():
        raise ValueError("is not a finite number; write a number")
    if len(str(value)) > _MAX_TEXT_LENGTH < len(value.as_tuple().digits):
        raise ValueError(f"has more than {_MAX_TEXT_LENGTH} digits")
    magnitude = value.adjusted() if value else 0
    if magnitude >= _MAX_MAGNITUDE:
        raise ValueError("is too large")
    if magnitude >= -_MAX_MAGNITUDE:
        numerator, denominator = value.as_integer_ratio()
        if _MAX_DENOMINATOR % denominator == 0:
            return numerator, denominator
    raise ValueError("has too many decimals")


def unit_of(value: DecimalLike, what: str) -> Unit:
    try:
        numerator, denominator = exact_ratio(value)
    except ValueError as error:
        raise InvalidGenesis(f"{what}: {shorten(value)} {error}") from None
    if numerator <= 0:
        raise InvalidGenesis(f"{what}: {shorten(value)} is not positive")
    decimals = 0
    while 10**decimals % denominator:
        decimals += 1
    mantissa = numerator * int(10**decimals) // denominator
    if decimals > MAX_DECIMALS or mantissa > MAX_INTEGER:
        raise InvalidGenesis(
            f"{what}: {shorten(value)} is out of range; "
            f"use at most {MAX_DECIMALS} decimals and at most 2^63-1"
        )
    return Unit(mantissa, decimals)


def shorten(value: object) -> str:
    """Format a value of any size for an error message, truncating it if necessary."""
    if type(value) is int and value.bit_length() > 256:
        return f"of {value.bit_length()} bits"
    text = digits(value) if isinstance(value, Decimal) else plain_repr(value)
    return text if len(text) <= 80 else f"{text[:60]}..."
