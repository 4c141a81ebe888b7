"""The bots that the manual and the examples teach can be tested as they are."""

import ast
import random
import re
import runpy
import sqlite3
from contextlib import closing, suppress
from dataclasses import replace
from datetime import timedelta
from decimal import Decimal
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from hypothesis import seed, settings
from support.geneses import with_witness_terms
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


def bot_of_the_guide():
    return printed(TRADING_GUIDE, "def quote").quote


def bot_of_the_contest():
    return runpy.run_path(str(ROOT / "examples/contest/bot.py"))["quote"]


@pytest.mark.long
@pytest.mark.parametrize("load", [bot_of_the_guide, bot_of_the_contest])
def test_one_seed_gives_one_history_across_a_restart(load):
    first = testing.run_programs(RESTART, GENESIS, {0: load()}, seed=1, grace=0)
    assert testing.run_programs(RESTART, GENESIS, {0: load()}, seed=1, grace=0) == first
    before, after = first.split("peer 0: restarts")
    assert "stored as" in before and "stored as" in after


@pytest.mark.long
@pytest.mark.parametrize("store", ["kept", "lost"])
@pytest.mark.parametrize("catches_up_first", [False, True])
@virtual_time
async def test_guide_records_each_fill_once_across_a_restart(catches_up_first, store, tmp_path):
    record_fills = printed(TRADING_GUIDE, "def buy(", "def record_fills").record_fills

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

    genesis = with_witness_terms(gb.Genesis("taught", GENESIS.markets), checkpoint_every=8)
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


@pytest.mark.long
@pytest.mark.parametrize("table", ["fills", "payments"])
@virtual_time
async def test_bookkeeper_outlasts_a_gap_in_the_ledger(table, monkeypatch):
    page = printed(TRADING_GUIDE, "def buy(", "def record_fills")
    treasurer, ledger = printed("examples/settlement.py"), gb.Peer.ledger

    async def fail_once(*_, **__):
        monkeypatch.setattr(gb.Peer, "ledger", ledger)
        raise gb.HistoryUnavailable("no linked peer has these trades")

    async def visit_twice(peer, books):
        books.executescript(treasurer.TABLES)
        for _ in range(2):
            await treasurer.settle(peer, books)

    async with gb.open_peers(GENESIS, 2, witnesses=1) as (host, bot):
        await host.place(gb.LimitOrder("KWH", "sell", price=40, quantity=1))
        await bot.place(gb.MarketOrder("KWH", "buy", quantity=1))
        monkeypatch.setattr(gb.Peer, "ledger", fail_once)
        with closing(sqlite3.connect(":memory:")) as database:
            with trio.move_on_after(3):
                await {"fills": page.record_fills, "payments": visit_twice}[table](bot, database)
            assert database.execute(f"SELECT count(*) FROM {table}").fetchone() == (1,)


@virtual_time
async def test_equivalents_of_ccxt_run():
    page = (ROOT / "docs/guides/bots.md").read_text("utf-8")
    section = page.split("## Coming from ccxt")[1].split("\n## ")[0]
    calls = re.findall(r"`(await )?(peer\.[^`]+)`", section)
    assert calls
    names = {"gb": gb, "symbol": "KWH", "side": "buy", "price": 2, "amount": 1, "remaining": 1}
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,):
        result = await peer.place(gb.LimitOrder("KWH", "buy", price=1, quantity=3))
        names |= {"peer": peer, "id": result.receipt.order_id, "receipt": result.receipt}
        for is_awaited, call in calls:
            value = eval(call, names)
            if is_awaited:
                await value


