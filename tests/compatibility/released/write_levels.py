"""Writes the stores of networks that use the rules of protocol level 2.

``freeze.py`` runs it with the release's code. There are two networks:

    guild   begins with a cap on open orders; of its three witnesses, one is demoted, and one has
            pending and withdrawn approvals -> capped-alice, and capped-bob
    club    resumed from a store of release 0.5, whose next seal raises the level -> raised
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path

import trio
from compatibility.released.stores import load_store
from compatibility.released.write import (
    IDS,
    MARKETS,
    READ_AT_S,
    Desk,
    clock_from,
    companions,
    run,
    write_store,
)
from compatibility.released.write_continued import WITNESSES
from compatibility.released.write_ledgers import PENDING_MARKET

import gossipbook as gb

CAPPED = gb.Market("CAPPED", max_open_orders=2)
MEMBERS = {name: IDS[name] for name in ("alice", "bob", "carol")}
GUILD = gb.Genesis(
    "guild",
    [*MARKETS, CAPPED],
    MEMBERS,
    witnesses=MEMBERS.values(),
    checkpoint_every=12,
)
WITHDRAWN_MARKET = gb.Market("WITHDRAWN")
OLD_RELEASE = Path(__file__).parent / "fc74fae8"


def write_level_stores(folder: Path, scratch: Path) -> None:
    GUILD.save(folder / "guild.network")
    desk = run(govern_guild, scratch)
    for owner in WITNESSES:
        write_store(folder, scratch / f"capped-{owner}.db", desk, owner)
    write_store(folder, scratch / "raised.db", run(raise_level, scratch), "alice")


async def govern_guild(scratch: Path) -> Desk:
    """Alice fills her cap, and Carol is demoted. Alice approves two listings and two admissions,
    and withdraws one of each. Checkpoints follow, so that only they hold all this.
    """
    async with AsyncExitStack() as stack:
        desk = Desk(GUILD, scratch, stack)
        alice, bob = [
            await desk.open(name, store=scratch / f"capped-{name}.db") for name in WITNESSES
        ]
        carol = await desk.open("carol")
        await desk.submit(alice, *[gb.LimitOrder("CAPPED", "sell", price=9, quantity=1)] * 3)
        await trio.sleep(2)
        for witness in (alice, bob, carol):
            await witness.approve(gb.Demote(IDS["carol"]))
        await trio.sleep(2)
        for market in (PENDING_MARKET, WITHDRAWN_MARKET):
            await alice.approve(gb.ListMarket(market))
        for name in ("dave", "erin"):
            await alice.approve(gb.Admit(IDS[name], witness=False))
        await trio.sleep(2)
        await alice.withdraw_approvals(WITHDRAWN_MARKET.symbol)
        await alice.withdraw_approvals(IDS["erin"])
        for _ in range(2):
            await desk.all_kinds(alice, bob)
        await trio.sleep(2)
        return desk


async def raise_level(scratch: Path) -> Desk:
    """The store ends with seals of both levels."""
    old, store = load_store(OLD_RELEASE / "witness.db.gz", scratch), scratch / "raised.db"
    for file in (old.store, *companions(old.store)):
        file.rename(file.with_name(file.name.replace(old.store.name, store.name)))
    async with AsyncExitStack() as stack:
        desk = Desk(old.genesis, scratch, stack)
        desk.client_ids.append(3_000)  # above those in the old store
        alice = await desk.open("alice", store=store, clock=clock_from(READ_AT_S - 300))
        assert alice.protocol_level == 1
        await alice.approve(gb.ListMarket(CAPPED))
        await trio.sleep(2)
        await desk.submit(alice, *[gb.LimitOrder("CAPPED", "sell", price=9, quantity=1)] * 3)
        await trio.sleep(2)
        return desk
