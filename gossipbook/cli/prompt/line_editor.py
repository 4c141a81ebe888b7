"""The prompt at a terminal: line editing, history, completion and notifications.

prompt_toolkit runs its own asyncio loop, so lines are read in a worker thread. The terminal's state
is restored on exit, including on a signal.

Ctrl-C clears the line, or interrupts the running command. Ctrl-D exits, as does Ctrl-C twice on an
empty line.

The prompt follows to the next round only while it waits at an empty line. So a line always runs in
the market in which it was begun, even if it was typed ahead during another command.
"""

import asyncio
import signal
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, redirect_stdout, suppress
from dataclasses import dataclass, field
from pathlib import Path
from time import perf_counter

import click
import trio
from prompt_toolkit import PromptSession
from prompt_toolkit.application import get_app
from prompt_toolkit.completion import Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.filters import Condition
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.key_binding import KeyBindings
from prompt_toolkit.patch_stdout import patch_stdout
from prompt_toolkit.shortcuts import CompleteStyle
from prompt_toolkit.styles import Style

import gossipbook as gb
from gossipbook.cli.common.output import Line, print_lines
from gossipbook.cli.prompt.session import Session
from gossipbook.peer import inspection
from gossipbook.util.terminal import unescaped
from gossipbook.util.threads import in_thread

REFRESH_S = 0.5
FOLLOW_S = 0.5  # between checks for the next round; input that was typed ahead is read by then
COST_FACTOR = 50  # limits toolbar refreshes to 2 % of the time, however large the books are
RESTORE_TIMEOUT_S = 1.0  # how long cancellation waits for the terminal to be restored


