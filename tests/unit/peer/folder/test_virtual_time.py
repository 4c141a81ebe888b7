"""Member folders under a MockClock, which would outrun any work in a thread."""

import pytest
import trio

import gossipbook as gb

ORDER = gb.LimitOrder("DEMO", "buy", price=1, quantity=1)


@pytest.mark.long
@pytest.mark.trio
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_folders_open_and_close_without_a_thread(autojump_clock, monkeypatch, host):
    monkeypatch.delattr(trio.to_thread, "run_sync")
    async with gb.start_market("ann", listen=f"{host}:0") as ann:
        assert trio.current_time() == 0
        async with gb.join_market(ann.invite(), "bob") as bob:
            await bob.place(ORDER)
        async with gb.open_folder("bob") as bob:
            await bob.wait_until_caught_up()
