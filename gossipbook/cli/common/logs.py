"""Log output of a long-running command: text or JSON lines, on stderr or in a file.

The library uses the standard ``logging`` module (``gossipbook.*``), and is silent by default::

    2026-11-21 14:03:05.123+01:00 INFO  links: a1b2c3d4 is linked (203.0.113.5:7000)
    {"ts": "2026-11-21T13:03:05.123Z", "level": "info", "logger": "gossipbook.links", ...}
"""

import json
import logging
import re
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from logging.handlers import WatchedFileHandler

import gossipbook as gb
from gossipbook.cli.common.output import SHORT_ID, printable
from gossipbook.identity import short
from gossipbook.peer.event_log import IS_EVENT
from gossipbook.util.disk import refuse_irreplaceable
from gossipbook.util.printing import print_to_stderr

BUILT_IN = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime", "taskName", IS_EVENT})


def configure(level: str, *, as_json: bool, file: str | None) -> None:
    """Send log records of ``level`` and above to stderr, or append them to ``file``.

    The file may be rotated while it is open. Replaces the handlers of an earlier call. Raises
    UsageError if the file cannot be written.
    """
    try:
        if file is not None:
            refuse_irreplaceable(file)
        handler = ToStderr() if file is None else ToFile(file, encoding="utf-8")
    except OSError as error:
        raise gb.UsageError(
            f"the log file {file} cannot be written: {error.strerror}; choose another, or omit it "
            "to log to stderr"
        ) from None
    handler.setFormatter(JsonLines() if as_json else TextLines())
    root = logging.getLogger("gossipbook")
    for known in root.handlers:
        known.close()
    root.handlers = [handler]
    root.setLevel(level.upper())


def reopen() -> None:
    """Reopen the log file if it has been rotated, without waiting for the next record."""
    for handler in logging.getLogger("gossipbook").handlers:
        if isinstance(handler, ToFile):
            handler.acquire()
            try:
                with suppress(OSError):  # the next record tries again, and reports the failure
                    handler.reopenIfNeeded()
            finally:
                handler.release()


@contextmanager
def without_event_warnings() -> Iterator[None]:
    """Keep the warnings that report a peer event off stderr. A log file still gets them."""

    def is_shown(record: logging.LogRecord) -> bool:
        return record.levelno < logging.WARNING or not hasattr(record, IS_EVENT)

    handlers = logging.getLogger("gossipbook").handlers
    on_screen = [handler for handler in handlers if isinstance(handler, ToStderr)]
    for handler in on_screen:
        handler.addFilter(is_shown)
    try:
        yield
    finally:
        for handler in on_screen:
            handler.removeFilter(is_shown)


def name_peers(read_names: Callable[[], Mapping[gb.PeerId, str]]) -> None:
    """Make the text formatter show the current member names in front of abbreviated peer ids.
    ``read_names`` is called only in this thread.
    """
    for handler in logging.getLogger("gossipbook").handlers:
        if isinstance(handler.formatter, TextLines):
            handler.formatter.follow_names(read_names)


class TextLines(logging.Formatter):
    """A human-readable format that escapes control characters, so peers cannot forge log lines."""

    def __init__(self) -> None:
        super().__init__()
        self._names: Mapping[gb.PeerId, str] = {}
        self._by_digits: dict[str, str | None] = {}
        self.follow_names(dict)

    def follow_names(self, read_names: Callable[[], Mapping[gb.PeerId, str]]) -> None:
        self._read_names, self._thread = read_names, threading.get_ident()
        self._update_names()

    def format(self, record: logging.LogRecord) -> str:
        time = datetime.fromtimestamp(record.created).astimezone().isoformat(" ", "milliseconds")
        level = record.levelname.replace("WARNING", "WARN")
        name = record.name.removeprefix("gossipbook.")
        if threading.get_ident() == self._thread:
            self._update_names()
        text = re.sub(SHORT_ID, self._name, printable(record.getMessage()))
        line = f"{time} {level:<5} {name}: {text}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line

    def _name(self, digits: re.Match[str]) -> str:
        """Return an abbreviated peer id, preceded by the member's name if exactly one matches."""
        name = self._by_digits.get(digits[0])
        return digits[0] if name is None else f"{name.partition(' ')[0]} ({digits[0]})"

    def _update_names(self) -> None:
        if (names := self._read_names()) is not self._names:
            by_digits: dict[str, str | None] = {}
            for key, name in names.items():
                by_digits[short(key)] = None if short(key) in by_digits else name
            self._names, self._by_digits = names, by_digits


class JsonLines(logging.Formatter):
    """A format with one JSON object per line: ts (UTC), level, logger, message and extra fields."""

    def format(self, record: logging.LogRecord) -> str:
        time = datetime.fromtimestamp(record.created, UTC).isoformat("T", "milliseconds")
        line: dict[str, object] = {
            "ts": time.replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        extra = vars(record).items()
        line |= {name: value for name, value in extra if name not in BUILT_IN and name not in line}
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)


class ToFile(WatchedFileHandler):
    """A handler that falls back to stderr while its file cannot be written, as after a rotation
    that has moved the folder.
    """

    def handleError(self, record: logging.LogRecord) -> None:
        if isinstance(error := sys.exception(), OSError):
            print_to_stderr(f"the log file {self.baseFilename} cannot be written: {error.strerror}")
            print_to_stderr(self.format(record))
        else:
            super().handleError(record)


class ToStderr(logging.Handler):
    """A handler that looks up ``sys.stderr`` for each record, because the prompt replaces it."""

    def emit(self, record: logging.LogRecord) -> None:
        try:
            print_to_stderr(self.format(record))
        except Exception:
            self.handleError(record)
