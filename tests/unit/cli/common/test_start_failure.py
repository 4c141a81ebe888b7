"""Startup failures of a peer: the one-line error, the exit status, and systemd notifications."""

import errno
import gc
import os
import socket
import sqlite3
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from support.loopback import loopback_only
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt.pipe import Pipe
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.services import lan, systemd
from gossipbook.storage.sqlite import database, files

pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs flock and Unix sockets")

Start = Callable[..., Result]
LISTENERS = ["--listen", "--web", "--metrics"]


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    """Run `gossipbook peer` in this process. If the peer starts, it exits at once."""

    async def leave(*arguments: object) -> None:
        pass

    monkeypatch.setattr(Pipe, "run", leave)
    monkeypatch.chdir(tmp_path)
    gb.Genesis("tea", [gb.Market("TEA")]).save("tea.network")
    keypair(1).save("me.key")
    call = ["peer", "--network", "tea.network", "--key", "me.key", "--store", "me.db"]
    call += ["--alone", "--log-level", "error"]

    monkeypatch.setattr(gc, "collect", lambda: 0)  # slow in a process full of tests
    monkeypatch.setattr(gc, "freeze", lambda: None)
    return lambda *options: CliRunner().invoke(
        gossipbook, [*call, *options], catch_exceptions=False
    )


@pytest.fixture
def taken_port() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


@pytest.fixture
def notified(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The notifications that the peer has sent to systemd."""
    sent: list[str] = []
    monkeypatch.setenv("NOTIFY_SOCKET", "unused")
    monkeypatch.setattr(systemd, "send", sent.append)
    return sent


def assert_fails(result: Result, status: int, message: str) -> None:
    assert result.exit_code == status, result.output
    (sentence,) = result.stderr.splitlines()
    assert message in sentence


@pytest.mark.parametrize("option", LISTENERS)
def test_port_in_use_fails_startup_without_notifying_systemd(
    start: Start, option: str, taken_port: int, notified: list[str]
) -> None:
    result = start(option, f"127.0.0.1:{taken_port}")
    assert_fails(result, 2, f"127.0.0.1:{taken_port}: another program listens there")
    assert notified == []
    assert not Path("me.db.socket").exists()


@pytest.mark.parametrize("option", LISTENERS)
def test_invalid_host_gives_one_line_error(start: Start, option: str) -> None:
    with loopback_only():
        assert_fails(start(option, "a..b:7000"), 2, "a..b")


@pytest.mark.parametrize("option", [*LISTENERS, "--join"])
def test_address_that_is_not_unicode_is_refused(start: Start, option: str) -> None:
    result = start(option, os.fsdecode(b"\xff:7000"))
    assert result.exit_code == 2 and "is not HOST:PORT" in result.stderr


@pytest.mark.parametrize(
    "error", [OSError(errno.EADDRINUSE, "Address in use"), RuntimeError("No interfaces")]
)
def test_unavailable_multicast_fails_startup_without_notifying_systemd(
    start: Start, error: Exception, notified: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(interfaces: object) -> None:
        raise error

    monkeypatch.setattr(lan, "Zeroconf", refuse)
    assert_fails(start("--lan"), 2, f"multicast is not available on this machine ({error})")
    assert notified == []


def test_order_that_is_accepted_before_a_service_fails_is_stored(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    @asynccontextmanager
    async def serve(peer: gb.Peer, *_: object, **options: object) -> AsyncIterator[str]:
        """Accept an order at once, as from a client that was waiting for the port."""
        await peer.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        yield "link"

    def notify(peer: gb.Peer) -> None:
        raise gb.UsageError("the last service fails")

    monkeypatch.setattr("gossipbook.services.web.serve", serve)
    monkeypatch.setattr(systemd, "notify", notify)
    assert_fails(start("--web", "127.0.0.1:0"), 2, "the last service fails")
    stored = read_store(Path("me.db")).loaded
    assert (len(stored.entries), stored.damage) == (1, [])


@pytest.mark.long
def test_all_listeners_are_ready_before_systemd_is_notified(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    probes = [socket.create_server(("127.0.0.1", 0)) for _ in LISTENERS]
    ports = [probe.getsockname()[1] for probe in probes]
    reached: list[int] = []

    def connect_at_ready(state: str) -> None:
        if state == "READY=1":
            assert Path("me.db.socket").is_socket()
            for port in ports:
                with socket.create_connection(("127.0.0.1", port)):
                    reached.append(port)

    monkeypatch.setenv("NOTIFY_SOCKET", "unused")
    monkeypatch.setattr(systemd, "send", connect_at_ready)
    for probe in probes:
        probe.close()
    options = [f"{name}=127.0.0.1:{port}" for name, port in zip(LISTENERS, ports, strict=True)]
    assert start(*options).exit_code == 0
    assert reached == ports


def test_peer_exits_with_75_while_its_store_is_locked(start: Start) -> None:
    held = files.lock(Path("me.db"))
    try:
        assert_fails(start(), 75, f"in use by another peer (process {os.getpid()})")
    finally:
        files.unlock(held)
    assert start().exit_code == 0


def test_peer_exits_with_75_if_sqlite_has_locked_its_store(start: Start) -> None:
    assert start().exit_code == 0
    with closing(sqlite3.connect("me.db", isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        assert_fails(start(), 75, "in use by another process")


@pytest.mark.parametrize(("number", "status"), [(errno.ENOSPC, 75), (errno.EACCES, 2)])
def test_full_disk_is_transient_and_missing_permission_is_not(
    start: Start, number: int, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(file: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(database.LogFile, "_create_file", fail)
    assert_fails(start(), status, os.strerror(number))


def test_peer_exits_with_2_if_the_store_file_is_not_a_store(start: Start) -> None:
    assert_fails(start("--store", "tea.network"), 2, "tea.network")


@pytest.mark.parametrize(
    ("option", "value"), [("--web-host", "http://market.test/"), ("--web-origin", "no origin")]
)
def test_invalid_web_host_or_origin_gives_one_line_error(
    start: Start, option: str, value: str
) -> None:
    assert_fails(start("--web", "127.0.0.1:0", option, value), 2, value)


def test_web_options_reach_the_server(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    given: dict[str, object] = {}

    def serve(*arguments: object, token: str, **options: object) -> None:
        given.update(options)
        raise gb.UsageError("stop here")

    monkeypatch.setattr("gossipbook.services.web.serve", serve)
    hosts = ["--web-host", "a.test", "--web-host", "b.test"]
    start("--web", "127.0.0.1:0", *hosts, "--web-origin", "https://c.test", "--web-private")
    assert given == {
        "allowed_hosts": ("a.test", "b.test"),
        "allowed_origins": ("https://c.test",),
        "private": True,
    }
    start("--web", "127.0.0.1:0")
    assert given == {"allowed_hosts": (), "allowed_origins": (), "private": False}


@pytest.mark.long
def test_demo_with_port_in_use_gives_one_line_error(taken_port: int) -> None:
    call = ["demo", "--web", "--peers", "5", "--loss", "0", "--latency", "0", "0"]
    result = CliRunner().invoke(gossipbook, [*call, "--web-port", str(taken_port)])
    assert_fails(result, 2, f"127.0.0.1:{taken_port}: another program listens there")
