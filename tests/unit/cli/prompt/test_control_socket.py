"""`gossipbook ask` and the control socket: replies, errors, permissions and faulty clients."""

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
from click.testing import CliRunner, Result
from support.trio_peers import until
from support.virtual_time import real_time
from unit.cli.desks import ALICE, GENESIS

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt import control_socket

pytestmark = pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="needs Unix sockets")


@pytest.fixture
def store(tmp_path: Path) -> Path:
    return tmp_path / "me.db"


@asynccontextmanager
async def serving(store: Path) -> AsyncIterator[gb.Peer]:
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
async def test_ask_runs_command_on_running_peer(store: Path) -> None:
    async with serving(store) as peer:
        placed = await call(store, "buy", "1", "50", "in", "BTC-USD")
        assert (placed.exit_code, placed.stdout) == (0, "#1 buy 1.0 at 50.0 in BTC-USD: resting\n")
        reply = json.loads((await call(store, "--json", "sell 1 50 in BTC-USD")).stdout)
        assert (reply["command"], reply["order"]["state"]) == ("sell", "filled")
        assert peer.entry_count == 2
        assert (await call(store, "health")).exit_code == 0


@real_time
async def test_reference_that_begins_with_a_dash_is_no_option_of_ask(store: Path) -> None:
    async with serving(store) as peer:
        await call(store, "buy", "1", "50", "ref", "-Zh3k", "in", "BTC-USD")
        await call(store, "--", "buy", "1", "50", "ref", "--json", "in", "BTC-USD")
        await call(store, "buy", "1", "50", "ref", "-h", "in", "BTC-USD")
        assert [order.ref for order in peer.orders()] == ["-Zh3k", "--json", "-h"]


@pytest.mark.parametrize("arguments", [["-h"], ["me.db", "-h"]])
def test_ask_prints_its_help_for_h_before_the_command(arguments: list[str]) -> None:
    result = CliRunner().invoke(gossipbook, ["ask", *arguments])
    assert result.exit_code == 0 and "Run a prompt COMMAND" in result.stdout


@real_time
async def test_failing_command_exits_with_1_and_remedy(store: Path) -> None:
    async with serving(store) as peer:
        for line, words in {
            "buy 1 50": "no market is selected, because the network has several; add `in SYMBOL`",
            "buy 1 50.001 in BTC-USD": "write 50.0 or 50.5",
            "buy 1 -3 in BTC-USD": "'-3' is not a number",
            "byu": "Did you mean 'buy'",
            "quit": f"stop its process, {os.getpid()}, with SIGTERM",
            "market ETH-USD": "write `in eth-usd` in each command",
        }.items():
            failed = await call(store, *line.split())
            assert failed.exit_code == 1 and words in failed.stderr, line
            assert words in json.loads((await call(store, "--json", *line.split())).stdout)["error"]
        assert peer.entry_count == 0
        assert "no market is selected" in (await call(store, "market")).stderr


@real_time
async def test_notifications_are_collected_after_first_news_command(store: Path) -> None:
    async with serving(store) as peer:
        assert "from now on" in (await call(store, "news")).stdout
        await call(store, "buy 1 50 in BTC-USD")  # already reported in the answer
        await peer.submit(gb.LimitOrder("BTC-USD", "sell", price=50, quantity=1))
        await trio.sleep(0.1)
        reply = json.loads((await call(store, "news", "--json")).stdout)["news"]
        assert [notice["kind"] for notice in reply if notice["kind"] != "final"] == ["trade"]
        assert "nothing new" in (await call(store, "news")).stdout


@real_time
async def test_exception_in_command_does_not_stop_peer(
    store: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving(store) as peer:
        monkeypatch.setattr(gb.Peer, "links", lambda self: 1 / 0)
        assert "see the peer's log" in (await call(store, "peers")).stderr
        assert "ZeroDivisionError" in caplog.text
        assert (await call(store, "orders")).exit_code == 0 and peer.can_submit


# ------------------------------------------------------------------ no answer


def test_missing_store_or_peer_is_reported_with_remedy(store: Path) -> None:
    result = CliRunner().invoke(gossipbook, ["ask", str(store), "health"])
    assert result.exit_code == 1 and "there is no store" in result.stderr
    store.touch()
    result = CliRunner().invoke(gossipbook, ["ask", str(store), "--json", "health"])
    assert result.exit_code == 1 and "`gossipbook peer --serve" in result.stderr
    assert "has no open control socket" in json.loads(result.stdout)["error"]


@real_time
async def test_error_for_a_running_python_peer_names_that_cause(store: Path) -> None:
    async with gb.open_peer(GENESIS, ALICE, store=store):
        with pytest.raises(gb.UsageError, match="or runs in a Python program, which opens none"):
            control_socket.exchange(str(store), "health")


def test_client_times_out_on_hanging_peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(control_socket, "HEARTBEAT_TIMEOUT_S", 0.1)
    (tmp_path / "me.db").touch()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "me.db.socket"))
        server.listen()
        with pytest.raises(gb.UsageError, match="hangs"):
            control_socket.exchange(str(tmp_path / "me.db"), "health")


def test_error_for_truncated_reply_advises_checking_the_orders(tmp_path: Path) -> None:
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
def test_socket_owned_by_another_user_is_refused(tmp_path: Path) -> None:
    (tmp_path / "me.db").touch()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "me.db.socket"))
        server.listen()
        os.chown(tmp_path / "me.db.socket", 12_345, -1)
        with pytest.raises(gb.UsageError, match="belongs to another user"):
            control_socket.exchange(str(tmp_path / "me.db"), "health")


