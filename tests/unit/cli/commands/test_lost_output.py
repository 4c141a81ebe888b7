"""A message that cannot be printed ends neither a running peer nor its departure."""

import errno
import io
import json
import logging
import os
import subprocess
import sys
from contextlib import redirect_stderr, redirect_stdout

import pytest
import trio
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.common import logs
from gossipbook.cli.prompt.pipe import Pipe
from gossipbook.cli.prompt.session import Session

GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
LOG = logging.getLogger("gossipbook")


class Failing(io.StringIO):
    def __init__(self, code):
        super().__init__()
        self._code = code

    def write(self, text):
        super().write(text)  # raises TypeError for bytes, by which click recognizes a text stream
        raise OSError(self._code, os.strerror(self._code))


def closed():
    with io.StringIO() as stream:
        return stream


STREAMS = {
    "no reader": lambda: Failing(errno.EPIPE),
    "full disk": lambda: Failing(errno.ENOSPC),
    "hung up": lambda: Failing(errno.EIO),
    "closed": closed,
    "missing": lambda: None,
    "only ASCII": lambda: io.TextIOWrapper(io.BytesIO(), "ascii"),
}


async def pipe_into_peer(*commands, as_json):
    """Return the number of failed lines, and the prices of the orders that were placed."""
    pipe = Pipe(None, as_json=as_json)
    sender, lines = trio.open_memory_channel(len(commands))
    with sender:
        for command in commands:
            sender.send_nowait(command)
    async with gb.open_peers(GENESIS, 1) as (peer,):
        await pipe.answer(Session(peer, ""), lines)
        return pipe.failures, [order.price for order in peer.orders("TEA")]


@pytest.mark.parametrize("kind", STREAMS)
@virtual_time
async def test_commands_continue_after_an_error_that_cannot_be_printed(kind):
    with redirect_stderr(STREAMS[kind]()), redirect_stdout(io.StringIO()) as stdout:
        assert await pipe_into_peer("thé", "buy 1 50", as_json=True) == (1, [50])
    assert [json.loads(line)["line"] for line in stdout.getvalue().splitlines()] == [1, 2]


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize("kind", ["no reader", "full disk", "hung up"])
@virtual_time
async def test_answer_that_cannot_be_printed_ends_only_the_input(kind, as_json):
    with redirect_stdout(STREAMS[kind]()):
        assert await pipe_into_peer("buy 1 50", "buy 1 51", as_json=as_json) == (1, [50])


@pytest.mark.parametrize("kind", STREAMS)
def test_log_line_that_cannot_be_printed_is_dropped(kind, capsys):
    logs.configure("info", as_json=False, file=None)
    with redirect_stderr(STREAMS[kind]()):
        LOG.warning("thé")
    LOG.warning("tea")
    stdout, stderr = capsys.readouterr()
    assert stdout == "" and [line.split()[-1] for line in stderr.splitlines()] == ["tea"]


@pytest.mark.parametrize("gets_hangup", [False, True])
def test_log_goes_to_stderr_while_its_file_cannot_be_reopened(gets_hangup, tmp_path, capsys):
    file = tmp_path / "logs" / "peer.log"
    file.parent.mkdir()
    logs.configure("info", as_json=False, file=str(file))
    file.parent.rename(tmp_path / "rotated")
    if gets_hangup:
        logs.reopen()
    LOG.warning("meanwhile")
    file.parent.mkdir()
    LOG.warning("afterwards")
    failure, line = capsys.readouterr().err.splitlines()
    assert "peer.log cannot be written" in failure and line.endswith("meanwhile")
    assert file.read_text().endswith("afterwards\n")


@pytest.mark.long
def test_host_whose_greeting_and_log_have_no_reader_exits_normally(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    command = sys.executable, "-m", "gossipbook", "start", "--as", "ann", "--listen", "127.0.0.1:0"
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as dead:
        done = subprocess.run(
            command, input=b"quit\n", stdout=dead, stderr=dead, cwd=tmp_path, timeout=60
        )
    assert done.returncode == 0
