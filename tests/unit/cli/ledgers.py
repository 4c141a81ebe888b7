"""A small network whose trades span several checkpoints and listings, for tests of its stores."""

import csv
import shutil
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import trio
from click.testing import CliRunner, Result
from support.trio_peers import at_address, keypair
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import decode_block

ALICE, BOB, CAROL = (keypair(number).peer_id for number in (1, 2, 3))
CO_OP = gb.Genesis(
    "co-op",
    [gb.Market("TEA", tick_size="0.01"), gb.Market("IDLE")],
    {"alice": ALICE, "bob": BOB, "carol": CAROL},
    witnesses=[ALICE],
    checkpoint_every=16,
)
FINER_TEA = gb.Market("TEA", tick_size="0.001", lot_size="0.5")
FORMULA = gb.Market("=1+1")
FILLER = [gb.MarketOrder("IDLE", "buy", quantity=1)] * CO_OP.checkpoint_every
"""Orders that never trade. There are enough of them to cause one checkpoint."""

DELETE = "DELETE FROM blocks"
CORRUPT = "UPDATE blocks SET data = zeroblob(length(data))"


def run(*arguments: object) -> Result:
    return CliRunner().invoke(gossipbook, [str(word) for word in arguments], catch_exceptions=False)


def rows_of(result: Result) -> list[dict[str, str]]:
    assert result.exit_code == 0, result.output
    return list(csv.DictReader(result.stdout.splitlines()))


def in_virtual_time[T](main: Callable[[], Awaitable[T]]) -> T:
    return trio.run(main, clock=MockClock(autojump_threshold=0))


@asynccontextmanager
async def alice_and_bob(
    network: gb.MemoryNetwork, **alice_options: Any
) -> AsyncIterator[tuple[gb.Peer, gb.Peer]]:
    """Open alice, the witness, with these options, and bob, an ordinary member."""
    async with (
        at_address(network, 1, "alice", genesis=CO_OP, alone=True, **alice_options) as alice,
        at_address(network, 2, "bob", "alice", genesis=CO_OP, alone=True) as bob,
    ):
        yield alice, bob


async def deal(
    maker: gb.Peer, taker: gb.Peer, side: gb.Side, price: str, quantity: str, market: str = "TEA"
) -> None:
    """Make one final trade, in which the taker has this side."""
    other: gb.Side = "sell" if side == "buy" else "buy"
    await maker.place(gb.LimitOrder(market, other, price=price, quantity=quantity))
    await taker.place(gb.LimitOrder(market, side, price=price, quantity=quantity))


async def pass_checkpoints(witness: gb.Peer, count: int = 4) -> None:
    """Place orders until ``count`` checkpoints are made.

    The default count is enough to prune all earlier history.
    """
    for _ in range(count):
        await witness.place(FILLER)
    await trio.sleep(1)


def write_store(store: Path, **options: Any) -> list[gb.Trade]:
    """Write alice's store, and return the final trades that her peer reported.

    Market TEA gets five trades. Each of the first four has its own ledger block. The fifth trade
    happens after the last checkpoint.
    """
    seen: list[gb.Trade] = []

    async def main() -> None:
        async with alice_and_bob(gb.MemoryNetwork(), store=store, **options) as (alice, bob):

            async def trade(*terms: Any, market: str = "TEA", checkpoints: int = 1) -> None:
                await deal(*terms, market=market)
                await gb.wait_until_equal([alice, bob])
                seen.extend(alice.trades(market, last=1, final=True))
                await pass_checkpoints(alice, checkpoints)

            await trade(alice, bob, "buy", "2.50", "10")
            await trade(alice, bob, "sell", "2.40", "3")
            await alice.approve(gb.ListMarket(FINER_TEA))
            await alice.approve(gb.ListMarket(FORMULA))
            await trio.sleep(1)
            await trade(bob, alice, "sell", "2.505", "1.5")
            await trade(bob, alice, "buy", "7", "2", market="=1+1", checkpoints=0)
            await trade(alice, alice, "buy", "3", "1", checkpoints=4)
            await trade(bob, alice, "buy", "2.001", "0.5", checkpoints=0)

    in_virtual_time(main)
    return seen


def copy_store(store: Path, folder: Path) -> Path:
    """Copy a store with its companion files."""
    shutil.copytree(store.parent, folder, dirs_exist_ok=True)
    return folder / store.name


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.suffix != ".lock"}


def change_block(store: Path, first: int, statement: str) -> None:
    """Run an SQL statement on the ledger block of market TEA that begins with trade ``first``."""
    with closing(sqlite3.connect(f"{store}.ledger")) as connection, connection:
        (found,) = [
            block_id
            for block_id, data in connection.execute("SELECT id, data FROM blocks")
            if (rows := Rows.decode(decode_block(data)[1])).market.symbol == "TEA"
            and rows.first == first
        ]
        connection.execute(f"{statement} WHERE id = ?", (found,))


def write_store_with_anchors(folder: Path) -> Path:
    """Write a store that has the ledger block of trade 0, but lacks that block's parent."""

    async def main() -> None:
        network, store = gb.MemoryNetwork(), folder / "me.db"
        carol = partial(at_address, network, 3, "carol", "alice", genesis=CO_OP, store=store)
        async with alice_and_bob(network, keep_trades=timedelta(0)) as (alice, bob):
            network.partition([bob])
            async with carol():
                await deal(alice, alice, "buy", "2", "1")
                await pass_checkpoints(alice, 1)
            await deal(alice, alice, "buy", "3", "1")
            await pass_checkpoints(alice)
            async with carol():
                await trio.sleep(5)

    in_virtual_time(main)
    return folder / "me.db"
