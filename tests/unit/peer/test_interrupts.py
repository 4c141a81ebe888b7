"""Ctrl-C is raised in the program, wherever it strikes, and the peer keeps running."""

import signal

import pytest
import trio
import trio.testing
from support.scenario import GENESIS, limit

import gossipbook as gb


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
