"""Repeated signals do not kill a process that is already shutting down."""

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.trio_peers import keypair
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.cli.commands.demo import install_signal_handlers
from gossipbook.cli.common.signals import receive_signals, wait_for_end
from gossipbook.cli.demo.processes import PeerProcess

pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs POSIX signals")


@pytest.fixture
def leaked() -> Iterator[list[int]]:
    """The signals received by the original handlers. By default, each would end the process."""
    numbers: list[int] = []
    previous = {
        number: signal.signal(number, lambda number, frame: numbers.append(number))
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    }
    yield numbers
    for number, handler in previous.items():
        signal.signal(number, handler)


@real_time
async def test_signals_after_the_first_stay_ignored(leaked: list[int]) -> None:
    with receive_signals(ignore_repeats=True) as signals:
        signal.raise_signal(signal.SIGTERM)
        assert await wait_for_end(signals, None) == signal.SIGTERM
        signal.raise_signal(signal.SIGTERM)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.raise_signal(number)
    assert leaked == []


@real_time
async def test_handlers_are_restored_if_no_signal_arrived(leaked: list[int]) -> None:
    with receive_signals(ignore_repeats=True):
        pass
    signal.raise_signal(signal.SIGTERM)
    assert leaked == [signal.SIGTERM]


@pytest.mark.usefixtures("leaked")
def test_demo_ignores_repeated_signals_while_it_cleans_up() -> None:
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    install_signal_handlers()
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGTERM)
    assert signal.getsignal(signal.SIGTERM) == signal.getsignal(signal.SIGHUP) == signal.SIG_IGN


@pytest.mark.long
def test_service_exits_with_0_under_repeated_sigterm(tmp_path: Path) -> None:
    network, key = tmp_path / "tea.network", tmp_path / "me.key"
    gb.Genesis("tea", [gb.Market("TEA")]).save(network)
    keypair(1).save(key)
    peer = PeerProcess("me", network=network, key=key, store=tmp_path / "me.db")
    peer.start("--serve")
    try:
        peer.ask("status")
        deadline_s = time.monotonic() + 60
        while peer.process.poll() is None and time.monotonic() < deadline_s:
            peer.process.terminate()
            time.sleep(0.005)
    finally:
        peer.kill()
    assert peer.process.returncode == 0, peer.logged()
    assert "is closed" in peer.logged()
