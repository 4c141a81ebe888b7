"""Writes two stores of markets without witnesses, each with a fork proof, and what they hold.

``freeze.py`` runs it with the release's code, under default settings. Each archive has Alice's
``me.db`` and ``market.network``:

    forked.tar.gz   a few orders around the fork
    packed.tar.gz   the same, in the middle of a history that is long enough to be packed; the
                    store has its ``me.db.cache``

In both, Mallory trades in ``FORK``, which has no other orders:

    seq 0   she sells 1 at 10, which Alice buys
    seq 1   she sells 2 at 20, which Alice buys, and offers 4 at 40
    seq 1   from an outdated copy of her store, she offers 8 at 30

So the proof voids all but the first trade, and Alice's bid for 2 at 20 rests again.
"""

from __future__ import annotations

import json
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import Any

import trio
from compatibility.released.contents import plain
from compatibility.released.write import (
    IDS,
    KEYS,
    LONG,
    MARKETS,
    READ_AT_S,
    Desk,
    clock_from,
    copied_pens,
    limit,
    merge_wal,
    run,
    write_packed,
    write_tar,
)

import gossipbook as gb

STREET = gb.Genesis("street", [*MARKETS, gb.Market("FORK")])
TRADERS = "alice", "bob", "carol"

ROUNDS = {"forked": 0, "packed": 75}
"""The rounds before the fork, and again after it. A market packs after 8,192 commands."""
BATCH = 20
"""The orders of each trader in a round."""


def write_packed_and_forked_stores(folder: Path, scratch: Path) -> None:
    for name, rounds in ROUNDS.items():
        home, copy = scratch / name, scratch / f"copy of {name}"
        home.mkdir()
        STREET.save(home / "market.network")
        run(trade, home, rounds)
        merge_wal(home / "me.db")
        shutil.copytree(home, copy)
        recorded = run(read_again, copy, name == "packed")
        write_tar(folder / f"{name}.tar.gz", [home])
        write_packed(folder / f"{name}.json.gz", json.dumps(recorded).encode())


async def trade(home: Path, rounds: int) -> None:
    random = Random(1)
    async with AsyncExitStack() as stack:
        desk = Desk(STREET, home, stack)
        alice = await desk.open("alice", store=home / "me.db")
        peers = [alice, await desk.open("bob"), await desk.open("carol")]
        await desk.all_kinds(*peers[:2])
        await trade_at_random(peers, rounds, random)
        await fork_after_trading(desk, alice)
        await trade_at_random(peers, rounds, random)


async def trade_at_random(peers: list[gb.Peer], rounds: int, random: Random) -> None:
    """Place orders of which about one in ten trades, and few rest, to keep the records small."""
    for _ in range(rounds):
        for peer in peers:
            await peer.submit([random_order(random) for _ in range(BATCH)])
        await trio.sleep(1)
    await gb.wait_until_equal(peers)


def random_order(random: Random) -> gb.LimitOrder:
    side, quantity = random.choice(["buy", "sell"]), f"0.{random.randint(1, 9)}"
    if random.random() < 0.15:
        return limit(side, str(random.randint(61_995, 62_005)), quantity, expires=LONG)
    return limit(side, "1" if side == "buy" else "99999", quantity, time_in_force="ioc")


async def fork_after_trading(desk: Desk, alice: gb.Peer) -> None:
    store, outdated = (desk.folder.with_name(f"{desk.folder.name}.{end}") for end in ("db", "old"))

    async def sell(store: Path, *offers: tuple[int, int]) -> None:
        transport = desk.network.transport(f"mallory {offers}")
        opening = gb.open_peer(
            STREET, KEYS["mallory"], store=store, alone=True, transport=transport
        )
        async with opening as mallory:
            with copied_pens():
                await mallory.submit([fork_order("sell", *offer) for offer in offers])
            mallory.join("alice")
            await trio.sleep(3)

    await sell(store, (1, 10))
    await alice.submit(fork_order("buy", 1, 10))
    shutil.copy(store, outdated)
    await sell(store, (2, 20), (4, 40))
    await alice.submit(fork_order("buy", 2, 20))
    assert [trade.price for trade in alice.trades("FORK")] == [10, 20]
    await sell(outdated, (8, 30))
    assert [proof.author for proof in alice.proofs()] == [IDS["mallory"]]


def fork_order(side: gb.Side, quantity: int, price: int, **options: Any) -> gb.LimitOrder:
    return gb.LimitOrder("FORK", side, price=price, quantity=quantity, **options)


async def read_again(home: Path, has_cache: bool) -> dict[str, Any]:
    async with open_alice(home) as alice:
        assert (alice.replica.packer.cached_count > 0) == has_cache, "the start has used the cache"
        return {"markets": markets(alice), "roots": roots(alice)}


def open_alice(home: Path, **options: Any) -> Any:
    """Return a context manager that opens the store, by default without a transport."""
    genesis, store = gb.Genesis.load(home / "market.network"), home / "me.db"
    clock = clock_from(READ_AT_S)
    return gb.open_peer(genesis, KEYS["alice"], store=store, alone=True, clock=clock, **options)


def markets(peer: gb.Peer) -> dict[str, Any]:
    """Return each market's book, trades and positions, which depend on no Merkle root."""
    return {
        symbol: {
            "resting": plain(peer.book(symbol).orders),
            "trades": plain(peer.trades(symbol)),
            "positions": {
                name: plain(peer.position(symbol, IDS[name])) for name in (*TRADERS, "mallory")
            },
        }
        for symbol in (market.symbol for market in peer.genesis.markets)
    }


def roots(peer: gb.Peer) -> dict[str, str]:
    return {"book_root": peer.root.hex(), "frontier_root": peer.frontier_root.hex()}