@pytest.mark.long
@pytest.mark.parametrize(
    ("side", "funds", "quantity"),
    [
        ("sell", None, -10),
        ("sell", gb.Funds(quantity=5), -5),
        ("buy", None, 10),
        ("buy", gb.Funds(cash=500), 5),
    ],
)
@virtual_time
async def test_only_funds_keep_a_limit_when_a_late_order_undoes_a_cancel(side, funds, quantity):
    table = {testing.peer_key(0): gb.Funds(quantity=100, cash=10_000), testing.peer_key(1): funds}
    genesis = gb.Genesis("taught", [gb.Market("TEA", funds=table if funds else None)])
    quote = gb.LimitOrder("TEA", side, price=100, quantity=5)
    take = gb.LimitOrder("TEA", "buy" if side == "sell" else "sell", price=100, quantity=10)
    async with testing.open_cluster(genesis, 2) as cluster:
        taker, bot = cluster.peers
        first = await bot.submit(quote)
        await cluster.wait_until_converged()
        cluster.partition({0})
        await taker.submit(take)
        await trio.sleep(1)
        await bot.submit([gb.CancelOrder(first.order_id), quote])
        assert bot.position("TEA").quantity == 0 and len(bot.orders()) == 1
        cluster.heal()
        await cluster.wait_until_converged()
        assert bot.position("TEA").quantity == quantity


# ---------------------------------------------------------------- under generated faults

EXAMPLES = 300
TRADING_GUIDE = "docs/guides/bots.md"
TEA = gb.Genesis("taught", [gb.Market("TEA")])
MEMBERS = {name: gb.Keypair.generate().peer_id for name in ("ann", "bob")}
BOT = 1
"""The bot's peer. Peer 0 is the witness, so a bot that is cut off gets nothing final."""

CASES = []
"""Functions that load a bot, and return its schedules and a function that plays one of them."""


def case(load):
    CASES.append(load)
    return load


@case
def app_of_the_readme():
    page = printed("README.md", "gb.TlsTransport", side="buy", symbol="TEA")

    def orders_once(peers):
        authors = [command.command_id.author for command in peers[0].commands("TEA")]
        assert authors.count(peers[BOT].peer_id) == 1

    schedules = network(TEA, peers=2, witnesses=0, ticks=(48, 52))
    return schedules, player(TEA, page.main, check=orders_once)


@case
def buyer_of_the_testing_guide():
    page = printed("docs/guides/testing.md", "def buyer")
    return network(TEA, witnesses=0), player(TEA, page.buyer, invariant=page.at_most_three)


@case
def seller_with_funds_of_the_testing_guide():
    page = printed("docs/guides/testing.md", "def buyer", "def seller", "FUNDED =")
    play = player(page.FUNDED, page.seller, invariant=page.sold_at_most_five)
    return network(page.FUNDED, witnesses=0), play


@case
def bot_of_the_testing_guide_beside_three_readers():
    page = printed("examples/final_bot/test_final.py")
    lines, bids, asks = [], {}, {}
    keeper = printed("examples/position_keeper.py", print=lines.append)
    ladder, treasurer = printed("examples/live_ladder.py"), printed("examples/settlement.py")

    async def program(books, peer):
        for memory in (lines, bids, asks):  # only the database survives a restart
            memory.clear()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(page.bot, peer)
            nursery.start_soon(keeper.keep_positions, peer, Decimal(100))
            nursery.start_soon(ladder.follow, peer, bids, asks)
            while True:
                await peer.wait_until_caught_up()
                await treasurer.settle(peer, books)
                await trio.sleep(1)

    async def check(books, peers):
        peer = peers[BOT]
        await page.ledger_within_limit(peers)
        book = peer.book("TEA")
        assert bids == {level.price: level.quantity for level in book.bids}
        assert asks == {level.price: level.quantity for level in book.asks}
        shown = re.findall(r"(\w+) +holds (\S+),", "\n".join(lines))
        for member in peers:
            labels = [key.hex()[:8] for key in peer.keys_of(member.peer_id)]
            held = [0] + [Decimal(quantity) for label, quantity in shown if label in labels]
            assert held[-1] == (await peer.bill("TEA", member=member.peer_id)).quantity
        paid = books.execute("SELECT trade, amount FROM payments")
        assert {trade_id: Decimal(amount) for trade_id, amount in paid} == {
            trade.id: trade.price * trade.quantity
            for market in peer.genesis.markets
            for trade in await peer.ledger(market.symbol)
        }

    def play(schedule):
        with closing(sqlite3.connect(":memory:")) as books:
            books.executescript(treasurer.TABLES)
            options = {"invariant": page.within_limit, "check": partial(check, books)}
            return run(page.GENESIS, partial(program, books), schedule, **options)

    return network(page.GENESIS), play


