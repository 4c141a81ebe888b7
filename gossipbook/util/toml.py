"""Reads a TOML file within limits of size and nesting.

The limits are checked before parsing. The parser needs about 1 kB for each table, and memory that
is quadratic in the length of a dotted key.
"""

import re
import tomllib
from os import PathLike
from typing import Any

from gossipbook.errors import UsageError
from gossipbook.util.text import MAX_NESTING, TOO_DEEP, check_nesting, decode_text, read_limited
from gossipbook.util.toml_slips import explain

MAX_TOML_BYTES = 16 << 20  # 65,536 named members take 7 MB
MAX_TOML_ITEMS = 500_000  # as many members, with 80,000 rows of funds
MAX_WORD_LENGTH = 1_000  # the parser needs about 100 bytes for each digit of a number

_TEXT_OR_COMMENT = re.compile(
    r'''  """ (?: [^"\\]++ | \\. | "(?!"") )*+ "{0,5}
        | \'\'\' (?: [^']++ | '(?!'') )*+ '{0,5}
        | " (?: [^"\\\n]++ | \\. )*+ "?
        | ' [^'\n]*+ '?
        | \# [^\n]*+''',
    re.VERBOSE | re.DOTALL,
)


def read_table(path: str | PathLike[str]) -> dict[str, Any]:
    """Parse a TOML file. Raises OSError, and UsageError if it is malformed or past a limit."""
    data = read_limited(path, max_bytes=MAX_TOML_BYTES, max_lines=MAX_TOML_ITEMS)
    return parse_table(decode_text(data))


def parse_table(text: str) -> dict[str, Any]:
    """Parse a TOML document. Raises UsageError if it is malformed or past a limit."""
    _check_limits(_TEXT_OR_COMMENT.sub("", text))
    try:
        table = tomllib.loads(text)
    except RecursionError:
        raise UsageError(TOO_DEEP) from None
    except tomllib.TOMLDecodeError as error:
        raise UsageError(explain(str(error), text)) from None
    check_nesting(table)
    return table


def _check_limits(structure: str) -> None:
    """Check the limits on a document from which strings and comments are removed."""
    if sum(map(structure.count, "=,.[{")) > MAX_TOML_ITEMS:
        raise UsageError(
            f"the file has more than {MAX_TOML_ITEMS:,} keys, values and tables, which is the "
            "limit; check that it is the right file"
        )
    if re.search(rf"(?:\.[^.=,\n]*+){{{MAX_NESTING}}}", structure):
        raise UsageError(TOO_DEEP)
    if re.search(rf"(?<!\w)\w{{{MAX_WORD_LENGTH + 1}}}", structure):
        raise UsageError(
            f"a number or key has more than {MAX_WORD_LENGTH:,} characters; shorten it"
        )
