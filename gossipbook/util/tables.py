"""Text tables whose columns line up in a terminal."""

from collections.abc import Iterable, Sequence


def aligned(heads: Sequence[str], rows: Iterable[Iterable[object]]) -> list[str]:
    """Return a line of headings and a line for each row, with "-" for None.

    Integer columns, and columns whose heading begins with ">", are right-aligned.
    """
    values = [list(row) for row in rows]
    cells = [[head.lstrip(">") for head in heads]]
    cells += [[_cell(value) for value in row] for row in values]
    widths = [max(map(display_width, column)) for column in zip(*cells, strict=True)]
    sides = [
        ">" if head.startswith(">") or all(isinstance(value, int) for value in column) else "<"
        for head, *column in zip(heads, *values, strict=True)
    ]
    return ["  ".join(map(padded, row, sides, widths)).rstrip() for row in cells]


def padded(text: str, side: str, width: int) -> str:
    """Align a text left ("<") or right (">") in ``width`` columns of a terminal."""
    spaces = " " * (width - display_width(text))
    return text + spaces if side == "<" else spaces + text


def display_width(text: str) -> int:
    """Return the columns that a text takes: two per wide character, none per nonspacing mark."""
    if text.isascii():
        return len(text)
    from wcwidth import width  # few peers need Unicode's tables, which are slow to load

    return width(text, control_codes="ignore")


def _cell(value: object) -> str:
    if value is None:
        return "-"
    return f"{value:,}" if type(value) is int else str(value)
