"""Prices and quantities in a table: detects the decimal mark, and refuses ambiguous numbers.

"2.000" is two in London and two thousand in Berlin. Other numbers of the file may disambiguate it.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from decimal import Decimal, InvalidOperation

from gossipbook.cli.replay.table_rows import Column, Row
from gossipbook.errors import UsageError
from gossipbook.genesis import MAX_DECIMALS
from gossipbook.genesis.amounts import exact_ratio
from gossipbook.genesis.notation import digits

_MARKS = {".": "point", ",": "comma"}
_OTHER = {".": ",", ",": "."}
_GROUPED = {
    mark: re.compile(
        rf"[1-9]\d{{0,2}}([{other} '’\u00a0\u202f])\d{{3}}(?:\1\d{{3}})*(?:[{mark}]\d+)?"
    )
    for mark, other in _OTHER.items()
}


class Numbers:
    """Reads the numbers of one file, which all have the same decimal mark."""

    def __init__(self, cells: Iterable[tuple[Row, Column]], separator: str) -> None:
        self._mark = "," if separator == ";" else "."
        self._proof = ""  # the first unambiguous number, and its line
        self._groups_thousands = False  # whether a number uses the other mark for thousands
        for row, column in cells:
            text = column.text(row)
            if not text.isdigit() and len(readings := _readings(text)) == 1:
                (mark,) = readings
                if not self._proof:
                    self._mark, self._proof = mark, f"{text[:40]!r} in line {row.line}"
                self._groups_thousands |= mark == self._mark and _OTHER[mark] in text

    def is_equal(self, column: Column, row: Row, other: Row) -> bool:
        """Return whether two rows have the same number in a column, or else the same text."""
        try:
            return self.read(row, column) == self.read(other, column)
        except UsageError:  # a cancel needs no valid number
            return column.text(row) == column.text(other)

    def read(self, row: Row, column: Column, *, may_be_zero: bool = False) -> Decimal:
        """Return the number in a cell. Raises UsageError."""
        number = self._choose(row, column)
        if number < 0 or not (number or may_be_zero):
            raise column.error(row, "is not above zero; correct the row, or remove it")
        try:
            if decimals_of(number) > MAX_DECIMALS:
                raise ValueError("has too many decimals")
        except ValueError as error:
            limit = f"use at most {MAX_DECIMALS} decimals, and 18 significant digits"
            raise column.error(row, f"{error}; {limit}") from None
        return number

    def _choose(self, row: Row, column: Column) -> Decimal:
        text, mark = column.text(row), self._mark
        readings = _readings(text)
        if not readings:
            raise column.error(row, f"is not a number; write digits, such as 1234{mark}5")
        if mark not in readings:
            raise column.error(
                row,
                f"does not fit the decimal {_MARKS[mark]} of {self._proof}; use one decimal mark "
                "in the whole file",
            )
        if len(readings) > 1 and _OTHER[mark] in text and not self._groups_thousands:
            fraction = digits(readings[_OTHER[mark]]).rstrip("0").rstrip(".").replace(".", mark)
            raise column.error(
                row,
                f"is ambiguous; write {digits(readings[mark])} or {fraction}, without thousands "
                "separators",
            )
        return readings[mark]


def decimals_of(number: Decimal) -> int:
    """Return how many decimals a number needs. Raises ValueError if it is far out of range."""
    _, denominator = exact_ratio(number)
    decimals = 0
    while 10**decimals % denominator:
        decimals += 1
    return decimals


def _readings(text: str) -> dict[str, Decimal]:
    """Parse a number with "." and with "," as the decimal mark; return the valid results."""
    readings = {}
    for mark, other in _OTHER.items():
        grouped = _GROUPED[mark].fullmatch(text)
        bare = text.replace(grouped[1], "") if grouped else text
        if other not in bare:
            with suppress(InvalidOperation):
                if (number := Decimal(bare.replace(",", "."))).is_finite():
                    readings[mark] = number
    return readings
