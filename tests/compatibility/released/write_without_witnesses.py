"""Writes an open network without witnesses that a release has continued, and what it read there.

``freeze.py`` runs it with the release's code. ``bazaar.tar.gz`` has these folders:

    networks   ``first.network``, and ``next.network``, which adds a market and Alice as witness
    alice      the store that was continued, with its ``.until-0``; it has not run since
    bob        a store with the same entries, which has not followed yet
    carol      a store that lacks the last entries, and has not followed yet
    dave       an archive that has followed, and has placed an order since

Some orders have traded and then outlived their lifetimes, and one key has forked. So the first
state of the next network depends on the rule by which the release has closed the history.
"""

import shutil
from contextlib import AsyncExitStack
from datetime import timedelta
from pathlib import Path
from typing import Any

import trio
from compatibility.released.contents import contents, plain
from compatibility.released.write import (
    IDS,
    KEYS,
    MARKETS,
    READ_AT_S,
    Desk,
    clock_from,
    limit,
    read_by_tools,
    run,
    write_json,
    write_tar,
)
from compatibility.released.write_continued import NEW_MARKET

import gossipbook as gb
from gossipbook.replica.checkpoint import CheckpointCertificate

BAZAAR = gb.Genesis("bazaar", MARKETS)
OWNERS = "alice", "bob", "carol", "dave"


def write_continued_without_witnesses(folder: Path, scratch: Path) -> None:
    parts = [scratch / name for name in ("networks", *OWNERS)]
    for part in parts:
        part.mkdir()
    BAZAAR.save(scratch / "networks/first.network")
    order_ids = run(trade, scratch)
    terms = BAZAAR.changed(markets=[*MARKETS, NEW_MARKET], witnesses=[IDS["alice"]])
    gb.continue_network(scratch / "alice/me.db", scratch / "networks/next.network", terms)
    run(follow_and_order, scratch)
    write_tar(folder / "bazaar.tar.gz", parts)

    shutil.copytree(scratch, copy := scratch / "copy")
    recorded = {"before": run(read, copy, "bob", "first", order_ids)}
    for owner in "alice", "bob", "dave":
        recorded[owner] = run(read, scratch, owner, "next", order_ids)
    for store in "alice/me.db.until-0", "dave/me.db":
        path = copy / store
        recorded[store] = read_by_tools(path, path.with_name("tape"), path.with_name("trades.csv"))
    write_json(folder / "bazaar.json", recorded)


async def trade(root: Path) -> list[str]:
    """Trade in the first network, and return the ids of all orders."""
    async with AsyncExitStack() as stack, AsyncExitStack() as early:
        desk = Desk(BAZAAR, root, stack)
        alice = await desk.open("alice", store=root / "alice/me.db")
        bob = await desk.open("bob", store=root / "bob/me.db")
        dave = await desk.open("dave", store=root / "dave/me.db", keep="all")
        desk._stack = early
        carol = await desk.open("carol", store=root / "carol/me.db")
        await desk.fork("mallory", alice)
        for maker, taker in (alice, bob), (bob, carol), (carol, dave):
            await desk.submit(maker, limit("sell", "62000", "0.3", expires=timedelta(seconds=10)))
            await trio.sleep(1)
            await desk.submit(taker, limit("buy", "62000", "0.2"))
            await trio.sleep(60)
        await early.aclose()
        await desk.all_kinds(alice, bob)
        await gb.wait_until_equal([alice, bob, dave])
        return desk.order_ids


async def follow_and_order(root: Path) -> None:
    async with open_owner(root, "dave") as dave:
        await dave.submit(gb.LimitOrder(NEW_MARKET.symbol, "sell", price="25.01", quantity=3))


async def read(root: Path, owner: str, network: str, order_ids: list[str]) -> dict[str, Any]:
    """Open a store without other peers, and return its state."""
    async with open_owner(root, owner, network) as peer:
        return contents(peer, order_ids) | {"positions": positions(peer)}


def positions(peer: gb.Peer) -> dict[str, Any]:
    return {owner: plain(peer.position("BTC-USD", IDS[owner])) for owner in OWNERS}


def open_owner(root: Path, owner: str, network: str = "next", **options: Any) -> Any:
    """Return a context manager that opens a store with one of the two network files."""
    genesis = gb.Genesis.load(root / f"networks/{network}.network")
    if genesis.continues:  # a follower must confirm a witness that is new to it
        options["checkpoint"] = CheckpointCertificate.first(genesis).name(genesis.network_id)
    return gb.open_peer(
        genesis,
        KEYS[owner],
        store=root / owner / "me.db",
        keep="all" if owner == "dave" else "recent",
        clock=clock_from(READ_AT_S),
        alone="transport" not in options,
        **options,
    )
