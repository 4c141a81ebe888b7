"""systemd notifications, received on a socket that the test creates."""

import socket
from pathlib import Path

import pytest
import trio
from support.homes import group_of
from support.scenario import GENESIS
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.services import systemd

pytestmark = [
    virtual_time,
    pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="needs Unix sockets"),
]


async def test_systemd_receives_ready_status_and_stopping_notifications(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("WATCHDOG_USEC", "6000000")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.setblocking(False)
        waiting = gb.open_peer(
            GENESIS, keypair(1), transport=gb.MemoryNetwork().transport(), bootstrap=["nobody"]
        )
        async with waiting as peer, systemd.notify(peer):
            await trio.sleep(5)
        states = [manager.recv(1000).decode() for _ in range(5)]
        with pytest.raises(BlockingIOError):
            manager.recv(1)
    assert states[0] == "READY=1" and states[-1].startswith("STOPPING=1\n")
    for alive in states[1:-1]:  # every two seconds: a third of the watchdog timeout
        assert alive.startswith("WATCHDOG=1\nSTATUS=") and "no peer is linked" in alive


async def test_witness_without_a_quorum_is_ready_and_feeds_the_watchdog(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sent: list[str] = []
    monkeypatch.setenv("NOTIFY_SOCKET", "unused")
    monkeypatch.setenv("WATCHDOG_USEC", "18000000")
    monkeypatch.setattr(systemd, "send", sent.append)
    async with group_of(["ann", "ben"]) as group:
        ann = await group.start("ann", alone=True)
        async with systemd.notify(ann):
            await trio.sleep(19)
    assert sent[:3] == ["READY=1", *["WATCHDOG=1\nSTATUS=well"] * 2]  # at 0 and 6 s
    unhealthy = "WATCHDOG=1\nSTATUS=no trade becomes final: 1 witness is connected, 2 are needed"
    assert [state.startswith(unhealthy) for state in sent[3:]] == [True, True, False]


async def test_without_systemd_nothing_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    monkeypatch.setattr(systemd, "send", None)
    async with gb.open_peer(GENESIS, keypair(1)) as peer, systemd.notify(peer):
        await trio.sleep(60)


async def test_unreachable_notify_socket_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", "@gossipbook-test-nobody")
    async with gb.open_peer(GENESIS, keypair(1)) as peer, systemd.notify(peer):
        await trio.sleep(60)


async def test_warning_shows_in_the_status_and_the_watchdog_is_fed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sent: list[str] = []
    monkeypatch.setenv("NOTIFY_SOCKET", "unused")
    monkeypatch.setattr(systemd, "send", sent.append)
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,), systemd.notify(peer):
        await trio.sleep(1)
        peer.running.finality.blocks.is_failing = True
        await trio.sleep(systemd.STATUS_INTERVAL_S)
    assert sent[1] == "WATCHDOG=1\nSTATUS=well"
    assert sent[2].startswith("WATCHDOG=1\nSTATUS=well; the ledger cannot be written")
