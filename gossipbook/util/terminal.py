"""Keeps control characters in files, file names and messages from reaching a terminal.

A command replaces its standard streams with escaping ones, so that no message, warning or log line
needs to escape its own text. Code that draws with control sequences asks for the `unescaped`
stream, and escapes the text that it embeds.
"""

import os
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from io import TextIOWrapper
from typing import Any, TextIO, cast

_CONTROL = (  # compiled at its first use, which most programs never have
    r"[\x00-\x08\x0b-\x1f\x7f-\x9f"  # C0 except tab and line feed, DEL, and C1
    r"\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]"  # line separators and bidirectional controls
    r"(?<!\r(?=\n))"  # CSV may end its lines with CR LF
)


@contextmanager
def escaping_output() -> Iterator[None]:
    """Escape the control characters in everything that is written to stdout and stderr."""
    with redirect_stdout(_escaping(sys.stdout)), redirect_stderr(_escaping(sys.stderr)):
        yield


def is_terminal(stream: TextIO | None) -> bool:
    """Return whether a standard stream is a terminal. One that was closed at the start is None."""
    return stream is not None and stream.isatty()


def unescaped(stream: TextIO) -> TextIO:
    """Return the stream that an escaping stream writes to. Any other stream is returned as is."""
    return stream.target if isinstance(stream, _EscapingStream) else stream


def escape_controls(text: str) -> str:
    """Replace control characters, except tabs and line breaks, with their Python escapes."""
    return re.sub(_CONTROL, lambda control: ascii(control[0])[1:-1], text)


def _escaping(stream: TextIO | None) -> TextIO | None:
    if isinstance(stream, TextIOWrapper):
        stream.reconfigure(errors="backslashreplace")  # it may not support Unicode
        if sys.platform == "win32" and not os.environ.get("PYTHONIOENCODING"):
            # Files and pipes would get a legacy code page, which lacks most scripts.
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
    return stream and cast(TextIO, _EscapingStream(unescaped(stream)))  # a service may have none


class _EscapingStream:
    """A proxy for a text stream. It hides the binary buffer, to which click might write instead."""

    def __init__(self, target: TextIO) -> None:
        self.target = target

    def write(self, text: str) -> int:
        self.target.write(escape_controls(text))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        self.target.writelines(map(escape_controls, lines))

    def __getattr__(self, name: str) -> Any:
        if name == "buffer":
            raise AttributeError(name)
        return getattr(self.target, name)
