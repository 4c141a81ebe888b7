"""CSV for spreadsheets: text never runs as a formula, and numbers keep their values.

Other members choose symbols and names, and a spreadsheet evaluates a cell that begins with = + - or
@. An apostrophe prevents that. It is also inserted after each character at which a spreadsheet of
another locale would split the line. The trading page's download follows the same rule.
"""

import csv
import re
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from typing import TextIO

_FORMULA_START = re.compile(r'(^|[,;\t\r\n])(?=[\s"]*[=+\-@\uff1d\uff0b\uff0d\uff20])')


class CsvWriter:
    """Writes the header, and then rows with these ``columns``.

    The cells of the columns in ``numeric`` are decimal numbers. With ``decimal_comma`` they are
    written as 1,250, and semicolons separate the cells.
    """

    def __init__(
        self,
        file: TextIO,
        columns: Sequence[str],
        *,
        numeric: Collection[str],
        decimal_comma: bool = False,
    ) -> None:
        delimiter = ";" if decimal_comma else ","
        self._writer = csv.writer(file, delimiter=delimiter, lineterminator="\n")
        as_number = _with_comma if decimal_comma else str
        self._formats = [as_number if name in numeric else escape_formulas for name in columns]
        self._writer.writerow(map(escape_formulas, columns))

    def write(self, row: Iterable[object]) -> None:
        """Write one row. None becomes an empty cell."""
        self._writer.writerow(
            "" if cell is None else format_cell(str(cell))
            for format_cell, cell in zip(self._formats, row, strict=True)
        )


@lru_cache(maxsize=1_024)  # symbols, names and keys repeat in row after row
def escape_formulas(text: str) -> str:
    """Return the text with an apostrophe wherever a spreadsheet could begin a formula."""
    return _FORMULA_START.sub(r"\1'", text)


def _with_comma(number: str) -> str:
    return number.replace(".", ",")
