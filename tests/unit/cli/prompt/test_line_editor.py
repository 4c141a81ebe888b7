"""The terminal prompt, driven by a simulated keyboard: editing, history, signals and exit."""

import os
import signal
import stat
import threading
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import trio
from prompt_toolkit.application import create_app_session
from prompt_toolkit.history import FileHistory
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.output import DummyOutput
from support.trio_peers import keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.cli.prompt import line_editor
from gossipbook.cli.prompt.line_editor import LineEditor
from gossipbook.cli.prompt.session import Session

pytestmark = real_time

GENESIS = gb.Genesis("terminal", [gb.Market("ONE"), gb.Market("TWO")])
CTRL_C, CTRL_D, ENTER = "\x03", "\x04", "\r"


@dataclass
class Terminal:
    """A simulated terminal: its editor, its keyboard, and the lines that it has displayed."""

    editor: LineEditor
    peer: gb.Peer
    keyboard: Any
    shown: list[str]
    ended: trio.Event

    async def type(self, text: str, *, until_shown: str | None = None) -> None:
        self.keyboard.send_text(text)
        if until_shown is not None:
            await until(
                lambda: any(until_shown in line for line in self.shown),
                f"{until_shown!r} in {self.shown}",
                within_s=60,
            )


@asynccontextmanager
async def open_terminal(
    history: Path = Path(os.devnull), genesis: gb.Genesis = GENESIS
) -> AsyncIterator[Terminal]:
    shown: list[str] = []
    ended = trio.Event()
    with (
        create_pipe_input() as keyboard,
        create_app_session(keyboard, DummyOutput()),
        patch.object(
            line_editor, "print_lines", lambda lines: shown.extend(line.text for line in lines)
        ),
        patch.object(line_editor, "RESTORE_TIMEOUT_S", 60.0),  # the machine may be busy
    ):
        async with gb.open_peer(genesis, keypair(1)) as peer, trio.open_nursery() as nursery:
            session = Session(peer)
            session.selection.begin()
            editor = LineEditor(session, str(history))

            async def run() -> None:
                await editor.run()
                ended.set()

            nursery.start_soon(run)
            with trio.fail_after(120):
                await until(lambda: editor.prompt.app.is_running, "it reads a line", within_s=60)
                yield Terminal(editor, peer, keyboard, shown, ended)
            nursery.cancel_scope.cancel()


async def test_typed_commands_run_and_errors_are_shown() -> None:
    async with open_terminal() as terminal:
        await terminal.type("buy 1 50" + ENTER, until_shown="#1 buy 1 at 50 in ONE: resting")
        await terminal.type("byu" + ENTER, until_shown="Did you mean 'buy'?")
        await terminal.type("cancel #1" + ENTER, until_shown="#1 buy 1 at 50 in ONE: cancelled")
        await terminal.type("quit" + ENTER)
        await terminal.ended.wait()
        assert terminal.peer.entry_count == 2


@pytest.mark.parametrize(
    ("states", "selected"),
    [
        ("open open open", "A"),
        ("halted open open", "B"),
        ("closed pre-open open", "C"),
        ("pre-open open open", "A"),
        ("halted closed halted", "A"),
    ],
)
async def test_only_a_terminal_leaves_a_closed_first_market(states: str, selected: str) -> None:
    hours = {
        "open": {},
        "pre-open": {"opens": datetime(2999, 1, 1, tzinfo=UTC)},
        "closed": {"closes": datetime(2020, 1, 1, tzinfo=UTC)},
        "halted": {"closes": gb.HALTED},
    }
    symbols = dict(zip("ABC", states.split(), strict=True))
    markets = [gb.Market(symbol, **hours[state]) for symbol, state in symbols.items()]
    async with gb.open_peer(gb.Genesis("rounds", markets), keypair(1)) as peer:
        with (
            patch.object(line_editor, "LineEditor", autospec=True) as editor,
            create_app_session(output=DummyOutput()),
        ):
            await line_editor.run_at_terminal(Session(peer, "me.db"), [])
        assert (editor.call_args.args[0].market, Session(peer).market) == (selected, "A")


