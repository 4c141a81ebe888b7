"""Client programs that are killed at random for hours end up with correct positions.

A market maker, a recorder and an arbitrage bot (``support/bots.py``) each have a peer and a
database. They are killed at arbitrary points, stay down for up to many checkpoints, and restart,
sometimes without the peer's store. Finally, the reference model replays a witness's archive, and
all query results and tables are compared with it.
"""

import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import TypeAlias

import pytest
import trio
from reference.replay import naive_replay
from support.bots import MARKETS, WINDOW, Journal, arbitrage, make_markets, record
from support.repetition import repeated
from support.stored_peers import delete
from support.trio_peers import keypair
from support.virtual_time import virtual_hours

import gossipbook as gb
from gossipbook.market_data import Candle, Position
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.store import OpenSqliteStore
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

WITNESSES = [keypair(number) for number in (1, 2, 3)]
KEYS = {"maker": keypair(4), "recorder": keypair(5), "arbitrage": keypair(6)}
AUTHORS = [key.peer_id for key in (*WITNESSES, *KEYS.values())]
SYMBOLS = [market.symbol for market in MARKETS]
SIDES: list[gb.Side] = ["buy", "sell"]
TEA = gb.Genesis(
    "tea in two towns",
    MARKETS,
    witnesses=[witness.peer_id for witness in WITNESSES],
    checkpoint_every=60,
)
LENGTH_MS = WINDOW // timedelta(milliseconds=1)
QUIET = gb.GossipConfig(ping_us=10_000_000, compare_us=5_000_000)
"""Gossip settings with less idle traffic, so that hours of virtual time pass faster."""

Program: TypeAlias = Callable[[gb.Peer, sqlite3.Connection, trio.Event], Awaitable[None]]


class KillableStore(gb.SqliteStore):
    """A store with slow writes, which loses uncommitted ones when the process is killed."""

    def __init__(self, path: Path, random: Random) -> None:
        super().__init__(path)
        self.is_dead = False
        self._random = random

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId) -> AsyncIterator[OpenSqliteStore]:
        async with super().open(genesis, peer_id) as opened:
            write = opened.write

            async def write_while_alive(batch: Write) -> None:
                await trio.sleep(self._random.uniform(0, 0.02))
                if self.is_dead:
                    raise gb.WriteRolledBack("the process is dead")
                await write(batch)

            opened.write = write_while_alive  # type: ignore[method-assign]
            yield opened


@dataclass(eq=False)
class Bot:
    """A program that is restarted whenever it is killed."""

    name: str
    program: Program
    folder: Path
    network: gb.MemoryNetwork
    random: Random
    longest_absence_s: float
    peer: gb.Peer | None = None
    is_safe: bool = False
    """Whether the test has stopped killing this bot."""
    closing: trio.Event = field(default_factory=trio.Event)
    done: trio.Event = field(default_factory=trio.Event)
    absences: list[tuple[int, int]] = field(default_factory=list)
    """The start and end of each downtime, in Unix milliseconds."""

    def database(self) -> sqlite3.Connection:
        return sqlite3.connect(self.folder / f"{self.name}.sqlite")

    async def run(self) -> None:
        while True:
            store = KillableStore(self.folder / f"{self.name}.peer", self.random)
            with trio.CancelScope() as scope, closing(self.database()) as database:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._kill, scope, store)
                    async with self._open(store) as self.peer:
                        await self.program(self.peer, database, self.closing)
                        self.done.set()
                        await trio.sleep_forever()
            died_ms = now_ms()
            await self._stay_down()
            self.absences.append((died_ms, now_ms()))

    def _open(self, store: gb.SqliteStore) -> AbstractAsyncContextManager[gb.Peer]:
        return gb.open_peer(
            TEA,
            KEYS[self.name],
            transport=self.network.transport(self.name),
            bootstrap=["0", "1"],
            store=store,
            config=QUIET,
            seed=self.random.getrandbits(32),
        )

    async def _kill(self, scope: trio.CancelScope, store: KillableStore) -> None:
        await trio.sleep(self.random.choice([0.5, 5, 60, 300]) * self.random.random())
        if not self.is_safe:
            store.is_dead = self.random.random() < 0.5
            scope.cancel()

    async def _stay_down(self) -> None:
        longest_s = self.random.choice([0, 1, 30, self.longest_absence_s])
        with trio.move_on_after(longest_s * self.random.random()):
            while not self.is_safe:
                await trio.sleep(1)
        if self.random.random() < 0.15:
            delete(self.folder / f"{self.name}.peer")


