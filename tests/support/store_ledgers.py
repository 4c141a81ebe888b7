"""Ledgers with predictable content: trade number n has the quantity n + 1."""

import sqlite3
from contextlib import closing
from math import isqrt
from pathlib import Path
from random import Random

import trio
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.ledger.tree import LedgerBlock, block_id

WITNESS, MEMBER = keypair(1), keypair(2)

TRADES_PER_BLOCK = 5

SOLE = gb.Genesis(
    "sole",
    [gb.Market("TEA", self_trade="allow")],
    witnesses=[WITNESS.peer_id],
    checkpoint_every=2 * TRADES_PER_BLOCK,
)
"""A network with one witness, in which each batch of trades made by ``trade`` ends with a
checkpoint.
"""


def next_batch(peer: gb.Peer, count: int = TRADES_PER_BLOCK) -> list[gb.LimitOrder]:
    """Return orders that make the witness's next trades."""
    first = trade_count(peer)
    return [
        gb.LimitOrder("TEA", side, price=10, quantity=number + 1)
        for number in range(first, first + count)
        for side in ("sell", "buy")
    ]


def trade_count(peer: gb.Peer) -> int:
    """Return the number of trades n, derived from the witness's total bought: 1 + 2 + ... + n."""
    return isqrt(2 * int(peer.position("TEA", WITNESS.peer_id).bought))


async def trade(witness: gb.Peer, batches: int, *, pause_s: float = 0.5) -> None:
    """Make this many batches of trades final."""
    for _ in range(batches):
        receipts = await witness.submit(next_batch(witness))
        await witness.wait_until_final(receipts[-1])
        await trio.sleep(pause_s)


async def numbers(peer: gb.Peer, start: int | None = None) -> list[int]:
    """Return the numbers of the trades in a peer's ledger, derived from their quantities."""
    return [int(trade.quantity) - 1 for trade in await peer.ledger("TEA", start)]


def block(time_ms: int, size_bytes: int = 200) -> LedgerBlock:
    """Return a block of random bytes, the same for the same arguments."""
    data = Random(f"{time_ms} {size_bytes}").randbytes(size_bytes)
    return LedgerBlock(block_id(data), time_ms, data)


def blocks_in(path: Path) -> list[LedgerBlock]:
    """Return the rows of a ledger file, oldest first."""
    with closing(sqlite3.connect(path)) as connection:
        rows = connection.execute("SELECT * FROM blocks ORDER BY time_ms")
        return [LedgerBlock(*row) for row in rows]


def flip_bit(path: Path, at: int, bit: int = 0) -> None:
    """Flip one bit of the byte at this offset."""
    data = bytearray(path.read_bytes())
    data[at] ^= 1 << bit
    path.write_bytes(data)