@dataclass
class Terminal:
    """A prompt front end that reads commands with a line editor, and prints notices at once."""

    store: str
    market: str | None = None
    _session: Session = field(init=False)

    @asynccontextmanager
    async def open(self, peer: gb.Peer) -> AsyncIterator[None]:
        """Begin the session, which prints news from now on. Call ``run`` inside the block."""
        self._session = Session(
            peer, self.store, lambda notice: print_lines([notice.line]), market=self.market
        )
        async with self._session.news.watching_orders():
            yield

    async def run(self, peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        await run_at_terminal(self._session, startup_messages)


async def run_at_terminal(session: Session, startup_messages: Sequence[str]) -> None:
    """Print the peer id and the startup messages, then run commands until the user exits."""
    peer, store = session.peer, session.store
    with (
        redirect_stdout(unescaped(sys.stdout)),  # the editor draws with control sequences
        patch_stdout(raw=True),  # output appears above the line that is being typed
    ):
        session.selection.begin()
        print_lines((await session.answer("whoami")).lines)
        print_lines(
            [
                Line(f"store    {store}: {inspection.entry_count(peer):,} entries"),
                *map(Line, startup_messages),
            ]
        )
        print_lines(Line(f"DAMAGED: {damage}", "loud") for damage in peer.damage)
        print_lines([Line("`help` lists the commands", "dim")])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(session.news.watch_at_terminal)
            await LineEditor(session, f"{store}.history").run()
            nursery.cancel_scope.cancel()
        print_lines([Line("disconnecting", "dim")])


class LineEditor(Completer):
    """The line editor of one terminal session.

    ``history`` is the path of the command history, which only its owner may read. If that file
    cannot be written, the history is kept in memory.
    """

    def __init__(self, session: Session, history: str) -> None:
        self._session = session
        self._toolbar = ""
        lines: History = InMemoryHistory()
        with suppress(OSError):
            Path(history).touch(0o600)
            lines = FileHistory(history)
        keys, typing = KeyBindings(), Condition(lambda: bool(get_app().current_buffer.text))
        keys.add("c-c", filter=typing)(lambda event: event.current_buffer.reset())
        self.prompt: PromptSession[str] = PromptSession(
            history=lines,
            completer=self,
            complete_while_typing=False,
            complete_style=CompleteStyle.MULTI_COLUMN,
            bottom_toolbar=lambda: self._toolbar,
            key_bindings=keys,
            refresh_interval=REFRESH_S,
            style=Style.from_dict({"bottom-toolbar": "noreverse"}),
        )

    async def run(self) -> None:
        """Read and run commands until the user exits."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._refresh_toolbar)
            keeps_running, interrupted = True, False
            while keeps_running:
                try:
                    keeps_running = await self._execute(await self._read())
                    interrupted = False
                except EOFError:
                    keeps_running = False
                except KeyboardInterrupt:
                    keeps_running, interrupted = not interrupted, True
                    print_lines(
                        [Line("press Ctrl-C again, or Ctrl-D, to exit", "dim")] * keeps_running
                    )
            nursery.cancel_scope.cancel()

    async def _execute(self, line: str) -> bool:
        """Run a command, and return False if the user exits. Ctrl-C cancels only the command."""
        with trio.open_signal_receiver(signal.SIGINT) as interrupts:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._interrupt, interrupts, nursery.cancel_scope)
                try:
                    print_lines((await self._session.answer(line)).lines)
                except click.exceptions.Exit:
                    return False
                except gb.GossipbookError as error:
                    print_lines([Line(str(error), "bad")])
                finally:
                    nursery.cancel_scope.cancel()
        return True

    async def _interrupt(self, interrupts: AsyncIterator[int], command: trio.CancelScope) -> None:
        async for _ in interrupts:
            command.cancel()
            print_lines([Line("interrupted", "bad")])

    async def _read(self) -> str:
        """Return the next line. Raises KeyboardInterrupt for Ctrl-C, and EOFError for Ctrl-D."""
        app, is_reading = self.prompt.app, True

        def follow() -> None:
            app.create_background_task(self._follow_rounds())

        def read() -> str:
            nonlocal is_reading
            try:
                return self.prompt.prompt(
                    lambda: f"{self._session.market}> ", pre_run=follow, handle_sigint=False
                )
            finally:
                is_reading = False

        def end() -> None:
            with suppress(Exception):  # the application may have exited already
                app.exit(exception=EOFError)

        await trio.lowlevel.checkpoint_if_cancelled()  # after this, the thread is certain to start
        try:
            return await in_thread(read, abandon_on_cancel=True, needs_event_loop=True)
        except trio.Cancelled:
            with trio.CancelScope(deadline=trio.current_time() + RESTORE_TIMEOUT_S, shield=True):
                while is_reading:  # the thread's event loop may not have started yet
                    if (loop := app.loop) is not None:
                        with suppress(RuntimeError):  # the loop has just closed
                            loop.call_soon_threadsafe(end)
                    await trio.sleep(0.01)
            raise

    async def _follow_rounds(self) -> None:
        """Follow to the next round while the line is empty. This runs in the editor's loop, which
        handles no key between the check of the line and the change of the market.
        """
        app = self.prompt.app
        while True:
            await asyncio.sleep(FOLLOW_S)
            if not (self.prompt.default_buffer.text or app.layout.is_searching or app.is_done):
                trio.from_thread.run_sync(self._follow)

    def _follow(self) -> None:
        last = self._session.market
        if self._session.selection.follow():
            print_lines([Line(f"{last} is over; now trading in {self._session.market}", "good")])
            self.prompt.app.invalidate()

    def get_completions(self, document: Document, complete_event: object) -> Iterator[Completion]:
        """Yield the session's completions. prompt_toolkit calls this outside trio's thread."""
        text = document.text_before_cursor
        typed, offered = trio.from_thread.run_sync(self._session.complete, text)
        for item in offered:
            yield Completion(item.value, start_position=-len(typed), display_meta=item.help)

    async def _refresh_toolbar(self) -> None:
        while True:
            started_s = perf_counter()
            self._toolbar = self._session.summary()
            await trio.sleep(max(REFRESH_S, COST_FACTOR * (perf_counter() - started_s)))