@case
def buy_of_the_trading_guide():
    page = printed(TRADING_GUIDE, "def buy(")
    return network(GENESIS, peers=2), player(GENESIS, page.buy, invariant=buys_at_most_three)


@case
def buy_cheap_offers_of_the_trading_guide():
    page = printed(TRADING_GUIDE, "def buy(", "def buy_cheap_offers")

    async def seller(peer):  # counterparties rarely make the first move
        for price in (39, 45, 40, 38, 40):
            with suppress(*gb.RETRYABLE_ERRORS):
                await peer.submit(gb.LimitOrder("KWH", "sell", price=price, quantity=2))
            await trio.sleep(0.5)

    def check(peers):
        position, (_, asks) = peers[BOT].position("KWH"), peers[BOT].depth("KWH")
        assert position.spent <= 40 * position.quantity
        assert not asks or asks[0].price > 40

    options = {"invariant": {BOT: lambda peer: not peer.orders()}, "check": check}
    schedules = network(GENESIS, peers=2, orders=False)
    return schedules, player(GENESIS, page.buy_cheap_offers, others={0: seller}, **options)


@case
def quote_and_record_fills_of_the_trading_guide():
    page = printed(TRADING_GUIDE, "def buy(", "def quote", "def record_fills")

    async def program(database, peer):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(page.record_fills, peer, database)
            await page.quote(peer)

    async def check(database, peers):
        assert len(peers[BOT].orders()) <= 1
        trades = await peers[BOT].ledger("KWH", author=peers[BOT].peer_id)
        rows = database.execute("SELECT side, quantity, price FROM fills")
        fills = [(side, Decimal(quantity), Decimal(price)) for side, quantity, price in rows]
        assert fills == [("buy", trade.quantity, trade.price) for trade in trades]

    def play(schedule):
        with closing(sqlite3.connect(":memory:")) as database:
            bot = partial(program, database)
            return run(GENESIS, bot, schedule, check=partial(check, database))

    return network(GENESIS, peers=2), play


@case
def plain_equal_peer():
    example = printed("examples/plain_market.py")

    def check(peers):
        authors = [command.command_id.author for command in peers[0].commands("TEA")]
        assert authors.count(peers[BOT].peer_id) >= 10
        assert have_one_root(peers)

    schedules = network(TEA, peers=2, witnesses=0, ticks=(48, 52))
    return schedules, player(TEA, example.main, check=check)


@case
def trader_among_four_witnesses():
    example = printed("examples/four_witnesses.py")
    genesis = gb.Genesis("equals", [gb.Market(symbol) for symbol in example.SYMBOLS])
    schedules = network(genesis, peers=2, ticks=(45, 55))
    return schedules, player(genesis, example.trade, check=have_one_root, grace=1)


@case
def own_invariant():
    example = printed("examples/own_invariant.py")
    genesis = example.GENESIS
    return network(genesis), player(genesis, example.bot, invariant=example.invariants)


@case
def zero_intelligence():
    example = printed("examples/zero_intelligence/traders.py")
    genesis = example.market(2)

    def within_units(peer):
        assert abs(peer.position(example.SYMBOL).quantity) <= example.UNITS

    async def never_at_a_loss(index, peers):
        trades = await peers[BOT].ledger(example.SYMBOL, author=peers[BOT].peer_id)
        traded = 0
        for trade in trades:
            limit = example.limits_of(index)[int(traded)]
            assert trade.price <= limit if example.side_of(index) == "buy" else trade.price >= limit
            traded += trade.quantity

    def play(schedule):
        index = schedule.seed % 2  # a buyer or a seller
        options = {"invariant": within_units, "check": partial(never_at_a_loss, index), "grace": 1}
        return run(genesis, partial(example.trader, index=index), schedule, **options)

    return network(genesis, peers=2), play


