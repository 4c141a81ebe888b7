"""Ctrl-C is raised in the program, wherever it strikes, and the peer keeps running."""

import signal
from itertools import count

import pytest
import trio
import trio.testing
from support.interrupts import lines_of, outcome_of_ctrl_c
from support.scenario import GENESIS, limit
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.storage.sqlite.files import lock, unlock


@pytest.mark.parametrize("step", range(0, 40, 3))
def test_program_cancels_its_orders_after_ctrl_c_in_any_step_of_the_peer(step):
    countdown, peers = [], []

    def clock():
        if countdown and countdown.pop():
            signal.raise_signal(signal.SIGINT)
        return 1_800_000_000 + trio.current_time()

    async def main():
        async with gb.open_peers(GENESIS, 2, witnesses=1, clock=clock) as peers[:]:
            await peers[1].place(limit())
            countdown.extend([True] + [False] * step)
            try:
                while True:
                    await peers[1].place(limit())
            finally:
                await peers[1].cancel_orders()

    with pytest.raises(KeyboardInterrupt):
        trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    assert peers[0].depth("ONE") == ([], [])


def in_memory():
    async def main():
        async with gb.open_peers(GENESIS, 2, witnesses=1) as peers, peers[0].subscribe("ONE"):
            await peers[1].place(limit())

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


def lines_that_fail(run, lines):
    outcomes = {line: outcome_of_ctrl_c(run, line) for line in lines}
    assert len(outcomes) > 5
    return {line: kind for line, kind in outcomes.items() if kind is not KeyboardInterrupt}


@pytest.mark.long
@pytest.mark.parametrize(
    "paths",
    [
        ("peer/opening", "peer/running", "util/contexts"),
        pytest.param(("peer",), marks=pytest.mark.release),
    ],
)
def test_ctrl_c_at_any_line_is_a_plain_interrupt_that_ends_the_program(paths):
    assert lines_that_fail(in_memory, lines_of(in_memory, *paths)) == {}


@pytest.mark.long
@pytest.mark.parametrize("stride", [12, pytest.param(1, marks=pytest.mark.soak)])
def test_ctrl_c_with_a_real_store_and_transport_leaves_the_store_unlocked(tmp_path, stride):
    genesis = GENESIS.changed(members=[keypair(1).peer_id, keypair(2).peer_id])
    numbers = count()

    def host(store):
        transport = gb.TlsTransport("127.0.0.1:0")
        return gb.open_peer(genesis, keypair(1), alone=True, store=store, transport=transport)

    async def main(store):
        async with host(store) as ann:
            options = {"transport": gb.TlsTransport(), "bootstrap": [ann.address]}
            async with gb.open_peer(genesis, keypair(2), **options) as bob:
                await bob.submit(limit())

    def run():
        store = tmp_path / f"{next(numbers)}.db"
        try:
            trio.run(main, store)
        finally:
            unlock(lock(store))

    paths = "peer/opening", "peer/running", "peer/driver", "transport/tls", "storage/sqlite/store"
    assert lines_that_fail(run, lines_of(run, *paths)[::-stride]) == {}


@pytest.mark.long
def test_ctrl_c_at_any_line_of_a_volunteers_shield_closes_its_store():
    genesis = GENESIS.changed(witnesses=[keypair(1).peer_id], quorum="majority")
    store = gb.MemoryStore()  # which refuses the next run if it is still open

    async def main():
        options = {"store": store, "transport": gb.MemoryNetwork().transport(), "alone": True}
        async with gb.open_peer(genesis, keypair(1), autopilot=True, **options):
            pass

    def run():
        trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))

    assert lines_that_fail(run, lines_of(run, "util/shielding")) == {}
