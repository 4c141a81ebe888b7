"""The conditions and the timeout of the prompt's `wait`."""

from contextlib import nullcontext

import pytest
import trio
from support.classroom import classroom, recover
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, FAST_LINK, GENESIS, desk, linked

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

pytestmark = virtual_time


async def test_wait_returns_as_soon_as_condition_holds() -> None:
    async with linked(ALICE, BOB) as (alice, bob), trio.open_nursery() as nursery:
        await alice.do("sell 1 50")

        async def buy_later() -> None:
            await trio.sleep(7)
            await bob.do("buy 1 50")

        nursery.start_soon(buy_later)
        began_s = trio.current_time()
        assert (await alice.output("wait closed 1"))[0].endswith("filled")
        assert 7 <= trio.current_time() - began_s < 7.5
        assert await alice.output("wait equal") == ["1 of 1 linked peers have the same entries"]
        assert await alice.output("wait peers 1") == ["1 of 1 peers"]


async def test_timeout_error_of_wait_command_shows_the_current_state() -> None:
    async with desk(ALICE) as alice:
        began_s = trio.current_time()
        with pytest.raises(gb.UsageError, match="timed out after 5 s: 0 of 2 peers"):
            await alice.do("wait peers 2 within 5")
        assert trio.current_time() - began_s == pytest.approx(5)
        with pytest.raises(gb.UsageError, match="timed out after 1 s: no peer is linked"):
            await alice.do("wait equal within 1")
        await alice.do("wait seconds 60")
        assert trio.current_time() - began_s == pytest.approx(66)


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "seconds", "holds"),
    [
        ("wait caught-up within 5", 20, True),
        ("wait peers 1 within 5", 0, True),
        ("wait trades 9 within 5", 25, False),
        ("wait caught-up within 0", 0, False),
    ],
)
async def test_time_limit_starts_anew_after_a_recovery_wait(command, seconds, holds) -> None:
    async with classroom("ann", "bob") as (room, *_):
        await room.trade("bob", 3, 10)
        ann = await recover(room)
        await trio.sleep(0.5)
        began_s = trio.current_time()
        with nullcontext() if holds else pytest.raises(gb.UsageError, match="timed out"):
            await Session(ann, notify=print).answer(command)
        assert trio.current_time() - began_s == pytest.approx(seconds, abs=1)


@pytest.mark.long
async def test_waiting_for_equal_entries_lasts_until_the_peer_catches_up() -> None:
    """Alice's clock is behind, so she has received bob's entry but cannot apply it yet."""
    network = gb.MemoryNetwork(link=FAST_LINK)
    late = {"clock": lambda: VIRTUAL_EPOCH_S + trio.current_time() - 120, "bootstrap": ["bob"]}
    async with (
        desk(BOB, transport=network.transport("bob"), alone=True) as bob,
        desk(ALICE, transport=network.transport("alice"), **late) as alice,
    ):
        await bob.do("buy 1 50")
        await trio.sleep(2)
        assert (alice.peer.replica.entry_count, alice.peer.entry_count) == (1, 0)
        with pytest.raises(gb.UsageError, match=r"1 of 1 linked peers .* has not caught up yet"):
            await alice.do("wait equal within 5")


async def test_wait_without_time_checks_its_condition_once() -> None:
    async with desk(ALICE) as alice:
        assert await alice.output("wait caught-up within 0") == ["caught up"]


async def test_wait_ends_when_an_order_expires_at_an_idle_peer() -> None:
    async with desk(ALICE, GENESIS.changed(witnesses=[])) as alice:
        await alice.do("sell 1 50 for 2.5s")
        assert 2.4 <= (await alice.do("wait closed 1")).fields["waited_s"] < 2.7
