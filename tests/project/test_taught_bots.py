"""The bots that the manual and the examples teach can be tested as they are."""

import re
import runpy
import sqlite3
from contextlib import closing

import pytest
import trio
from support.programs import ROOT
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

GENESIS = gb.Genesis("taught", [gb.Market("KWH")])
RESTART = testing.Schedule(
    peers=2,
    steps=(
        testing.RunFor(500),
        testing.Begin(testing.Crash(0)),
        testing.End(0),
        testing.RunFor(2_000),
    ),
)
CALL = re.compile(r"submit\(LimitOrder.*client_id=(\d+)")
"""A call in a timeline, which has a line for each command. Each call of a bot has one order."""


def first_block_under(heading, **names):
    """Run a block of the trading guide, and return the names that it defines."""
    page = (ROOT / "docs/guides/trading_program.md").read_text("utf-8")
    exec(re.search(rf"(?ms)^## {heading}\n.*?^```py(?:thon)?\n(.*?)^```", page)[1], names)
    return names


def bot_of_the_guide():
    return first_block_under("Quoting continuously")["quote"]


def bot_of_the_contest():
    return runpy.run_path(str(ROOT / "examples/contest/bot.py"))["quote"]


@pytest.mark.long
@pytest.mark.parametrize("load", [bot_of_the_guide, bot_of_the_contest])
def test_one_seed_gives_one_history_with_increasing_client_ids(load):
    first = testing.run_programs(RESTART, GENESIS, {0: load()}, seed=1, grace=0)
    assert testing.run_programs(RESTART, GENESIS, {0: load()}, seed=1, grace=0) == first
    before, after = (CALL.findall(part) for part in first.split("peer 0: restarts"))
    assert before and after
    client_ids = [int(client_id) for client_id in before + after]
    assert client_ids == sorted(set(client_ids))


@pytest.mark.long
@pytest.mark.parametrize("store", ["kept", "lost"])
@pytest.mark.parametrize("catches_up_first", [False, True])
@virtual_time
async def test_guide_records_each_fill_once_across_a_restart(catches_up_first, store, tmp_path):
    record_fills = first_block_under("Recording your fills", trio=trio)["record_fills"]

    async def sell(quantity, *, after_s=0):
        await trio.sleep(after_s)
        await host.place(gb.MarketOrder("KWH", "sell", quantity=quantity))

    async def run_bot_while_selling(peer, quantity):
        with closing(sqlite3.connect(tmp_path / "fills.db")) as database:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(record_fills, peer, database)
                await sell(quantity, after_s=5)
                await trio.sleep(3)
                nursery.cancel_scope.cancel()
            return database.execute("SELECT side, quantity, price FROM fills").fetchall()

    genesis = gb.Genesis("taught", GENESIS.markets, checkpoint_every=8)
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host, bot = cluster.peers
        await bot.place(gb.LimitOrder("KWH", "buy", price=40, quantity=10))
        assert await run_bot_while_selling(bot, 1) == [("buy", "1", "40")]
        await cluster.crash(1)
        await sell(2)
        while host.trades("KWH"):  # until the fill is pruned
            await host.place([gb.MarketOrder("KWH", "buy", quantity=1)] * 8)
        bot = await cluster.restart(1, store)
        if catches_up_first:
            await bot.wait_until_caught_up()
        assert bot.caught_up == catches_up_first
        assert await run_bot_while_selling(bot, 3) == [("buy", size, "40") for size in "123"]


@virtual_time
async def test_equivalents_of_ccxt_run():
    page = (ROOT / "docs/guides/trading_program.md").read_text("utf-8")
    section = page.split("## Coming from ccxt")[1].split("\n## ")[0]
    calls = re.findall(r"`(await )?(peer\.[^`]+)`", section)
    assert calls
    names = {"gb": gb, "symbol": "KWH", "side": "buy", "price": 2, "amount": 1, "remaining": 1}
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,):
        result = await peer.place(gb.LimitOrder("KWH", "buy", price=1, quantity=3))
        names |= {"peer": peer, "id": result.receipt.order_id, "ids": [result.receipt.order_id]}
        for is_awaited, call in calls:
            value = eval(call, names)
            if is_awaited:
                await value
