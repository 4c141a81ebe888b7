"""The timeline of a test: faults, orders, events and log lines, each with its time and peer."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

import trio

from gossipbook.testing.activity import Activity

HEAD_LINES = 100
TAIL_LINES = 200
"""The number of lines shown from the start and from the end of a long timeline."""

MIDDLE_LINES = 500
"""The most lines shown between those, which are the latest that are not routine."""

current_peer: ContextVar[int | None] = ContextVar("gossipbook.testing peer", default=None)
"""The index of the peer to which the current task belongs."""


@dataclass(slots=True)
class ProgramCounts:
    """What one program's orders have met so far, as its peer saw it.

    ``fills`` are those that stand, final or tentative. ``rollbacks`` are the fills that were
    undone. ``lost_fills`` counts the times that the program was left with less bought or sold,
    which it is not if the same lots go to another taker. Trades that state sync skipped are not
    counted.
    """

    fills: int = 0
    final_fills: int = 0
    rollbacks: int = 0
    lost_fills: int = field(default=0, compare=False)


class Timeline:
    """A chronological log of a test, with times relative to its first line."""

    def __init__(self) -> None:
        self.counts: dict[int, ProgramCounts] = {}
        """The counts of each program, by peer index."""
        self.activity = Activity()
        self._lines: list[str] = []
        self._notable: list[int] = []  # the numbers of the lines that are not routine
        self._start_s: float | None = None
        self._has_ended = False

    def __str__(self) -> str:
        numbers = range(len(self._lines))
        middle = numbers[HEAD_LINES:-TAIL_LINES]
        kept = set([number for number in self._notable if number in middle][-MIDDLE_LINES:])
        lines = []
        for is_omitted, run in groupby(numbers, lambda n: n in middle and n not in kept):
            texts = [self._lines[number] for number in run]
            lines += [f"... {len(texts)} lines omitted"] if is_omitted and texts[1:] else texts
        return "\n".join(lines)

    def add(self, text: str, peer: int | None = None, *, is_routine: bool = False) -> None:
        """Add a line about a peer, or about the whole cluster. A long timeline omits the routine
        lines in its middle.
        """
        if self._has_ended:
            return
        now_s = trio.current_time()
        if self._start_s is None:
            self._start_s = now_s
        if not is_routine:
            self._notable.append(len(self._lines))
        subject = "" if peer is None else f"peer {peer}: "
        self._lines.append(f"{now_s - self._start_s:8.3f} s  {subject}{text}")

    def _end_with(self, text: str, peer: int) -> None:
        """Add the last line. What happens while the test winds down would only distract."""
        self.add(text, peer)
        self._has_ended = True

    @contextmanager
    def capturing_logs(self) -> Iterator[None]:
        """Copy the log records of programs to the timeline, without changing them.

        The library's own records get the prefix "peer N: " instead. They are left out of the
        timeline, since they repeat events that are already there.
        """
        make_plain_record = logging.getLogRecordFactory()

        def make_record(*arguments: Any, **options: Any) -> logging.LogRecord:
            record = make_plain_record(*arguments, **options)
            peer = current_peer.get()
            if peer is None or not record.name:  # a record made from a dict begins empty
                return record
            if record.name.startswith("gossipbook."):
                record.msg = f"peer {peer}: {record.msg}"
            elif trio.lowlevel.in_trio_task():
                self.add(f"logs: {_message_of(record)}", peer, is_routine=True)
            return record

        logging.setLogRecordFactory(make_record)
        try:
            yield
        finally:
            logging.setLogRecordFactory(make_plain_record)


def _message_of(record: logging.LogRecord) -> str:
    """Return a record's message. Like ``logging``, never raise an error of formatting."""
    try:
        return record.getMessage()
    except Exception as error:
        return f"a message that cannot be formatted ({type(error).__name__}), from {record.name}"
