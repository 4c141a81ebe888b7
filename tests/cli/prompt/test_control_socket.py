"""`gossipbook ask`: who is answered, who is not, and that no client costs the peer anything."""

from __future__ import annotations

import json
import os
import socket
import stat
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from cli.desks import ALICE, GENESIS
from click.testing import CliRunner, Result
from support.trio_peers import until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt import control_socket

pytestmark = pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="needs Unix sockets")


@pytest.fixture
def store(tmp_path: Path) -> Path:
    return tmp_path / "me.db"


@asynccontextmanager
async def asked(store: Path) -> AsyncIterator[gb.Peer]:
    async with (
        gb.open_peer(GENESIS, ALICE, store=store, alone=True) as peer,
        control_socket.answer_clients(peer, str(store)),
    ):
        yield peer


async def call(store: Path, *words: str) -> Result:
    arguments = ["ask", str(store), *words]
    return await trio.to_thread.run_sync(partial(CliRunner().invoke, gossipbook, arguments))


def client_of(store: Path) -> socket.socket:
    client = socket.socket(socket.AF_UNIX)
    client.settimeout(10)
    client.connect(f"{store}.socket")
    return client


# ------------------------------------------------------------------ answers


@real_time
async def test_a_command_is_carried_out_by_the_peer_that_runs(store: Path) -> None:
    async with asked(store) as peer:
        placed = await call(store, "buy", "1", "50")
        assert (placed.exit_code, placed.stdout) == (0, "#1 buy 1.0 at 50.0 in BTC-USD: resting\n")
        told = json.loads((await call(store, "--json", "sell 1 50 in BTC-USD")).stdout)
        assert (told["command"], told["order"]["state"]) == ("sell", "filled")
        assert peer.entry_count == 2
        assert (await call(store, "health")).exit_code == 0


@real_time
async def test_a_command_that_fails_exits_with_1_and_the_remedy(store: Path) -> None:
    async with asked(store) as peer:
        for line, words in {
            "buy 1 50.001": "write 50.0 or 50.5",
            "buy 1 -3": "'-3' is no number",
            "byu": "Did you mean 'buy'",
            "quit": f"end its process, {os.getpid()}, with SIGTERM",
            "market ETH-USD": "write `in eth-usd` in each command",
        }.items():
            failed = await call(store, *line.split())
            assert failed.exit_code == 1 and words in failed.stderr, line
            assert words in json.loads((await call(store, "--json", *line.split())).stdout)["error"]
        assert peer.entry_count == 0
        assert "BTC-USD" in (await call(store, "market")).stdout, "others trade where they did"


@real_time
async def test_news_is_gathered_once_somebody_wants_it(store: Path) -> None:
    async with asked(store) as peer:
        assert "from now on" in (await call(store, "news")).stdout
        await call(store, "buy", "1", "50")  # its answer said so
        await peer.submit(gb.LimitOrder("BTC-USD", "sell", price=50, quantity=1))
        await trio.sleep(0.1)
        told = json.loads((await call(store, "news", "--json")).stdout)["news"]
        assert [notice["kind"] for notice in told if notice["kind"] != "final"] == ["trade"]
        assert "nothing new" in (await call(store, "news")).stdout


@real_time
async def test_a_command_that_breaks_does_not_end_the_peer(
    store: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with asked(store) as peer:
        monkeypatch.setattr(gb.Peer, "links", lambda self: 1 / 0)
        assert "the peer's log says how" in (await call(store, "peers")).stderr
        assert "ZeroDivisionError" in caplog.text
        assert (await call(store, "orders")).exit_code == 0 and peer.can_submit


# ------------------------------------------------------------------ nobody answers


def test_without_a_store_or_a_peer_the_client_says_what_to_do(store: Path) -> None:
    result = CliRunner().invoke(gossipbook, ["ask", str(store), "health"])
    assert result.exit_code == 1 and "there is no store" in result.stderr
    store.touch()
    result = CliRunner().invoke(gossipbook, ["ask", str(store), "--json", "health"])
    assert result.exit_code == 1 and "`gossipbook peer --serve" in result.stderr
    assert "no peer answers" in json.loads(result.stdout)["error"]


def test_a_peer_that_hangs_is_told_from_one_that_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_socket, "SILENCE_S", 0.1)
    (tmp_path / "me.db").touch()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "me.db.socket"))
        server.listen()
        with pytest.raises(gb.UsageError, match="hangs"):
            control_socket.exchange(str(tmp_path / "me.db"), "health")


def test_an_answer_that_is_cut_off_warns_of_repeating(tmp_path: Path) -> None:
    async def main() -> None:
        listener = control_socket.listen(str(tmp_path / "me.db.socket"))

        async def die(stream: trio.SocketStream) -> None:
            await stream.receive_some(100)
            await stream.send_all(b'\n{"li')
            await stream.aclose()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, die, [listener])
            with pytest.raises(gb.UsageError, match="before you repeat an order"):
                await trio.to_thread.run_sync(
                    control_socket.exchange, str(tmp_path / "me.db"), "buy 1 50"
                )
            nursery.cancel_scope.cancel()

    trio.run(main)


