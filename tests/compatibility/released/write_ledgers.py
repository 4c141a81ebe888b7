"""Writes the stores of networks with revised markets, and of one that has not activated the ledger.

``freeze.py`` runs it with the release's code. There are two networks:

    auction     begins with funds and hours; markets are added, refined, funded and halted, and a
                key is replaced -> revised (the witness), and synced (an archive after a state sync)
    exchange    resumed from the stores of release 0.4, in which Bob, one of its two witnesses, has
                approved a listing -> unactivated-alice, and unactivated-bob
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from datetime import UTC, datetime
from pathlib import Path

import trio
from compatibility.released.stores import load_store
from compatibility.released.write import (
    IDS,
    LONG,
    MARKETS,
    READ_AT_S,
    Desk,
    clock_from,
    run,
    write_store,
)
from compatibility.released.write_continued import WITNESSES

import gossipbook as gb

OPENS, CLOSES = (datetime(2026, 1, 1, hour, tzinfo=UTC) for hour in (0, 1))
LOTS = gb.Market(
    "LOTS",
    funds={None: gb.Funds(quantity=5, cash=500), IDS["bob"]: gb.Funds(cash=800)},
    opens=OPENS,
    closes=CLOSES,
)
AUCTION = gb.Genesis(
    "auction",
    [*MARKETS, LOTS],
    {name: IDS[name] for name in ("alice", "bob", "carol")},
    witnesses=[IDS["alice"]],
    checkpoint_every=12,
)
REVISIONS = (
    gb.ListMarket(gb.Market("LATER", funds=gb.Funds(1, 1), opens=LONG)),
    gb.ListMarket(gb.Market("LATER"), clear="funds"),
    gb.ListMarket(gb.Market("ETH-USD", closes=gb.HALTED)),
    gb.ListMarket(gb.Market("LOTS", tick_size="0.5", funds={IDS["bob"]: gb.Funds(cash=900)})),
)
PENDING_MARKET = gb.Market("JAM", funds=gb.Funds(quantity=2, cash=20))
OLD_RELEASE = Path(__file__).parent / "9066402d"


def write_ledger_stores(folder: Path, scratch: Path) -> None:
    AUCTION.save(folder / "auction.network")
    desk = run(revise_markets, scratch)
    desk.genesis.save(folder / "revised.network")
    write_store(folder, scratch / "revised.db", desk, "alice", network_file="revised.network")
    desk.genesis = AUCTION
    write_store(folder, scratch / "synced.db", desk, "dave")

    for owner in WITNESSES:
        desk = run(postpone_activation, scratch, owner)
        write_store(folder, scratch / f"unactivated-{owner}.db", desk, owner)
    desk.genesis.save(folder / "exchange.network")


async def revise_markets(scratch: Path) -> Desk:
    """In LOTS, Bob buys 2 at 90 from Alice and 1 at 95 from Carol, whose key Dave then replaces.
    After the revisions, Bob buys 1 at 90.5 from Dave, and leaves a bid for 1 at 80.
    """
    async with AsyncExitStack() as stack:
        desk = Desk(AUCTION, scratch, stack)
        alice = await desk.open("alice", store=scratch / "revised.db")
        bob, carol = await desk.open("bob"), await desk.open("carol")
        await trade_lots(desk, alice, bob, price="90", quantity=2)
        await trade_lots(desk, carol, bob, price="95", quantity=1)
        await desk.all_kinds(alice, bob)
        for change in (*REVISIONS, gb.Replace(IDS["carol"], IDS["dave"])):
            await alice.approve(change)
            await trio.sleep(1)
        assert not alice.listings
        await alice.approve(gb.Name(IDS["erin"], "Érin"))
        await alice.approve(gb.Admit(IDS["erin"], witness=False))
        for _ in range(3):  # so that Dave needs a state sync
            await alice.place([gb.MarketOrder("QUIET", "buy", quantity=1)] * 12)
        await trio.sleep(2)

        dave = await desk.open("dave", store=scratch / "synced.db", keep="all")
        await dave.wait_until_caught_up()
        await trade_lots(desk, dave, bob, price="90.5", quantity=1)
        await desk.submit(bob, gb.LimitOrder("LOTS", "buy", price=80, quantity=1))
        await desk.submit(
            alice,
            gb.LimitOrder("LOTS", "sell", price=100, quantity=4),  # exceeds her funds
            gb.LimitOrder("LATER", "sell", price=1, quantity=1),  # before it opens
        )
        await trio.sleep(10)  # for Dave's backfill
        desk.genesis = alice.genesis
        return desk


async def trade_lots(
    desk: Desk, seller: gb.Peer, buyer: gb.Peer, *, price: str, quantity: int
) -> None:
    for peer, side in ((seller, "sell"), (buyer, "buy")):
        order = gb.LimitOrder("LOTS", side, price=price, quantity=quantity)
        await peer.wait_until_final(await desk.submit(peer, order))


async def postpone_activation(scratch: Path, owner: str) -> Desk:
    """One witness signs an order while the other is offline, since a quorum would activate."""
    old = load_store(OLD_RELEASE / f"unactivated-{owner}.db.gz", scratch)
    async with AsyncExitStack() as stack:
        desk = Desk(old.genesis, scratch, stack)
        desk.client_ids.append(3_000)  # above those in the old stores
        peer = await desk.open(owner, store=old.store, clock=clock_from(READ_AT_S - 300))
        await desk.submit(peer, gb.MarketOrder("QUIET", "buy", quantity=1))
        await trio.sleep(2)
        assert peer.protocol_level == 0
        return desk