@case
def market_maker():
    example = printed("examples/market_maker.py")
    genesis = gb.Genesis("taught", [example.TEA])

    def within_limit(peer):
        assert abs(peer.position("TEA").quantity) <= example.LIMIT

    schedules = network(genesis, peers=2, ticks=(195, 205), lots=(5, 20))
    return schedules, player(
        genesis, partial(make_market, example), invariant=within_limit, grace=1
    )


@case
def contest():
    bot, market = printed("examples/contest/bot.py"), printed("examples/contest/host.py").KWH
    genesis = gb.Genesis("taught", [market], MEMBERS, witnesses=MEMBERS.values())

    def within_funds(peers):
        position = peers[BOT].position("KWH")
        assert position.quantity >= -100 and position.cash >= -5_000

    schedules = network(genesis, peers=2, ticks=(48, 52))
    return schedules, player(genesis, bot.main, check=within_funds, grace=0.5)


@case
def signal_trader():
    example = printed("examples/signal_trader.py")
    genesis = gb.Genesis("taught", example.GENESIS.markets)

    async def reverse_the_signal_every_two_seconds(peer):
        for bid, ask in [(60, 20), (20, 60)] * 3:
            commands = [gb.CancelOrder(order.order_id) for order in peer.orders()]
            commands += [example.limit("buy", "9.95", bid), example.limit("sell", "10", ask)]
            with suppress(*gb.RETRYABLE_ERRORS):
                await peer.submit(commands)
            await trio.sleep(2)

    def holds_one_purchase_at_most(peer):
        assert 0 <= peer.position("TEA").quantity <= example.SIZE

    options = {"others": {0: reverse_the_signal_every_two_seconds}, "grace": 1}
    options["invariant"] = {BOT: holds_one_purchase_at_most}
    return network(genesis, ticks=(197, 203)), player(genesis, example.trade_on_signal, **options)


@case
def maker_of_the_signal_trader():
    example = printed("examples/signal_trader.py")
    genesis = gb.Genesis("taught", example.GENESIS.markets)
    bot = partial(example.make_market, rng=random)
    schedules = network(genesis, peers=2, ticks=(197, 203))
    return schedules, player(genesis, bot, check=have_one_root, grace=0.2)


@case
def trade_of_the_experiments_guide():
    bot = partial(printed("docs/guides/experiments.md", "def trade").trade, side="buy")
    return network(TEA, peers=2, witnesses=0), player(TEA, bot, check=have_one_root, grace=2)


@case
def trade_that_waits_for_finality():
    page = printed("docs/guides/experiments.md", "peer.place", gb=gb, trio=trio)
    bot = partial(page.trade_and_wait, side="buy")
    distant = partial(replace, link=gb.Link(latency=(0.05, 0.15)))  # only latency limits this bot
    return network(TEA, peers=2).map(distant), player(TEA, bot, check=have_one_root, grace=0.2)


@case
def rounds_of_the_markets_guide():
    page = printed("docs/guides/markets.md", "def host_rounds", "def two_rounds", gb=gb, trio=trio)
    lobby = gb.Market("MUG-0", closes=gb.HALTED, max_open_orders=100)
    genesis = gb.Genesis("taught", [lobby], MEMBERS, witnesses=MEMBERS.values())

    async def host(peer):
        funds = gb.Funds(quantity=2, cash=20)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(page.host_rounds, peer, funds, timedelta(seconds=10))
            await page.follow_rounds(peer, page.sell, lambda mug, bill: None)

    async def check(bills, peers):
        for mug, bill in bills.items():
            assert bill == await peers[0].bill(mug, member=peers[BOT].peer_id)
            assert (bill.quantity, bill.cash) in [(0, 0), (2, -14)]

    def play(schedule):
        bills = {}
        bot = partial(page.follow_rounds, trade=page.buy, settle=bills.__setitem__)
        return run(genesis, bot, schedule, others={0: host}, check=partial(check, bills), grace=12)

    return network(genesis, peers=2, orders=False), play


