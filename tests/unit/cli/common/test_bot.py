"""The random bot: its rate, its seed, its retries, and the errors that stop it."""

import logging
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest
import trio
from support.scenario import GENESIS
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time
from unit.cli.desks import ITEMS, SLOTS

import gossipbook as gb
from gossipbook.cli.common.bot import going_price_ticks, trade_randomly

pytestmark = virtual_time


@pytest.fixture(autouse=True)
def bot_log(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """The bot's log records."""
    caplog.set_level(logging.INFO, "gossipbook.bot")
    return caplog


def open_alone(genesis: gb.Genesis = GENESIS) -> AbstractAsyncContextManager[gb.Peer]:
    return gb.open_peer(genesis, keypair(1), alone=True)


async def trade_for(seconds: float, peer: gb.Peer, **options: Any) -> bool:
    """Run the bot for this long, and return whether it was still running."""
    with trio.move_on_after(seconds) as scope:
        await trade_randomly(peer, **options)
    return scope.cancelled_caught


@pytest.mark.long
async def test_orders_follow_poisson_process_at_given_rate() -> None:
    async with open_alone() as peer:
        assert await trade_for(200, peer, rate_per_s=5, seed=1)
        assert 900 < peer.entry_count < 1_100
        placed_at = [entry.time_ms / 1000 for entry in peer.replica.merged_entries()]
        pauses_s = [after - before for before, after in pairwise(placed_at)]
        shorter = sum(pause_s < 0.1 for pause_s in pauses_s) / len(pauses_s)
        longer = sum(pause_s > 0.4 for pause_s in pauses_s) / len(pauses_s)
        assert 0.33 < shorter < 0.46  # 1 - e^-0.5 = 0.39 in a Poisson process
        assert 0.09 < longer < 0.18  # e^-2 = 0.135
        assert min(len(peer.commands(market)) for market in ("ONE", "TWO")) > 300
        assert peer.trades("ONE"), "it trades with itself"


@pytest.mark.long
async def test_seed_determines_orders_and_defaults_to_random() -> None:
    histories = []
    for seed in (7, 7, None, None):
        async with open_alone() as peer:
            await trade_for(10, peer, rate_per_s=10, seed=seed)
            records = peer.commands("ONE") + peer.commands("TWO")
            histories.append([undated(record.command) for record in records])
    first, second, third, fourth = histories
    assert first == second != third != fourth
    assert len(first) > 50


def undated(command: Any) -> gb.Command:
    """Return the command without its expiry, which depends on when it was signed."""
    return replace(command, expires=None) if isinstance(command, gb.LimitOrder) else command


async def test_bot_waits_for_catch_up_and_logs_once(
    bot_log: pytest.LogCaptureFixture,
) -> None:
    network = gb.MemoryNetwork()
    async with at_address(network, 1, "bot", "late") as peer, trio.open_nursery() as nursery:
        nursery.start_soon(lambda: trade_randomly(peer, rate_per_s=10, seed=1))
        await trio.sleep(60)
        assert peer.entry_count == 0
        async with at_address(network, 2, "late"):
            with trio.fail_after(120):
                while peer.entry_count < 5:
                    await trio.sleep(0.1)
        nursery.cancel_scope.cancel()
    records = [record for record in bot_log.records if record.name == "gossipbook.bot"]
    assert [record.getMessage().split(":")[0] for record in records] == [
        "the bot trades at 10 orders a second (seed 1)",
        "the bot waits until the peer has caught up",
        "the bot trades again",
    ]


async def test_bot_waits_while_key_is_not_a_member(bot_log: pytest.LogCaptureFixture) -> None:
    club = gb.Genesis(
        "club", GENESIS.markets, members=[keypair(2).peer_id], witnesses=[keypair(2).peer_id]
    )
    async with open_alone(club) as peer:
        assert await trade_for(60, peer, rate_per_s=5, seed=1, alone=True)
    assert sum("is not a member of 'club'" in message for message in bot_log.messages) == 1


async def test_bot_retries_after_store_failure(
    bot_log: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with open_alone() as peer:
        submit, calls = peer.submit, []

        async def failing(command: gb.Command) -> gb.Receipt:
            calls.append(trio.current_time())
            if len(calls) in (3, 4):
                raise gb.WriteRolledBack("disk full")
            return await submit(command)

        monkeypatch.setattr(peer, "submit", failing)
        await trade_for(60, peer, rate_per_s=2, seed=3)
        assert calls[3] - calls[2] >= 1 and calls[4] - calls[3] >= 1
        assert peer.entry_count == len(calls) - 2 > 90
    assert sum("waits: disk full" in message for message in bot_log.messages) == 1


async def test_bot_stops_when_key_is_forked_or_peer_is_closed(
    bot_log: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def forked(command: gb.Command) -> None:
        raise gb.IdentityForked("this key signed two histories")

    async with open_alone() as peer:
        with monkeypatch.context() as patch:
            patch.setattr(peer, "submit", forked)
            assert not await trade_for(60, peer, rate_per_s=5, seed=1)
    assert not await trade_for(60, peer, rate_per_s=5, seed=1)
    ends = [record.getMessage() for record in bot_log.records if record.levelname == "WARNING"]
    assert ["two histories" in ends[0], "closed" in ends[1]] == [True, True]


@pytest.mark.parametrize(
    ("orders", "ticks"),
    [
        ([], None),
        ([("buy", 50)], 50),
        ([("buy", 50), ("sell", 60)], 55),
        ([("buy", 50), ("sell", 50), ("sell", 10**9)], 50),
        ([("buy", 50), ("sell", 50), ("buy", 70), ("sell", 80)], 70),
    ],
)
async def test_going_price_is_the_last_trade_within_the_spread(orders, ticks) -> None:
    tea = gb.Market("TEA")
    async with open_alone(gb.Genesis("shop", [tea])) as peer:
        for side, price in orders:
            await peer.submit(gb.LimitOrder("TEA", side, price=price, quantity=1))
        assert going_price_ticks(peer, tea) == ticks


@pytest.mark.parametrize("price", [1, 50, 10**6, 2**63 - 1])
async def test_bot_quotes_where_the_book_is(price: int) -> None:
    async with open_alone(gb.Genesis("shop", [gb.Market("TEA")])) as peer:
        await peer.submit(gb.LimitOrder("TEA", "buy", price=price, quantity=1))
        assert await trade_for(10, peer, rate_per_s=5, seed=1)
        prices = [trade.price for trade in peer.trades("TEA")]
        assert len(prices) > 3 and all(abs(each - price) < 20 for each in prices)


async def test_bot_trades_in_a_patient_market_which_refuses_expiries() -> None:
    genesis = gb.Genesis("club", [gb.Market("W1", patient=True)], witnesses=[keypair(1).peer_id])
    async with open_alone(genesis) as peer:
        assert await trade_for(5, peer, rate_per_s=5, seed=1)
        assert peer.orders("W1")


async def test_bot_trades_its_own_items_and_open_slots_at_the_price_of_an_earlier_slot() -> None:
    genesis = gb.Genesis("families", [ITEMS, SLOTS], [keypair(1).peer_id])
    async with open_alone(genesis) as peer:
        for symbol in ("ITEM/sword", SLOTS.slot(peer.now())):
            for side in ("buy", "sell"):
                await peer.submit(gb.LimitOrder(symbol, side, price=20, quantity=1))
        await trio.sleep(15 * 60)
        assert [going_price_ticks(peer, market) for market in (ITEMS, SLOTS)] == [None, 20]
        assert await trade_for(10, peer, rate_per_s=10, seed=1)
        assert set(peer.symbols("ITEM/*")) == {"ITEM/a", "ITEM/b", "ITEM/c"}
        assert SLOTS.slot(peer.now()) in peer.symbols("CPU/*")
