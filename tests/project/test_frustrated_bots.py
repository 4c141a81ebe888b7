"""No taught bot dies or floods when its orders cannot do what it expects."""

import random
from collections.abc import Callable
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from typing import NamedTuple

import pytest
import trio
from project.test_taught_bots import TRADING_GUIDE, make_market, printed
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

pytestmark = pytest.mark.long

RUN_S = 1.4
LINK = gb.Link(latency=(0.01, 0.01))
"""A loop that waits only for finality exceeds its bound on these links."""


class Bot(NamedTuple):
    load: Callable
    symbol: str
    most_orders: int
    """In one run, by the bot's pauses. A replacement counts as an order."""
    limit: float = inf
    """What the peer may buy, however many copies of the bot it runs."""


def taught(name, path, *phrases, **arguments):
    """Return a function that loads a program."""
    return lambda: partial(getattr(printed(path, *phrases, gb=gb, trio=trio), name), **arguments)


def example(name, file, **arguments):
    return taught(name, f"examples/{file}.py", **arguments)


def app_of_the_readme():
    return printed("README.md", "gb.TlsTransport", side="buy", symbol="TEA").main


def market_maker():
    return partial(make_market, printed("examples/market_maker.py"))


def student():
    return partial(printed("examples/classroom_auction.py").quote, "bea", mug="MUG", margin=1)


BOTS = {
    "readme's app": Bot(app_of_the_readme, "TEA", 1, limit=3),
    "testing guide": Bot(example("bot", "final_bot/test_final"), "TEA", 3, limit=2),
    "plain buyer": Bot(taught("buyer", "docs/guides/testing.md", "def buyer"), "TEA", 3, limit=3),
    "buy": Bot(taught("buy", TRADING_GUIDE, "def buy("), "KWH", 1, limit=3),
    "cheap offers": Bot(taught("buy_cheap_offers", TRADING_GUIDE, "def buy_cheap"), "KWH", 3),
    "quote": Bot(taught("quote", TRADING_GUIDE, "def quote"), "KWH", 2),
    "rounds": Bot(taught("buy", "docs/guides/markets.md", "def two_rounds", mug="MUG"), "MUG", 1),
    "shop": Bot(
        taught("trade_and_wait", "docs/guides/experiments.md", "peer.place", side="buy"), "TEA", 3
    ),
    "plain market": Bot(example("main", "plain_market"), "TEA", 10),
    "four witnesses": Bot(example("trade", "four_witnesses"), "TEA", 7),
    "own invariant": Bot(example("bot", "own_invariant"), "TEA", 3),
    "contest": Bot(example("main", "contest/bot"), "KWH", 14),
    "zero intelligence": Bot(example("trader", "zero_intelligence/traders", index=0), "UNIT", 20),
    "signal trader": Bot(example("trade_on_signal", "signal_trader"), "TEA", 7, limit=5),
    "signal's maker": Bot(example("make_market", "signal_trader", rng=random), "TEA", 6 * 28),
    "ladder": Bot(example("trade", "live_ladder", rng=random), "TEA", 25),
    "three processes": Bot(example("trade", "three_processes", rng=random), "TEA", 10),
    "market maker": Bot(market_maker, "TEA", 4, limit=40),
    "student": Bot(student, "MUG", 1),
}
AMPLE = gb.Funds(quantity=10**6, cash=10**8)


@pytest.fixture(params=BOTS)
def bot(request):
    state = random.getstate()
    random.seed(0)
    yield BOTS[request.param]
    random.setstate(state)


@virtual_time
async def test_bot_without_funds(bot):
    async with market_of(bot, funds=gb.Funds()) as (host, peer):
        await tempt(host, bot)
        assert await count_orders(bot, peer) <= bot.most_orders


@virtual_time
async def test_bot_against_its_own_offer(bot):
    async with market_of(bot, self_trade="cancel-incoming") as (host, peer):
        await tempt(host, bot, seller=peer)
        assert 0 < await count_orders(bot, peer) <= bot.most_orders


@virtual_time
async def test_bot_in_a_closed_market(bot):
    async with market_of(bot) as (host, peer):
        await tempt(host, bot)
        halted = gb.Market(bot.symbol, tick_size="0.05", closes=gb.HALTED)
        await host.approve(gb.ListMarket(halted), wait=True)
        assert await count_orders(bot, peer) <= bot.most_orders


@virtual_time
async def test_bot_twice_on_one_peer(bot):
    # The shop's experiment measures how much it can buy, so only its funds limit it.
    funds = gb.Funds(cash=100) if bot is BOTS["shop"] else AMPLE
    async with market_of(bot, funds=funds) as (host, peer):
        await tempt(host, bot)
        assert 0 < await count_orders(bot, peer, copies=2) <= 2 * bot.most_orders
        buying = peer.exposure(bot.symbol)["buy"]
        assert buying + peer.position(bot.symbol, final=True).quantity <= bot.limit


@pytest.mark.parametrize("name", ["cheap offers", "signal trader"])
def test_taker_drops_an_offer_that_went_while_its_disk_was_full(name):
    bot = BOTS[name]

    async def seller(host):
        await trio.sleep(1)
        await tempt(host, bot)
        await trio.sleep(1)
        await host.cancel_orders()

    steps = testing.Begin(testing.DiskFull(1)), testing.RunFor(4_000)
    schedule = testing.Schedule(peers=2, witnesses=1, steps=steps)
    genesis = gb.Genesis("taught", [gb.Market(bot.symbol, tick_size="0.05")])

    def has_signed_nothing(peers):
        assert orders_of(peers[1]) == 0

    programs = {0: seller, 1: bot.load()}
    timeline = testing.run_programs(schedule, genesis, programs, check=has_signed_nothing, grace=1)
    assert "peer 1: submit(" in timeline


@asynccontextmanager
async def market_of(bot, *, funds=AMPLE, **terms):
    """Open the peers of a host and of a bot with these funds."""
    terms["funds"] = {testing.peer_key(0): AMPLE, testing.peer_key(1): funds}
    markets = [gb.Market(symbol, tick_size="0.05", **terms) for symbol in (bot.symbol, "JAM")]
    members = {"host": testing.peer_key(0), "bot": testing.peer_key(1)}
    genesis = gb.Genesis("taught", markets, members, witnesses=members.values())
    async with testing.open_cluster(genesis, 2, witnesses=1, link=LINK) as cluster:
        yield cluster.peers


async def tempt(host, bot, *, seller=None):
    """Place an offer that every buyer wants, and a bid that outweighs it."""
    await host.place(gb.LimitOrder(bot.symbol, "buy", price=1, quantity=100))
    await (seller or host).place(gb.LimitOrder(bot.symbol, "sell", price=5, quantity=20))


async def count_orders(bot, peer, *, copies=1):
    """Run the bot, and return how many orders it has signed."""
    program, before = bot.load(), orders_of(peer)
    await trio.sleep(0.1)  # until the host's commands have arrived
    with trio.move_on_after(RUN_S):
        async with trio.open_nursery() as nursery:
            for _ in range(copies):
                nursery.start_soon(program, peer)
    return orders_of(peer) - before


def orders_of(peer):
    return sum(
        record.command_id.author == peer.peer_id and not isinstance(record.command, gb.CancelOrder)
        for market in peer.genesis.markets
        for record in peer.commands(market.symbol)
    )