@pytest.mark.long
@pytest.mark.parametrize("load", CASES)
def test_taught_bot_loads_and_runs(load):
    _, play = load()
    play(testing.Schedule(peers=3, witnesses=1, steps=(testing.RunFor(500),)))


@pytest.mark.long
def test_taker_gets_time_although_it_has_signed_by_a_fast_clock_after_the_faults():
    _, play = buy_cheap_offers_of_the_trading_guide()
    faults = testing.ClockOffset(0, seconds=45), testing.Crash(0), testing.Crash(1)
    restarts = testing.End(1, catch_up=True), testing.End(2)
    steps = testing.RunFor(2_000), *map(testing.Begin, faults), *restarts, testing.RunFor(300)
    link = gb.Link(latency=(0.005, 0.05))
    assert play(
        testing.Schedule(2, link, steps=steps, witnesses=1, seed=4053491028, reaction_ms=5_000)
    )


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
@pytest.mark.parametrize("load", CASES)
def test_taught_bot_keeps_its_promise_under_generated_faults(load):
    schedules, play = load()
    has_traded = []

    @seed(0)
    @settings(max_examples=EXAMPLES)
    @testing.given_schedules(schedules)
    def holds(schedule):
        has_traded.append(play(schedule))

    holds()
    print(f"traded in {has_traded.count(True)} of {len(has_traded)} examples")
    assert has_traded.count(True) >= EXAMPLES / 3


async def make_market(example, peer):
    """Call the market maker's ``quote`` as its ``main`` does, but for ever."""
    while True:
        with trio.move_on_after(example.VALID_S):
            await example.quote(peer, 10.0)
        await trio.sleep(1)


def buys_at_most_three(peer):
    assert peer.exposure("KWH")["buy"] + peer.position("KWH", final=True).quantity <= 3


def have_one_root(peers):
    return len({peer.root for peer in peers}) == 1


def network(genesis, *, peers=3, witnesses=1, **options):
    return testing.schedules(genesis, peers=peers, witnesses=witnesses, max_episodes=1, **options)


def player(genesis, bot, **options):
    return partial(run, genesis, bot, **options)


def run(genesis, bot, schedule, *, others=None, check=None, **options):
    """Run a bot beside the programs ``others``, and return whether it has traded."""
    positions = []

    def note_and_check(peers):
        peer = peers[BOT]
        positions.extend(peer.position(market.symbol) for market in peer.genesis.markets)
        return check(peers) if check else None

    programs = {BOT: bot} | (others or {})
    testing.run_programs(schedule, genesis, programs, check=note_and_check, **options)
    return any(position.bought or position.sold for position in positions)


def printed(path, *phrases, **names):
    """Return what an example defines, or the blocks of a page that contain these phrases.

    A ``main`` that ends in a peer's block takes that peer instead, which makes it a program.
    """
    source = (ROOT / path).read_text("utf-8")
    if phrases:
        blocks = re.findall(r"(?ms)^```py(?:thon)?\n(.*?)^```", source)
        source = "".join(next(block for block in blocks if phrase in block) for phrase in phrases)
    module = ast.parse(source)
    runs_main = ast.Expr | ast.With | ast.Try
    module.body = [node for node in module.body if not isinstance(node, runs_main)]
    for node in module.body:
        match node:
            case ast.AsyncFunctionDef(name="main", body=[*_, ast.AsyncWith(body=body)]):
                node.args, node.body = ast.parse("def main(peer): ...").body[0].args, body
    names = {"__name__": "taught", "print": lambda *_, **__: None} | names
    exec(compile(module, f"<{path}>" if phrases else ROOT / path, "exec"), names)
    return SimpleNamespace(**names)