async def run_market(
    folder: Path, random: Random, *, minutes: int, pause_s: float
) -> tuple[list[gb.Peer], dict[str, Bot]]:
    """Trade about every ``pause_s`` seconds for at least ``minutes``, then shut down gracefully.
    Return the peers, which are closed but readable, and the bots.
    """
    network = gb.MemoryNetwork(seed=random.getrandbits(32), link=gb.Link(latency=(0.005, 0.03)))
    programs: dict[str, Program] = {
        "maker": partial(make_markets, pause_s=pause_s),
        "recorder": record,
        "arbitrage": arbitrage,
    }
    bots = {
        name: Bot(name, program, folder, network, random, longest_absence_s=20 * pause_s)
        for name, program in programs.items()
    }
    peers: list[gb.Peer] = []
    async with AsyncExitStack() as stack:
        for index, key in enumerate(WITNESSES):
            opening = gb.open_peer(
                TEA,
                key,
                transport=network.transport(str(index)),
                bootstrap=[str(other) for other in range(index)],
                store=None if index else gb.SqliteStore(folder / "archive", keep="all"),
                alone=True,
                config=QUIET,
                seed=random.getrandbits(32),
            )
            peers.append(await stack.enter_async_context(opening))
        async with trio.open_nursery() as nursery:
            for bot in bots.values():
                nursery.start_soon(bot.run)
            async with trio.open_nursery() as customers:
                for peer in peers:
                    customers.start_soon(buy_and_sell, peer, random, pause_s)
                await trio.sleep(minutes * 60)
                with trio.fail_after(minutes * 60):
                    await wait_for_arbitrage(peers[0])
                customers.cancel_scope.cancel()
            for bot in bots.values():
                bot.is_safe = True
            for name in ("arbitrage", "maker", "recorder"):
                await trio.sleep(5)
                bots[name].closing.set()
                with trio.fail_after(600):
                    await bots[name].done.wait()
            peers += [bot.peer for bot in bots.values() if bot.peer is not None]
            with trio.fail_after(60):
                await gb.wait_until_equal(peers)
            nursery.cancel_scope.cancel()
    return peers, bots


async def wait_for_arbitrage(peer: gb.Peer) -> None:
    """An opportunity can take hours: the books must cross while the maker and the bot both run."""
    author = KEYS["arbitrage"].peer_id
    while not any(peer.position(market, author, final=True).bought for market in SYMBOLS):
        await trio.sleep(10)


async def buy_and_sell(customer: gb.Peer, random: Random, pause_s: float) -> None:
    while True:
        market, side = random.choice(MARKETS).symbol, random.choice(SIDES)
        await customer.submit(gb.MarketOrder(market, side, quantity=random.randint(1, 6)))
        await trio.sleep(random.expovariate(1 / pause_s))


def now_ms() -> int:
    return round((VIRTUAL_EPOCH_S + trio.current_time()) * 1000)


# ---------------------------------------------------------------- expected results