@pytest.mark.long
@pytest.mark.parametrize("is_typed_ahead", [False, True])
async def test_prompt_follows_to_next_round_after_the_line_that_was_begun_in_the_last(
    is_typed_ahead: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(line_editor, "FOLLOW_S", 0.001)
    own = keypair(1).peer_id
    genesis = gb.Genesis("class", [gb.Market("MUG-1")], [own], witnesses=[own])
    async with open_terminal(genesis=genesis) as terminal:
        peer, line = terminal.peer, terminal.editor.prompt.default_buffer
        if is_typed_ahead:
            usual = signal.getsignal(signal.SIGINT)
            await terminal.type("wait peers 1 within 120" + ENTER)
            await until(lambda: signal.getsignal(signal.SIGINT) != usual, "it waits", within_s=60)
        await terminal.type("buy 1 5")
        await until(lambda: is_typed_ahead or line.text == "buy 1 5", "it is typed", within_s=60)
        for market in (gb.Market("MUG-1", closes=gb.HALTED), gb.Market("MUG-2")):
            await peer.approve(gb.ListMarket(market), wait=True)
        if is_typed_ahead:
            os.kill(os.getpid(), signal.SIGINT)
        await until(lambda: line.text == "buy 1 5", "the line is shown", within_s=60)
        await trio.sleep(0.05)  # many checks for the next round
        await terminal.type("0" + ENTER, until_shown="MUG-1 is over; now trading in MUG-2")
        assert "buy 1 at 50 in MUG-1: REJECTED" in "".join(terminal.shown)
        await terminal.type("buy 2 7" + ENTER, until_shown="buy 2 at 7 in MUG-2: resting")
        assert terminal.editor.prompt.message() == "MUG-2> "


async def test_tab_completes_command_name() -> None:
    async with open_terminal() as terminal:
        await terminal.type("whoa\t")
        line = terminal.editor.prompt.default_buffer
        await until(lambda: line.text == "whoami", "it is completed", within_s=60)
        await terminal.type(ENTER, until_shown=terminal.peer.peer_id.hex())


async def test_ctrl_d_exits() -> None:
    async with open_terminal() as terminal:
        await terminal.type(CTRL_D)
        await terminal.ended.wait()


async def test_ctrl_c_clears_line_and_exits_when_repeated() -> None:
    async with open_terminal() as terminal:
        await terminal.type("buy 1 5" + CTRL_C + "market" + ENTER, until_shown="trading in ONE")
        assert terminal.peer.entry_count == 0
        await terminal.type(CTRL_C, until_shown="press Ctrl-C again")
        assert not terminal.ended.is_set()
        await terminal.type("market two" + ENTER, until_shown="trading in TWO")
        terminal.shown.clear()
        await terminal.type(CTRL_C, until_shown="press Ctrl-C again")
        await terminal.type(CTRL_C)
        await terminal.ended.wait()


async def test_sigint_cancels_running_command_only() -> None:
    async with open_terminal() as terminal:
        usual = signal.getsignal(signal.SIGINT)
        await terminal.type("wait peers 1" + ENTER)
        await until(lambda: signal.getsignal(signal.SIGINT) != usual, "a command runs", within_s=60)
        os.kill(os.getpid(), signal.SIGINT)
        await terminal.type("market" + ENTER, until_shown="trading in ONE")
        assert "interrupted" in terminal.shown and not terminal.ended.is_set()


async def test_cancellation_restores_terminal() -> None:
    async with open_terminal() as terminal:
        await terminal.type("market" + ENTER, until_shown="trading in ONE")
        await until(lambda: terminal.editor.prompt.app.is_running, "it reads a line", within_s=60)
    assert not terminal.editor.prompt.app.is_running


@pytest.mark.long
async def test_cancellation_during_reader_startup_stops_reader_thread() -> None:
    # A surviving thread would consume the next input, here that of the next test.
    async with open_terminal() as terminal:
        began, ended, prompt = threading.Event(), threading.Event(), terminal.editor.prompt.prompt

        def slowly(*arguments: Any, **options: Any) -> str:
            began.set()
            time.sleep(0.2)
            try:
                return prompt(*arguments, **options)
            finally:
                ended.set()

        terminal.editor.prompt.prompt = slowly
        await terminal.type("market" + ENTER, until_shown="trading in ONE")
        await until(began.is_set, "a thread begins to read", within_s=60)
    assert ended.is_set()


async def test_history_file_is_private_and_persistent(tmp_path: Path) -> None:
    path = tmp_path / "alice.db.history"
    async with open_terminal(path) as terminal:
        await terminal.type("market two" + ENTER, until_shown="trading in TWO")
        await terminal.type("quit" + ENTER)
        await terminal.ended.wait()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert "+market two" in path.read_text()
    assert list(FileHistory(str(path)).load_history_strings()) == ["quit", "market two"]


@pytest.mark.long
async def test_unwritable_history_falls_back_to_memory(tmp_path: Path) -> None:
    async with open_terminal(tmp_path / "nowhere" / "history") as terminal:
        await terminal.type("market two" + ENTER, until_shown="trading in TWO")
