"""The prompt without a terminal: reads commands from stdin, and writes their answers to stdout."""

import codecs
import json
import logging
import os
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import (
    aclosing,
    suppress,
)
from dataclasses import dataclass
from functools import partial
from typing import TextIO

import click
import trio

import gossipbook as gb
from gossipbook.cli.common.output import Answer, printable, say
from gossipbook.cli.prompt.session import Session

LONGEST_LINE_BYTES = 65_536
"""A longer line is refused, and no part of it carried out."""

log = logging.getLogger("gossipbook.peer")


@dataclass
class Pipe:
    """A user who writes commands to stdin, and reads their answers from stdout."""

    stdin: TextIO | None
    store: str = ""
    as_json: bool = False
    stays: bool = False
    failures: int = 0  # lines that were wrong, or could not be carried out

    async def talk(self, peer: gb.Peer, remarks: Sequence[str]) -> None:
        """Carry out the lines of stdin; then stay, if that is asked for."""
        for remark in remarks:
            log.info(remark)
        count = 0
        if self.stdin is not None:
            session = Session(peer, self.store)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(session.news.watch)
                async with aclosing(read_lines(self.stdin.fileno())) as lines:
                    count = await self.answer(session, lines)
                nursery.cancel_scope.cancel()
        if self.stays:
            await trio.sleep_forever()
        if not count:
            log.warning("stdin was empty, so the peer leaves; with --serve it stays")

    async def answer(self, session: Session, lines: AsyncIterator[str | None]) -> int:
        """Answer each line until `quit`, or until a pipe ends. Returns the number of lines."""
        number = 0
        async for line in lines:
            number += 1
            try:
                try:
                    if line is None:
                        raise gb.UsageError(
                            f"this line has more than {LONGEST_LINE_BYTES:,} bytes, and nothing of "
                            "it was carried out; write several"
                        )
                    answer = await session.answer(line)
                except gb.GossipbookError as error:
                    self.failures += 1
                    print(printable(f"line {number}: {error}"), file=sys.stderr, flush=True)
                    answer = Answer([], {"error": str(error)})
                if not self.as_json:
                    say(answer.lines)
                elif answer.fields:
                    print(json.dumps({"line": number, **answer.fields}), flush=True)
            except click.exceptions.Exit:
                break
            except BrokenPipeError:
                self.failures += 1
                with suppress(OSError):  # or Python fails to write the rest at its end
                    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
                break
        return number


async def read_lines(descriptor: int) -> AsyncGenerator[str | None, None]:
    """The lines from a file descriptor, as they come; a last one without a line break, too. None
    stands for a line that is too long.

    Reads in a thread with ``os.read``: cancelling leaves one behind that waits, without the lock of
    ``sys.stdin`` that would hinder the interpreter's end.
    """
    read = partial(os.read, descriptor, LONGEST_LINE_BYTES)
    rest, mark = b"", codecs.BOM_UTF8
    utf_16: codecs.IncrementalDecoder | None = None
    while chunk := await trio.to_thread.run_sync(read, abandon_on_cancel=True):
        if mark and chunk.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            utf_16 = codecs.getincrementaldecoder("utf-16")("replace")
        if utf_16 is not None:
            chunk = utf_16.decode(chunk).encode()
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            yield _text_of(line.removeprefix(mark))
            mark = b""
        rest = rest[: LONGEST_LINE_BYTES + 1]
    if rest:
        yield _text_of(rest.removeprefix(mark))


def _text_of(line: bytes) -> str | None:
    return None if len(line) > LONGEST_LINE_BYTES else line.decode(errors="replace")
