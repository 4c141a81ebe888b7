"""Writes the files of two members who trade in a family, with generated keys and plain stores.

``freeze.py`` runs it with the release's code. ``family.tar.gz`` has ``depot.network``, a tape, and:

    ann    the sole witness: a key, its usage record, a store and its watermark
    bob    a member with the same files
    cat    a member whose key has never run, with its usage record

Ann offers 5 swords at 10 and 5 shields at 20. Bob buys 1 sword, keeps the cursor of his final
fills, and then buys 2 shields. Each order has a reference.
"""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio
from compatibility.released.contents import plain
from compatibility.released.write import (
    READ_AT_S,
    clock_from,
    read_by_tools,
    run,
    write_json,
    write_tar,
)

import gossipbook as gb

FAMILY = "ITEM/*"
OWNERS = "ann", "bob"


def write_family(folder: Path, scratch: Path) -> None:
    home = scratch / "family"
    home.mkdir()
    create_network(gb, home)
    cursor = run(trade, home)
    copy = shutil.copytree(home, scratch / "copy")
    tools = read_by_tools(copy / "bob.db", home / "bob.tape", scratch / "trades.csv")
    write_tar(folder / "family.tar.gz", [home])
    states = {owner: run(read, copy, owner) for owner in OWNERS}
    write_json(folder / "family.json", {"cursor": cursor} | tools | states)


def create_network(version: Any, home: Path) -> None:
    """Save the three keys and the network file."""
    members = {}
    for name in *OWNERS, "cat":
        keypair = version.Keypair.generate()
        keypair.save(home / f"{name}.key")
        members[name] = keypair.peer_id
    markets = [version.Market(FAMILY, family=True)]
    genesis = version.Genesis("depot", markets, members, witnesses=[members["ann"]])
    genesis.save(home / "depot.network")


async def trade(home: Path) -> str:
    """Return Bob's cursor."""
    async with both(home, 0) as (ann, bob):
        await ann.place(item("sword", "sell", 5, 10, ref="rack-1"))
        await ann.place(item("shield", "sell", 5, 20, ref="rack-2"))
        await bob.place(item("sword", "buy", 1, 10, ref="job-1"))
        page = await bob.final_fills(wait=True)
        await bob.place(item("shield", "buy", 2, 20, ref="job-2"))
        await trio.sleep(5)
    return page.cursor


def item(name: str, side: gb.Side, quantity: int, price: int, *, ref: str) -> gb.LimitOrder:
    return gb.LimitOrder(f"ITEM/{name}", side, price=price, quantity=quantity, ref=ref)


async def read(home: Path, owner: str) -> dict[str, Any]:
    """Return the state that a store shows without other peers."""
    async with open_member(gb, home, owner, clock=clock_from(READ_AT_S + 60)) as peer:
        assert peer.damage == ()
        return {
            "root": peer.root.hex(),
            "books": {symbol: plain(peer.book(symbol).orders) for symbol in peer.symbols(FAMILY)},
            "ledger": plain([*await peer.ledger(FAMILY)]),
        }


@asynccontextmanager
async def both(home: Path, after_s: float) -> AsyncIterator[tuple[gb.Peer, gb.Peer]]:
    """Run Ann and Bob, from ``after_s`` seconds after the story's beginning."""
    network, clock = gb.MemoryNetwork(seed=1), clock_from(READ_AT_S + after_s)
    to_ann, to_bob = map(network.transport, OWNERS)
    async with (
        open_member(gb, home, "ann", transport=to_ann, clock=clock) as ann,
        open_member(gb, home, "bob", transport=to_bob, bootstrap=["ann"], clock=clock) as bob,
    ):
        yield ann, bob


def open_member(version: Any, home: Path, name: str, **options: Any) -> Any:
    genesis = version.Genesis.load(home / "depot.network")
    return version.open_peer(genesis, home / f"{name}.key", store=home / f"{name}.db", **options)