@pytest.mark.skipif(sys.platform == "win32" or os.geteuid() != 0, reason="needs two users")
def test_permission_error_explains_who_may_connect(tmp_path: Path) -> None:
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
async def test_socket_is_created_with_owner_only_permissions(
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
        async with serving(store):
            assert modes == [0o600]
            assert os.umask(0) == 0, "the umask is restored"
    finally:
        os.umask(before)
    assert not Path(f"{store}.socket").exists()


@real_time
async def test_stale_socket_is_replaced(store: Path) -> None:
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(f"{store}.socket")
    async with serving(store):
        assert (await call(store, "health")).exit_code == 0


@real_time
async def test_regular_file_at_socket_path_is_preserved(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    store, file = tmp_path / "me.db", tmp_path / "me.db.socket"
    file.write_text("mine")
    async with serving(store) as peer:
        assert peer.can_submit and "move it elsewhere" in caplog.text
    assert file.read_text() == "mine"


@pytest.fixture(params=sorted({False, control_socket.HAS_PROC_FD}))
def with_and_without_procfs(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_socket, "HAS_PROC_FD", request.param)


@pytest.mark.usefixtures("with_and_without_procfs")
@real_time
async def test_store_path_may_exceed_socket_address_limit(tmp_path: Path) -> None:
    folder = tmp_path / ("long" * 30) / "folder"
    folder.mkdir(parents=True)
    (tmp_path / "link.db").symlink_to(folder / "me.db")
    async with serving(folder / "me.db"):
        assert (await call(folder / "me.db", "health")).exit_code == 0
        assert (await call(tmp_path / "link.db", "health")).exit_code == 0, "through a symlink"


@pytest.mark.usefixtures("with_and_without_procfs")
@pytest.mark.parametrize("stem", ["a" * 76, "a" * 200, "\N{TEACUP WITHOUT HANDLE}" * 50])
@real_time
async def test_stores_with_long_similar_names_get_distinct_sockets(
    tmp_path: Path, stem: str
) -> None:
    first, second = tmp_path / f"{stem}1.db", tmp_path / f"{stem}2.db"
    async with serving(first) as peer, serving(second) as other:
        assert (await call(first, "buy 1 50 in BTC-USD")).exit_code == 0
        assert (peer.entry_count, other.entry_count) == (1, 0)
    assert list(tmp_path.glob("*.socket")) == []


@real_time
async def test_overlong_socket_path_is_reported_if_no_link_can_be_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    store = tmp_path / ("long" * 30) / "me.db"
    store.parent.mkdir()
    async with serving(store):
        monkeypatch.setattr(control_socket, "HAS_PROC_FD", False)
        monkeypatch.setattr(control_socket, "LINK_FOLDER", str(tmp_path / "absent"))
        assert "is too long for a Unix socket" in (await call(store, "health")).stderr
    async with serving(store.with_name("other.db")):
        assert "is too long for a Unix socket" in caplog.text


def test_longest_socket_name_fits_macos_through_a_link_that_is_then_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_socket, "HAS_PROC_FD", False)
    file = tmp_path / ("a" * control_socket.MAX_NAME_BYTES)
    file.touch()
    with control_socket.address_of(str(file)) as address:
        assert len(address) <= 103 and file.samefile(address)
    assert file.exists() and not Path(address).parents[1].exists()


@real_time
async def test_file_at_socket_path_is_reported_to_client(store: Path) -> None:
    Path(f"{store}.socket").touch()
    async with serving(store):
        assert "me.db.socket is not a socket" in (await call(store, "health")).stderr


# ------------------------------------------------------------------ slow and dead clients


@real_time
async def test_command_is_cancelled_when_its_client_disconnects(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_socket, "HEARTBEAT_S", 0.01)
    monkeypatch.setattr(control_socket, "MAX_CLIENTS", 1)
    async with serving(store):
        client = client_of(store)
        client.sendall(b"wait seconds 1000\n")
        assert await trio.to_thread.run_sync(client.recv, 1) == b"\n", "a heartbeat"
        assert "did not accept the command" in (await call(store, "health")).stderr
        client.close()
        with trio.fail_after(10):
            while (await call(store, "health")).exit_code:
                await trio.sleep(0.01)


@real_time
async def test_silent_or_flooding_client_is_dropped(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(store) as peer:
        with client_of(store) as endless, pytest.raises(OSError):
            await trio.to_thread.run_sync(endless.sendall, b"x" * 10_000_000)
        monkeypatch.setattr(control_socket, "CLIENT_TIMEOUT_S", 0.01)
        with client_of(store) as silent:
            assert await trio.to_thread.run_sync(silent.recv, 1) == b""
        with client_of(store) as deaf:  # never reads the answer
            deaf.sendall(b"help\n" * 100)
        await until(lambda: peer.can_submit, "the peer can still submit")


# ------------------------------------------------------------------ long commands

TOO_LONG = "the command is too long and was not run: it has more than 65,536 bytes; split it"


@pytest.mark.long
@real_time
async def test_ask_refuses_command_beyond_the_limit_in_bytes(store: Path) -> None:
    async with serving(store):
        assert (await call(store, "#" + "x" * 65_535)).exit_code == 0
        for words in ["#" + "x" * 65_536], ["#" + "é" * 32_768], ["cancel", *["#1"] * 100_000]:
            refused = await call(store, *words)
            assert refused.exit_code == 1 and TOO_LONG in refused.stderr
            assert "again" not in refused.stderr


@real_time
async def test_peer_answers_that_a_line_is_too_long_and_runs_no_part_of_it(store: Path) -> None:
    async with serving(store) as peer:
        for ending in b"\n", b"":
            with client_of(store) as client, client.makefile("rb") as replies:
                await trio.to_thread.run_sync(client.sendall, b"buy 1 50".ljust(65_537) + ending)
                assert TOO_LONG.encode() in await trio.to_thread.run_sync(replies.readline)
        assert peer.entry_count == 0
