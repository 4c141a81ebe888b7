"""The prompt without a terminal: reads commands from stdin, and writes their answers to stdout."""

import json
import logging
import os
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from io import IncrementalNewlineDecoder
from typing import TextIO

import click
import trio

import gossipbook as gb
from gossipbook.cli.common.output import Answer, print_lines, printable
from gossipbook.cli.prompt.session import LINE_TOO_LONG, MAX_LINE_BYTES, Session
from gossipbook.util.printing import print_to_stderr
from gossipbook.util.text import new_decoder
from gossipbook.util.threads import in_thread

log = logging.getLogger("gossipbook.peer")


@dataclass
class Pipe:
    """A prompt front end that reads commands from stdin, and writes their answers to stdout."""

    stdin: TextIO | None
    store: str = ""
    as_json: bool = False
    keeps_running: bool = False
    market: str | None = None
    failures: int = 0  # lines that were invalid, or whose command failed

    async def run(self, peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        """Run the commands on stdin. Afterwards, if ``keeps_running``, wait until cancelled."""
        for remark in startup_messages:
            log.info(remark)
        count = 0
        if self.stdin is not None:
            session = Session(peer, self.store, market=self.market)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(session.news.watch)
                async with aclosing(read_lines(self.stdin.fileno())) as lines:
                    count = await self.answer(session, lines)
                nursery.cancel_scope.cancel()
        if self.keeps_running:
            await trio.sleep_forever()
        if not count:
            log.warning("stdin was empty, so the peer exits; use --serve to keep it running")

    async def answer(self, session: Session, lines: AsyncIterator[str | None]) -> int:
        """Answer lines until `quit`, the end of input or a closed stdout. Returns their count."""
        number = 0
        async for line in lines:
            number += 1
            try:
                if line is None:
                    raise gb.UsageError(LINE_TOO_LONG)
                answer = await session.answer(line)
            except click.exceptions.Exit:
                break
            except gb.GossipbookError as error:
                self.failures += 1
                print_to_stderr(printable(f"line {number}: {error}"))
                answer = Answer([], {"error": str(error)})
            if not print_answer(answer, number, as_json=self.as_json):
                self.failures += 1
                break
        return number


def print_answer(answer: Answer, number: int, *, as_json: bool) -> bool:
    """Print the answer to the line with this number, and return whether stdout has taken it."""
    try:
        if not as_json:
            print_lines(answer.lines)
        elif answer.fields:
            print(json.dumps({"line": number, **answer.fields}), flush=True)
    except BrokenPipeError:  # the reader, such as head(1), has seen enough
        return False
    except OSError as error:
        log.warning("stdout cannot be written: %s", error.strerror)
        return False
    return True


async def read_lines(descriptor: int) -> AsyncGenerator[str | None, None]:
    """Yield the lines of a file descriptor as they arrive, and None for a line that is too long.

    A last line without a line break is included. A thread reads with ``os.read``, and is abandoned
    on cancellation. It avoids ``sys.stdin``, because holding that object's lock would block the
    interpreter's exit.
    """
    read = partial(os.read, descriptor, MAX_LINE_BYTES)
    decoder, newlines = new_decoder(errors="replace"), IncrementalNewlineDecoder(None, True)
    rest = ""
    while chunk := await in_thread(read, abandon_on_cancel=True, needs_event_loop=True):
        # The decoder waits for three bytes, but a first command may be as short as "?".
        is_whole = decoder.encoding is None and len(chunk) < 3 and chunk.endswith(b"\n")
        text = newlines.decode(decoder.decode(chunk, final=is_whole))
        *lines, rest = (rest + text).split("\n")
        for line in lines:
            yield _unless_too_long(line)
        rest = rest[: MAX_LINE_BYTES + 1]
    if rest := rest + decoder.decode(b"", final=True):
        yield _unless_too_long(rest)


def _unless_too_long(line: str) -> str | None:
    return None if len(line.encode()) > MAX_LINE_BYTES else line