class Replay:
    """The reference model's replay of a witness's archive."""

    def __init__(self, archive: Path) -> None:
        stored = read_store(archive)
        assert not stored.loaded.damage
        seals = [final.seal for final in stored.final_seals]
        markets = naive_replay(TEA, stored.loaded.entries, until_ms=now_ms(), seals=seals)
        self.trades = {
            symbol: [
                event for events in market.events for event in events if isinstance(event, gb.Trade)
            ]
            for symbol, market in markets.items()
        }

    def position(self, market: str, author: gb.PeerId) -> Position:
        bought = sold = spent = received = Decimal(0)
        for trade in self.trades[market]:
            amount = trade.quantity * trade.price
            buyer, seller = trade.taker.author, trade.maker.author
            if trade.taker_side == "sell":
                buyer, seller = seller, buyer
            if buyer == author:
                bought, spent = bought + trade.quantity, spent + amount
            if seller == author:
                sold, received = sold + trade.quantity, received + amount
        return Position(bought, sold, spent, received)

    def filled(self, order_id: gb.OrderId) -> Decimal:
        trades = self.trades[order_id.market]
        return sum(
            (trade.quantity for trade in trades if order_id in (trade.taker, trade.maker)),
            Decimal(0),
        )

    def candles(self, market: str) -> dict[int, Candle]:
        candles: dict[int, Candle] = {}
        for trade in self.trades[market]:
            ms = round(trade.time.timestamp() * 1000) // LENGTH_MS * LENGTH_MS
            price, quantity = float(trade.price), float(trade.quantity)
            before = candles.get(ms, Candle(ms, price, price, price, price, 0))
            _, first, high, low, _, volume = before
            assert high is not None and low is not None
            candles[ms] = Candle(
                ms, first, max(high, price), min(low, price), price, volume + quantity
            )
        return candles


def check_positions(replay: Replay, peers: Iterable[gb.Peer]) -> None:
    for peer in peers:
        for market, author in product(SYMBOLS, AUTHORS):
            expected = replay.position(market, author)
            assert peer.position(market, author) == expected
            assert peer.position(market, author, final=True) == expected
        for order in peer.orders(closed=True):
            assert order.filled == replay.filled(order.order_id)


def check_maker(replay: Replay, maker: Bot) -> None:
    with closing(maker.database()) as database:
        held = dict(database.execute("SELECT market, quantity FROM held"))
    for market in SYMBOLS:
        assert held[market] == replay.position(market, KEYS["maker"].peer_id).quantity


def check_arbitrage(replay: Replay, bot: Bot) -> None:
    with closing(bot.database()) as database:
        journal = Journal(database)
        for market in SYMBOLS:
            position = replay.position(market, KEYS["arbitrage"].peer_id)
            known = journal.traded(market, "buy"), journal.traded(market, "sell")
            assert known == (position.bought, position.sold)
        assert journal.held() == 0
        assert any(journal.traded(market, "buy") for market in SYMBOLS)


def check_recorder(replay: Replay, recorder: Bot) -> None:
    with closing(recorder.database()) as database:
        positions = database.execute("SELECT * FROM positions").fetchall()
        rows = database.execute("SELECT * FROM candles").fetchall()
    assert {(market, author): tuple(map(Decimal, row)) for market, author, *row in positions} == {
        (market, author): position
        for market, author in product(SYMBOLS, AUTHORS)
        if any(position := replay.position(market, author))
    }
    for market in SYMBOLS:
        expected = replay.candles(market)
        recorded = {row[1]: Candle(*row[1:]) for row in rows if row[0] == market}
        assert recorded.items() <= expected.items()
        missing = expected.keys() - recorded.keys()
        for died_ms, back_ms in recorder.absences:
            times_ms = [round(trade.time.timestamp() * 1000) for trade in replay.trades[market]]
            newest = max((ms for ms in times_ms if ms < died_ms - 1_000), default=0)
            missing -= {ms for ms in missing if newest - LENGTH_MS < ms <= back_ms + 10_000}
        assert not missing, "candles are missing although the recorder was running"


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A folder in memory, if possible: a busy disk takes 25 ms for each of thousands of commits."""
    memory = Path("/dev/shm")
    with TemporaryDirectory(dir=memory if memory.is_dir() else tmp_path) as folder:
        yield Path(folder)


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "minutes", "pause_s"),
    repeated([(1, 10, 12), (2, 120, 40), (5, 120, 80)], in_ci=1),
)
@virtual_hours
async def test_killed_programs_recover_correct_positions_and_tables(
    seed: int, minutes: int, pause_s: float, folder: Path
) -> None:
    peers, bots = await run_market(folder, Random(seed), minutes=minutes, pause_s=pause_s)
    replay = Replay(folder / "archive")
    check_positions(replay, peers)
    check_maker(replay, bots["maker"])
    check_arbitrage(replay, bots["arbitrage"])
    check_recorder(replay, bots["recorder"])
