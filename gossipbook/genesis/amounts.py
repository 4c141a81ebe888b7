"""Exact conversion between the decimals that people write and the whole units that peers count in.

It is integer arithmetic: it never rounds unless asked to, and ignores the caller's decimal context.
"""

import re
from contextlib import suppress
from decimal import Decimal
from math import isfinite, ulp
from operator import index
from typing import Final, NamedTuple, TypeAlias

from gossipbook.encoding import MAX_INTEGER
from gossipbook.errors import (
    InvalidCommand,
    InvalidGenesis,
)
from gossipbook.genesis.notation import digits, plain_repr

MAX_DECIMALS: Final = 18

DecimalLike: TypeAlias = Decimal | str | int
"""A price or a quantity. Floats are refused, for 0.1 is not exactly one tenth."""


_NUMBER: Final = re.compile(r"[+-]?[0-9]+(?:\.[0-9]+)?(?:[eE]([+-]?[0-9]+))?")
_MAX_TEXT_LENGTH: Final = 128
_MAX_MAGNITUDE: Final = 64  # 2^63 ticks of the largest size, 2^63, are below 10^38
_MOST_DECIMALS: Final = 10**_MAX_MAGNITUDE


class Unit(NamedTuple):
    """A tick or lot size: `mantissa` x 10^-`decimals`, with as few decimals as possible."""

    mantissa: int
    decimals: int

    def whole_units(self, value: DecimalLike, what: str, unit: str, symbol: str) -> int:
        """The value in units. Raises InvalidCommand if it is not a whole number of them."""
        count, rest = self._divide(value, what, unit, symbol)
        if rest:
            raise InvalidCommand(self._off_unit(value, count, what, unit, symbol))
        return count

    def rounded(
        self, value: DecimalLike | float, what: str, unit: str, symbol: str, *, up: bool
    ) -> Decimal:
        """The nearest multiple of the unit above or below the value."""
        exact = self._meant(value) if isinstance(value, float) else value
        count, rest = self._divide(exact, what, unit, symbol)
        count += up and rest > 0
        if count == 0:
            raise InvalidCommand(
                f"{what} {shorten(value)} for {symbol} is less than one {unit}, {self.text()}"
            )
        return self.decimal(count)

    def _meant(self, value: float) -> DecimalLike:
        """The multiple of the unit that a computed float just misses; otherwise the float's digits,
        so that 0.1 is a tenth."""
        if isfinite(value):
            scale = int(10**self.decimals)
            numerator, denominator = value.as_integer_ratio()
            scaled, one = numerator * scale, denominator * self.mantissa
            count = (2 * scaled + one) // (2 * one)  # the nearest; it is off by missing / one
            missing = abs(scaled - count * one)
            bit, below = ulp(value).as_integer_ratio()
            last_bits = 4 * bit * denominator * scale
            if count > 0 and (missing * 1_000_000 <= one or missing * below <= last_bits):
                return self.decimal(count)
        return digits(value)

    def _divide(self, value: DecimalLike, what: str, unit: str, symbol: str) -> tuple[int, int]:
        """The whole units in a positive value, and whether anything is left."""
        try:
            numerator, denominator = exact_ratio(value)
        except ValueError as error:
            raise InvalidCommand(f"{what} {shorten(value)} for {symbol} {error}") from None
        if numerator <= 0:
            raise InvalidCommand(
                f"{what} {shorten(value)} for {symbol} is not positive; "
                f"the least is one {unit}, {self.text()}"
            )
        count, rest = divmod(numerator * int(10**self.decimals), denominator * self.mantissa)
        if count > MAX_INTEGER:
            raise InvalidCommand(
                f"{what} {shorten(value)} for {symbol} is too large; "
                f"the most is 2^63-1 {unit}s, {self.decimal(MAX_INTEGER):f}"
            )
        return count, rest

    def decimal(self, count: int) -> Decimal:
        """The value of so many units. Built from text, which no decimal context rounds."""
        return Decimal(f"{count * self.mantissa}E-{self.decimals}")

    def text(self) -> str:
        """The size in plain digits, the same for equal sizes."""
        return f"{self.decimal(1):f}"

    def _off_unit(self, value: DecimalLike, below: int, what: str, unit: str, symbol: str) -> str:
        nearest = f"{self.decimal(below):f} or " if below else ""
        return (
            f"{what} {shorten(value)} for {symbol} is not a multiple of the {unit} size "
            f"{self.text()}; write {nearest}{self.decimal(below + 1):f}"
        )


def plain(value: object) -> object:
    """The int that a whole number of another type stands for, as tables and arrays hold them;
    anything else as it is."""
    if not isinstance(value, int | str | Decimal):
        with suppress(TypeError):
            return index(value)  # type: ignore[arg-type]
    return value


def exact_ratio(value: object) -> tuple[int, int]:
    """Numerator and denominator of an exact number, in lowest terms, both bounded.

    Raises ValueError with the end of a sentence that begins with the value.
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
    raise ValueError(f"is a {type(value).__name__}; write a Decimal, str or int")


def _ratio(value: Decimal) -> tuple[int, int]:
    """As `exact_ratio`, for a Decimal."""
    if not value.is_finite():
        raise ValueError("is not a finite number; write a number")
    if len(str(value)) > _MAX_TEXT_LENGTH < len(value.as_tuple().digits):
        raise ValueError(f"has more than {_MAX_TEXT_LENGTH} digits")
    magnitude = value.adjusted() if value else 0
    if magnitude >= _MAX_MAGNITUDE:
        raise ValueError("is too large")
    if magnitude >= -_MAX_MAGNITUDE:
        numerator, denominator = value.as_integer_ratio()
        if _MOST_DECIMALS % denominator == 0:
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
    """The value for a message, however large it is."""
    if type(value) is int and value.bit_length() > 256:
        return f"of {value.bit_length()} bits"
    text = digits(value) if isinstance(value, Decimal) else plain_repr(value)
    return text if len(text) <= 80 else f"{text[:60]}..."
