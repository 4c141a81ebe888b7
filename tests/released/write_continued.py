"""Writes the stores of networks that were continued or listed a market, each with its JSON.

``freeze.py`` runs it with the release's code. There are two networks:

    fair        continued with ``continue_network``, which adds a market; trading and checkpoints
                follow -> continued (keeps all), and continued.db.until-N
    exchange    lists a market with ``ListMarket``; trading and checkpoints follow
                -> listed, and ends-at-listing/, whose peers stopped right after the listing's seal
"""

from __future__ import annotations

import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import trio
from released.contents import holdings
from released.write import (
    IDS,
    KEYS,
    MARKETS,
    READ_AT_S,
    Desk,
    clock_from,
    limit,
    merge_wal,
    read_again,
    read_by_tools,
    run,
    write_json,
    write_packed,
)
from support.trio_peers import until

import gossipbook as gb

NEW_MARKET = gb.Market("SOL-USD", tick_size="0.01")
MEMBERS = {name: IDS[name] for name in ("alice", "bob", "carol")}
WITNESSES = "alice", "bob"
FAIR = gb.Genesis("fair", MARKETS, MEMBERS, witnesses=[IDS["alice"]], checkpoint_every=12)
EXCHANGE = FAIR.changed(name="exchange", witnesses=[IDS[name] for name in WITNESSES])


def write_continued_stores(folder: Path, scratch: Path) -> None:
    for genesis in (FAIR, EXCHANGE):
        genesis.save(folder / f"{genesis.name}.network")

    desk = run(continue_fair, scratch)
    write_store(folder, scratch / "continued.db", desk, first=FAIR)
    archive = archive_of(scratch / "continued.db")
    report = read_by_tools(archive, folder / f"{archive.name}.tape", scratch / "trades.csv")
    write_json(folder / f"{archive.name}.json", report)
    write_packed(folder / f"{archive.name}.gz", archive.read_bytes())

    desk = run(list_market, scratch)
    write_store(folder, scratch / "listed.db", desk, first=EXCHANGE)
    for owner in WITNESSES:
        write_ending_store(folder / "ends-at-listing", scratch / f"ending.{owner}.db", owner)


async def continue_fair(scratch: Path) -> Desk:
    stores = {"alice": scratch / "continued.db", "bob": scratch / "fair.bob.db"}
    async with AsyncExitStack() as stack:
        before = Desk(FAIR, scratch, stack)
        alice = await before.open("alice", store=stores["alice"], keep="all")
        bob = await before.open("bob", store=stores["bob"])
        for _ in range(3):  # enough checkpoints that only an archive keeps the first orders
            await before.all_kinds(alice, bob)
        await trio.sleep(2)
    terms = FAIR.changed(markets=[*MARKETS, NEW_MARKET])
    continued = gb.continue_network(stores["alice"], scratch / "next.network", terms)
    async with AsyncExitStack() as stack:
        desk = Desk(continued, scratch, stack)
        desk.order_ids, desk.client_ids = before.order_ids, before.client_ids
        alice = await desk.open("alice", store=stores["alice"], keep="all")
        bob = await desk.open("bob", store=stores["bob"])
        await bob.wait_until_caught_up()
        await trade_across_checkpoints(desk, alice, bob)
        return desk


async def list_market(scratch: Path) -> Desk:
    stores = {"alice": scratch / "listed.db", "bob": scratch / "exchange.bob.db"}
    async with AsyncExitStack() as stack:
        desk = Desk(EXCHANGE, scratch, stack)
        alice = await desk.open("alice", store=stores["alice"])
        bob = await desk.open("bob", store=stores["bob"])
        await desk.open("carol")
        await desk.all_kinds(alice, bob)
        await desk.submit(bob, limit("buy", "50000", "1"))
        await trio.sleep(2)

        # The witnesses wait up to 2 s for Carol to acknowledge the listing's seal. A copy that is
        # taken meanwhile is the store of a peer that was killed before the next network began.
        desk.network.partition(WITNESSES, ["carol"])
        for witness in (alice, bob):
            await witness.approve(gb.ListMarket(NEW_MARKET))
        await trio.sleep(1.5)
        assert alice.genesis == bob.genesis == EXCHANGE
        for owner, store in stores.items():
            copy_open_store(store, scratch / f"ending.{owner}.db")

        await until_listed(alice, bob)
        await trade_across_checkpoints(desk, alice, bob)
        desk.genesis = alice.genesis
        return desk


async def trade_across_checkpoints(desk: Desk, maker: gb.Peer, taker: gb.Peer) -> None:
    """Trade in an old market and in the new one until three more checkpoints are certified."""
    checkpoints = {maker.checkpoint}
    while len(checkpoints) < 4:
        offer = gb.LimitOrder(NEW_MARKET.symbol, "sell", price="25.01", quantity=3)
        await desk.submit(maker, offer, limit("sell", "62000", "0.002"))
        await gb.wait_until_equal([maker, taker])
        bid = gb.LimitOrder(NEW_MARKET.symbol, "buy", price="25.01", quantity=2)
        await taker.wait_until_final(await desk.submit(taker, bid, limit("buy", "62000", "0.002")))
        await trio.sleep(1)
        checkpoints.add(maker.checkpoint)


async def until_listed(*peers: gb.Peer) -> None:
    await until(lambda: all(NEW_MARKET in peer.genesis.markets for peer in peers), "the listing")


def write_store(folder: Path, store: Path, desk: Desk, *, first: gb.Genesis) -> None:
    """Write Alice's store with its tape, its current network file and its JSON."""
    name = store.stem
    merge_wal(store)
    desk.genesis.save(folder / f"{name}.network")
    report = {"network_file": f"{name}.network", "first_network_file": f"{first.name}.network"}
    report |= run(read_again, store, desk.genesis, "alice", desk)
    report |= read_by_tools(store, folder / f"{name}.tape", store.with_name("trades.csv"))
    write_json(folder / f"{name}.json", report)
    write_packed(folder / f"{name}.db.gz", store.read_bytes())


def write_ending_store(folder: Path, store: Path, owner: str) -> None:
    """Write a store whose last seal lists a market, and the state that its peer reports after
    opening it.
    """

    async def read() -> dict[str, Any]:
        copy, clock = shutil.copy(store, f"{store}.copy"), clock_from(READ_AT_S)
        async with gb.open_peer(EXCHANGE, KEYS[owner], store=copy, alone=True, clock=clock) as peer:
            await until_listed(peer)
            return holdings(peer)

    folder.mkdir(exist_ok=True)
    write_json(folder / f"{owner}.json", run(read))
    write_packed(folder / f"{owner}.db.gz", store.read_bytes())


def copy_open_store(store: Path, copy: Path) -> None:
    for suffix in ("", "-wal"):
        shutil.copy(f"{store}{suffix}", f"{copy}{suffix}")
    merge_wal(copy)


def archive_of(store: Path) -> Path:
    """Return the ``.until-N`` file next to a store."""
    (archive,) = store.parent.glob(f"{store.name}.until-*[0-9]")
    return archive
