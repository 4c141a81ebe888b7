"""Parses CSV records in the dialects that editors and spreadsheets write."""

import csv
from collections.abc import Sequence
from typing import Any

from gossipbook.errors import UsageError

SEPARATORS = ",;\t|"


def separator_of(line: str) -> str:
    """Guess a table's cell separator from one line."""
    return max(SEPARATORS, key=line.count)


def record_at(lines: Sequence[str], start: int, separator: str) -> tuple[list[str], int]:
    """Parse the CSV record that begins at line ``start``. Returns the record's cells and the index
    of the next line.

    A quoted cell may span lines. If all cells are empty, the list of cells is empty. Raises
    UsageError for an unclosed quote, which would otherwise swallow the following records.
    """
    dialect: dict[str, Any] = {"delimiter": separator, "skipinitialspace": True}
    try:
        reader = csv.reader([lines[start], ""], **dialect)
        cells = next(reader)
        if reader.line_num > 1:
            rest = (f"{lines[index]}\n" for index in range(start, len(lines)))
            reader = csv.reader(rest, **dialect, strict=True)
            cells = next(reader)
    except csv.Error as error:
        if '"' not in lines[start]:
            raise UsageError(f"{error}, in {lines[start][:60]!r}") from None
        raise UsageError(
            f"a quote in {lines[start][:100]!r} is not closed at the end of its cell ({error}); "
            'close it, and write "" for a quote inside a cell'
        ) from None
    cells = [cell.strip() for cell in cells]
    return cells if any(cells) else [], start + reader.line_num


def cells_of(line: str, separator: str) -> list[str]:
    """Return the cells of one CSV line. The list is empty if all cells are empty or a quote is not
    closed.
    """
    try:
        return record_at([line], 0, separator)[0]
    except UsageError:
        return []
