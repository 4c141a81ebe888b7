"""Reads text files in the encodings that editors and spreadsheets write.

A file is checked against its limits while it is still bytes, and is then decoded in chunks. So a
wrong file costs little more memory than the limit.
"""

import os
import re
from collections.abc import Iterator
from io import IncrementalNewlineDecoder
from os import PathLike
from typing import Literal

import webencodings

from gossipbook.errors import UsageError, but_what

CHUNK_BYTES = 1 << 20
MAX_LINE_LENGTH = 16 << 20  # the last line of a matching case lists all of its trades
MAX_NESTING = 32
TOO_DEEP = f"lists or tables are nested more than {MAX_NESTING} deep; remove the extra levels"


def read_limited(path: str | PathLike[str], *, max_bytes: int, max_lines: int) -> bytearray:
    """Return the bytes of a text file, which may be a pipe or a device that never ends.

    Raises OSError, and UsageError as soon as the file proves to be binary or past a limit.
    """
    data, line_feeds, returns = bytearray(), 0, 0
    with open(path, "rb") as file:
        size_bytes = os.fstat(file.fileno()).st_size  # 0 for a pipe
        while chunk := file.read(min(CHUNK_BYTES, max_bytes + 1)):
            if not data and (kind := but_which_kind(chunk)):
                raise UsageError(
                    f"this is not the expected text{kind}; give an uncompressed text file, saved "
                    "as UTF-8"
                )
            data += chunk
            line_feeds, returns = line_feeds + chunk.count(b"\n"), returns + chunk.count(b"\r")
            if max(size_bytes, len(data)) > max_bytes:
                raise UsageError(past_limit(max_bytes, "bytes"))
            if max(line_feeds, returns) > max_lines:
                raise UsageError(past_limit(max_lines, "lines"))
    return data


def past_limit(limit: int, unit: str) -> str:
    """Return the message for a file that is too large."""
    return f"the file exceeds the limit of {limit:,} {unit}; check that it is the right file"


def but_which_kind(beginning: bytes) -> str:
    """Return ``but_what`` for a file that should be text, also if it is empty or binary."""
    if not beginning:
        return " but an empty file"
    if kind := but_what(beginning):
        return kind
    # A single null may be a stray character in a cell.
    has_nulls = re.search("\0.?\0", decode_leniently(beginning))
    return " but binary data, or text in another encoding than UTF-8" if has_nulls else ""


def new_decoder(*, errors: Literal["strict", "replace"]) -> webencodings.IncrementalDecoder:
    """Return the decoder of all text input: it follows a byte order mark, and else reads UTF-8."""
    return webencodings.IncrementalDecoder("utf-8", errors)


def decode_leniently(data: bytes) -> str:
    """Decode bytes that may not be text, with U+FFFD for each invalid sequence."""
    return str(new_decoder(errors="replace").decode(data, final=True))


def decode_text(data: bytes | bytearray) -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark, and normalize the line endings.

    Raises UsageError with the first invalid byte.
    """
    return "".join(_decode_chunks(data))


def decode_lines(data: bytes | bytearray) -> Iterator[str]:
    """Yield the lines of `decode_text` one by one. Raises UsageError, also for a very long line."""
    rest, count = "", 0
    for chunk in _decode_chunks(data):
        lines = (rest + chunk).split("\n")
        if len(lines[0]) > MAX_LINE_LENGTH:  # the other lines lie within the chunk
            raise UsageError(f"line {count + 1} {too_long(MAX_LINE_LENGTH)}")
        rest = lines.pop()
        count += len(lines)
        yield from lines
    yield rest


def too_long(limit: int) -> str:
    """Return the end of the message for a line that is too long."""
    return f"exceeds the limit of {limit:,} characters; check its line breaks"


def _decode_chunks(data: bytes | bytearray) -> Iterator[str]:
    decoder, newlines = new_decoder(errors="strict"), IncrementalNewlineDecoder(None, True)
    for start in range(0, len(data), CHUNK_BYTES):
        end = min(start + CHUNK_BYTES, len(data))
        final = end == len(data)
        try:
            yield newlines.decode(decoder.decode(bytes(data[start:end]), final), final)
        except UnicodeDecodeError as error:
            at = end - len(error.object) + error.start
            raise UsageError(
                f"byte {at + 1}, {data[at]:#04x}, is not valid {error.encoding.upper()}; save the "
                "file as UTF-8"
            ) from None


def lines_of(path: str | PathLike[str], *, max_bytes: int, max_lines: int) -> Iterator[str]:
    """Yield the lines of a text file. Raises UsageError with the path in its message."""
    try:
        yield from decode_lines(read_limited(path, max_bytes=max_bytes, max_lines=max_lines))
    except (OSError, UsageError) as error:
        raise UsageError(f"{path}: {error}") from None


def check_nesting(value: object, levels: int = MAX_NESTING) -> None:
    """Raise UsageError if a parsed value is nested too deeply. Formatting such a value for a
    message could exhaust the stack.
    """
    if isinstance(value, dict | list):
        if levels == 0:
            raise UsageError(TOO_DEEP)
        for item in value.values() if isinstance(value, dict) else value:
            check_nesting(item, levels - 1)


def is_comment(line: str) -> bool:
    return line.lstrip().startswith("#")
