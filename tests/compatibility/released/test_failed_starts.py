"""A start that fails, and the commands that only read, do not damage a store of 0.3."""

import asyncio
import socket
import threading
from functools import partial

import pytest
import trio
import trio.testing
from compatibility.released.stores import HERE, load_store, unpack
from compatibility.released.write import KEYS
from support.store_files import tamper
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook import aio
from gossipbook.peer import opening

RELEASE = HERE / "0339918"


def format_of(store):
    return int.from_bytes(store.read_bytes()[60:64], "big")


@pytest.fixture
def released(tmp_path):
    """The store of a sole witness, which writes as soon as it runs."""
    return load_store(RELEASE / "unsealed.db.gz", tmp_path)


@pytest.fixture
def taken_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield gb.TlsTransport(f"127.0.0.1:{server.getsockname()[1]}")


def start(opening, *arguments, **options):
    async def main():
        async with opening(*arguments, **options):
            pass

    trio.run(main)


def after_replay(monkeypatch, action):
    """Call ``action`` when a starting peer has replayed its store, and is about to run."""
    assemble = opening._assemble

    def act_and_build(*arguments, **options):
        action()
        return assemble(*arguments, **options)

    monkeypatch.setattr(opening, "_assemble", act_and_build)


def test_successful_start_converts_the_store(released):
    assert format_of(released.store) == 6
    start(released.opening)
    assert format_of(released.store) == 10


def test_reading_commands_keep_the_format(released, tmp_path):
    before = released.store.read_bytes()
    for command in ("audit", "members", "trades", "record"):
        assert run(command, released.store).exit_code == 0
    assert run("backup", released.store, tmp_path / "backup").exit_code == 0
    assert released.store.read_bytes() == before
    assert format_of(tmp_path / "backup" / released.store.name) == 6


@pytest.mark.parametrize("mistake", ["address", "key", "network", "checkpoint"])
def test_refused_start_keeps_the_file(released, taken_port, mistake):
    before = released.store.read_bytes()
    opening = {
        "address": partial(released.opening, transport=taken_port),
        "key": released._replace(keypair=gb.Keypair.generate()).opening,
        "network": released._replace(genesis=gb.Genesis("other", [gb.Market("TEA")])).opening,
        "checkpoint": partial(released.opening, checkpoint="no checkpoint"),
    }[mistake]
    with pytest.raises(gb.GossipbookError):
        start(opening)
    assert released.store.read_bytes() == before


def test_repair_before_a_refused_start_keeps_a_copy(released, taken_port):
    tamper(released.store, "UPDATE entries SET checksum = x'00'")
    with pytest.raises(gb.UsageError, match="another program listens"):
        start(released.opening, transport=taken_port)
    (copy,) = released.store.parent.glob("*.damaged-1")
    assert (format_of(copy), format_of(released.store)) == (6, 10)


def test_move_to_the_next_network_before_a_refused_start_keeps_a_copy(tmp_path, taken_port):
    store = unpack(RELEASE / "ends-at-listing/bob.db.gz", tmp_path)
    genesis = gb.Genesis.load(RELEASE / "exchange.network")
    with pytest.raises(gb.UsageError, match="another program listens"):
        start(gb.open_peer, genesis, KEYS["bob"], store=store, transport=taken_port)
    (copy,) = tmp_path.glob("*.until-*")
    assert (format_of(copy), format_of(store)) == (6, 10)
    start(gb.open_peer, genesis, KEYS["bob"], store=store)


def test_start_whose_deadline_passes_keeps_the_format(released, monkeypatch):
    async def main():
        with trio.move_on_after(60):
            async with released.opening():
                pytest.fail("the peer started")

    clock = trio.testing.MockClock()
    after_replay(monkeypatch, lambda: clock.jump(61))
    trio.run(main, clock=clock)
    assert format_of(released.store) == 6


def test_start_that_asyncio_cancels_keeps_the_format(released, monkeypatch):
    async def main():
        loop, task, is_delivered = (
            asyncio.get_running_loop(),
            asyncio.current_task(),
            threading.Event(),
        )
        cancel_opening = aio._Supervisor.cancel_opening

        def deliver(supervisor):
            cancel_opening(supervisor)
            is_delivered.set()

        def cancel():
            loop.call_soon_threadsafe(task.cancel)
            assert is_delivered.wait(30)

        monkeypatch.setattr(aio._Supervisor, "cancel_opening", deliver)
        after_replay(monkeypatch, cancel)
        async with aio.open_peer(
            released.genesis, released.keypair, store=released.store, alone=True
        ):
            pytest.fail("the peer started")

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert format_of(released.store) == 6
