"""The timeline of a test: faults, orders, events and log lines, each with its time and peer."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import trio

HEAD_LINES, TAIL_LINES = 100, 200
"""The number of lines shown from the start and from the end of a long timeline."""

current_peer: ContextVar[int | None] = ContextVar("gossipbook.testing peer", default=None)
"""The index of the peer to which the current task belongs."""


class Timeline:
    """A chronological log of a test, with times relative to its first line."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._start_s: float | None = None

    def __str__(self) -> str:
        lines = self._lines
        omitted = len(lines) - HEAD_LINES - TAIL_LINES
        if omitted > 0:
            lines = [*lines[:HEAD_LINES], f"... {omitted} lines omitted", *lines[-TAIL_LINES:]]
        return "\n".join(lines)

    def add(self, text: str, peer: int | None = None) -> None:
        """Add a line about a peer, or about the whole cluster."""
        now_s = trio.current_time()
        if self._start_s is None:
            self._start_s = now_s
        subject = "" if peer is None else f"peer {peer}: "
        self._lines.append(f"{now_s - self._start_s:8.3f} s  {subject}{text}")

    @contextmanager
    def capturing_logs(self) -> Iterator[None]:
        """Prefix log records from a peer's tasks with "peer N: ", and add its program's records to
        the timeline.

        The library's own records are left out, since they repeat events that are already in the
        timeline.
        """
        make_plain_record = logging.getLogRecordFactory()

        def make_record(*arguments: Any, **options: Any) -> logging.LogRecord:
            record = make_plain_record(*arguments, **options)
            peer = current_peer.get()
            if peer is not None:
                if not record.name.startswith("gossipbook.") and trio.lowlevel.in_trio_task():
                    self.add(f"logs: {record.getMessage()}", peer)
                record.msg = f"peer {peer}: {record.msg}"
            return record

        logging.setLogRecordFactory(make_record)
        try:
            yield
        finally:
            logging.setLogRecordFactory(make_plain_record)