@pytest.mark.skipif(sys.platform == "win32" or os.geteuid() != 0, reason="needs two users")
def test_a_socket_of_another_user_is_not_believed(tmp_path: Path) -> None:
    (tmp_path / "me.db").touch()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "me.db.socket"))
        server.listen()
        os.chown(tmp_path / "me.db.socket", 12_345, -1)
        with pytest.raises(gb.UsageError, match="belongs to another user"):
            control_socket.exchange(str(tmp_path / "me.db"), "health")


@pytest.mark.skipif(sys.platform == "win32" or os.geteuid() != 0, reason="needs two users")
def test_another_user_is_told_who_may_ask(tmp_path: Path) -> None:
    (tmp_path / "me.db").touch()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "me.db.socket"))
        (tmp_path / "me.db.socket").chmod(0o600)
        os.seteuid(65_534)
        try:
            with pytest.raises(gb.UsageError, match="only the user who runs the peer"):
                control_socket.exchange(str(tmp_path / "me.db"), "health")
        finally:
            os.seteuid(0)


# ------------------------------------------------------------------ the socket


@real_time
async def test_only_the_owner_can_use_the_socket_from_its_first_moment(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    modes: list[int] = []

    class Spy(socket.socket):
        def bind(self, address: object) -> None:
            super().bind(address)  # type: ignore[arg-type]
            modes.append(stat.S_IMODE(os.stat(str(address)).st_mode))

    before = os.umask(0)
    try:
        monkeypatch.setattr(control_socket.socket, "socket", Spy)
        async with asked(store):
            assert modes == [0o600]
            assert os.umask(0) == 0, "and other files are made as before"
    finally:
        os.umask(before)
    assert not Path(f"{store}.socket").exists()


@real_time
async def test_the_socket_of_a_killed_peer_is_replaced(store: Path) -> None:
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(f"{store}.socket")
    async with asked(store):
        assert (await call(store, "health")).exit_code == 0


@real_time
async def test_a_file_of_the_users_is_left_alone_and_the_peer_runs(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    store, file = tmp_path / "me.db", tmp_path / "me.db.socket"
    file.write_text("mine")
    async with asked(store) as peer:
        assert peer.can_submit and "move it away" in caplog.text
    assert file.read_text() == "mine"


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="a way round that Linux has")
@real_time
async def test_a_path_longer_than_a_sockets_address_will_do(tmp_path: Path) -> None:
    folder = tmp_path / ("long" * 30) / "folder"
    folder.mkdir(parents=True)
    (tmp_path / "link.db").symlink_to(folder / "me.db")
    async with asked(folder / "me.db"):
        assert (await call(folder / "me.db", "health")).exit_code == 0
        assert (await call(tmp_path / "link.db", "health")).exit_code == 0, "by any way to it"


@pytest.mark.skipif(
    not control_socket.HAS_PROC_FD, reason="the temporary folder may be too deep elsewhere"
)
@pytest.mark.parametrize("stem", ["a" * 76, "a" * 200, "\N{TEACUP WITHOUT HANDLE}" * 50])
@real_time
async def test_stores_with_long_similar_names_reach_their_own_peers(
    tmp_path: Path, stem: str
) -> None:
    first, second = tmp_path / f"{stem}1.db", tmp_path / f"{stem}2.db"
    async with asked(first) as one, asked(second) as other:
        assert (await call(first, "buy 1 50")).exit_code == 0
        assert (one.entry_count, other.entry_count) == (1, 0)
    assert list(tmp_path.glob("*.socket")) == []


@real_time
async def test_without_proc_a_deep_folder_is_named_as_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_socket, "HAS_PROC_FD", False)
    store = tmp_path / ("long" * 30) / "me.db"
    store.parent.mkdir()
    async with asked(store):
        assert "is too long for a Unix socket" in (await call(store, "health")).stderr


@real_time
async def test_file_in_place_of_the_socket_is_named_as_the_cause(store: Path) -> None:
    Path(f"{store}.socket").touch()
    async with asked(store):
        assert "me.db.socket is not a socket" in (await call(store, "health")).stderr


# ------------------------------------------------------------------ slow and dead clients


@real_time
async def test_a_client_that_leaves_ends_its_command(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_socket, "LIFE_S", 0.01)
    monkeypatch.setattr(control_socket, "MOST_CLIENTS", 1)
    async with asked(store):
        client = client_of(store)
        client.sendall(b"wait seconds 1000\n")
        assert await trio.to_thread.run_sync(client.recv, 1) == b"\n", "a sign of life"
        assert "has not taken the command" in (await call(store, "health")).stderr
        client.close()
        with trio.fail_after(10):
            while (await call(store, "health")).exit_code:
                await trio.sleep(0.01)


@real_time
async def test_a_silent_or_endless_client_is_dropped(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with asked(store) as peer:
        with client_of(store) as endless, pytest.raises(OSError):
            await trio.to_thread.run_sync(endless.sendall, b"x" * 10_000_000)
        monkeypatch.setattr(control_socket, "PATIENCE_S", 0.01)
        with client_of(store) as silent:
            assert await trio.to_thread.run_sync(silent.recv, 1) == b""
        with client_of(store) as deaf:  # and takes no answer
            deaf.sendall(b"help\n" * 100)
        await until(lambda: peer.can_submit, "the peer goes on")
