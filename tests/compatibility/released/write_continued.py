"""Writes the store of a continued network, and the archive of its history, each with its JSON.

``freeze.py`` runs it with the release's code. The network is continued with ``continue_network``,
which adds a market; trading and checkpoints follow -> continued (keeps all), continued.db.until-N.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path

import trio
from compatibility.released.write import (
    IDS,
    MARKETS,
    Desk,
    limit,
    read_by_tools,
    run,
    write_json,
    write_packed,
    write_store,
)

import gossipbook as gb

NEW_MARKET = gb.Market("SOL-USD", tick_size="0.01")
MEMBERS = {name: IDS[name] for name in ("alice", "bob", "carol")}
WITNESSES = "alice", "bob"
FAIR = gb.Genesis("fair", MARKETS, MEMBERS, witnesses=[IDS["alice"]], checkpoint_every=12)


def write_continued_stores(folder: Path, scratch: Path) -> None:
    FAIR.save(folder / "fair.network")
    desk = run(continue_fair, scratch)
    desk.genesis.save(folder / "continued.network")
    files = {"network_file": "continued.network", "first_network_file": "fair.network"}
    write_store(folder, scratch / "continued.db", desk, "alice", **files)
    archive = archive_of(scratch / "continued.db")
    report = read_by_tools(archive, folder / f"{archive.name}.tape", scratch / "trades.csv")
    write_json(folder / f"{archive.name}.json", report)
    write_packed(folder / f"{archive.name}.gz", archive.read_bytes())


async def continue_fair(scratch: Path) -> Desk:
    stores = {"alice": scratch / "continued.db", "bob": scratch / "fair.bob.db"}
    async with AsyncExitStack() as stack:
        before = Desk(FAIR, scratch, stack)
        alice = await before.open("alice", store=stores["alice"], keep="all")
        bob = await before.open("bob", store=stores["bob"])
        await alice.approve(gb.Replace(IDS["carol"], IDS["dave"]))  # for a roster in the next file
        for _ in range(3):  # enough checkpoints that only an archive keeps the first orders
            await before.all_kinds(alice, bob)
        await trio.sleep(2)
    members = {"alice": IDS["alice"], "bob": IDS["bob"], "carol": IDS["dave"]}
    terms = FAIR.changed(markets=[*MARKETS, NEW_MARKET], members=members)
    continued = gb.continue_network(stores["alice"], scratch / "next.network", terms)
    async with AsyncExitStack() as stack:
        desk = Desk(continued, scratch, stack)
        desk.order_ids, desk.client_ids = before.order_ids, before.client_ids
        alice = await desk.open("alice", store=stores["alice"], keep="all")
        bob = await desk.open("bob", store=stores["bob"])
        await bob.wait_until_caught_up()
        await trade_across_checkpoints(desk, alice, bob)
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


def archive_of(store: Path) -> Path:
    """Return the ``.until-N`` file next to a store."""
    (archive,) = store.parent.glob(f"{store.name}.until-*[0-9]")
    return archive
