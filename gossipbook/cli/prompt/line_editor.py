"""The prompt at a terminal: editing, history, completion, and news above the line being typed.

prompt_toolkit runs an asyncio loop of its own, so it reads lines in a worker thread. The terminal
is left as it was, also when the program is told to end.

Ctrl-C clears the line; in an empty one, twice, it leaves; while a command runs it ends the command.
Ctrl-D leaves.
"""

import signal
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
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
from gossipbook.cli.common.output import Line, say
from gossipbook.cli.prompt.session import Session

REFRESH_S = 0.5
COST_FACTOR = 50  # so refreshing the toolbar takes a fiftieth of the time, however large the books
RESTORING_S = 1.0  # for the terminal to become what it was when the program is told to end


async def talk_at_terminal(peer: gb.Peer, remarks: Sequence[str], store: str) -> None:
    """Introduce the peer, and carry out what is typed until the user leaves."""
    with patch_stdout(raw=True):  # what is printed appears above the line that is being typed
        session = Session(peer, store, lambda notice: say([notice.line]))
        say((await session.answer("whoami")).lines)
        say([Line(f"store    {store}: {peer.entry_count:,} entries"), *map(Line, remarks)])
        say(Line(f"DAMAGED: {damage}", "loud") for damage in peer.damage)
        say([Line("`help` lists the commands", "dim")])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(session.news.watch)
            await LineEditor(session, f"{store}.history").run()
            nursery.cancel_scope.cancel()
        say([Line("saying goodbye", "dim")])


class LineEditor(Completer):
    """One user at one terminal. ``history`` names a file for the lines of all sessions; only its
    owner may read it. If it cannot be written, the lines are kept in memory."""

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
        """Read and carry out commands until the user leaves."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._refresh_toolbar)
            stays, interrupted = True, False
            while stays:
                try:
                    stays = await self._carry_out(await self._read())
                    interrupted = False
                except EOFError:
                    stays = False
                except KeyboardInterrupt:
                    stays, interrupted = not interrupted, True
                    say([Line("Ctrl-C once more leaves; so does Ctrl-D", "dim")] * stays)
            nursery.cancel_scope.cancel()

    async def _carry_out(self, line: str) -> bool:
        """Carry out a line. False if the user leaves. Ctrl-C ends the command, and not the peer."""
        with trio.open_signal_receiver(signal.SIGINT) as interrupts:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._interrupt, interrupts, nursery.cancel_scope)
                try:
                    say((await self._session.answer(line)).lines)
                except click.exceptions.Exit:
                    return False
                except gb.GossipbookError as error:
                    say([Line(str(error), "bad")])
                finally:
                    nursery.cancel_scope.cancel()
        return True

    async def _interrupt(self, interrupts: AsyncIterator[int], command: trio.CancelScope) -> None:
        async for _ in interrupts:
            command.cancel()
            say([Line("interrupted", "bad")])

    async def _read(self) -> str:
        """The next line. Raises KeyboardInterrupt for Ctrl-C, and EOFError for Ctrl-D."""
        app, is_reading = self.prompt.app, True

        def read() -> str:
            nonlocal is_reading
            try:
                return self.prompt.prompt(f"{self._session.market}> ", handle_sigint=False)
            finally:
                is_reading = False

        def end() -> None:
            with suppress(Exception):  # it has ended by itself meanwhile
                app.exit(exception=EOFError)

        await trio.lowlevel.checkpoint_if_cancelled()  # the thread starts for sure from here on
        try:
            return await trio.to_thread.run_sync(read, abandon_on_cancel=True)
        except trio.Cancelled:
            with trio.CancelScope(deadline=trio.current_time() + RESTORING_S, shield=True):
                while is_reading:  # its loop may not have begun yet
                    if (loop := app.loop) is not None:
                        with suppress(RuntimeError):  # closed just now
                            loop.call_soon_threadsafe(end)
                    await trio.sleep(0.01)
            raise

    def get_completions(self, document: Document, complete_event: object) -> Iterator[Completion]:
        """The session's completions. prompt_toolkit calls this in its own thread, not trio's."""
        text = document.text_before_cursor
        typed, offered = trio.from_thread.run_sync(self._session.complete, text)
        for item in offered:
            yield Completion(item.value, start_position=-len(typed), display_meta=item.help)

    async def _refresh_toolbar(self) -> None:
        while True:
            started_s = perf_counter()
            self._toolbar = self._session.summary()
            await trio.sleep(max(REFRESH_S, COST_FACTOR * (perf_counter() - started_s)))
