"""Writes the stores of an open network in which a key has several logs, and what they hold.

``freeze.py`` runs it with the release's code. ``several_logs.tar.gz`` has ``alice.db`` and
``bob.db``. Alice, Bob and Carol have announced their names, and Carol has left without an order.

    Alice's first store   call 1 offers 5 at 12, and call 2 offers 2 at 10, of which Bob buys 1
    her second store      while Bob is away, call 1 is repeated, and call 3 offers 4 at 11

Bob then returns, which rejects the repeat, and buys 1 at 10 and 1 at 11.
"""

import shutil
from pathlib import Path
from typing import Any

import trio
from compatibility.released.contents import contents, placed, plain
from compatibility.released.write import (
    IDS,
    KEYS,
    READ_AT_S,
    clock_from,
    merge_wal,
    run,
    write_json,
    write_tar,
)

import gossipbook as gb

STALL = gb.Genesis("stall", [gb.Market("TEA")])
OWNERS = "alice", "bob"
CLIENT_IDS = 1, 2, 3
REPEATED_OFFER = gb.LimitOrder("TEA", "sell", price=12, quantity=5)


def write_several_logs(folder: Path, scratch: Path) -> None:
    home = scratch / "several_logs"
    home.mkdir()
    order_ids = run(trade_across_a_lost_store, home)
    for owner in OWNERS:
        merge_wal(home / f"{owner}.db")
    write_tar(folder / "several_logs.tar.gz", [home])
    copy = shutil.copytree(home, scratch / "copy")
    states = {owner: run(read, copy, owner, order_ids) for owner in OWNERS}
    write_json(folder / "several_logs.json", {"order_ids": order_ids} | states)


async def trade_across_a_lost_store(home: Path) -> dict[str, str]:
    """Return the ids of all orders, by their part in the story."""
    network, receipts = gb.MemoryNetwork(seed=1), dict[str, gb.Receipt]()

    def start(name: str, *contacts: str, store: Path | None) -> Any:
        options = {"transport": network.transport(name), "bootstrap": contacts, "store": store}
        return gb.open_peer(STALL, KEYS[name], name=name, alone=True, seed=len(name), **options)

    async with (
        start("bob", store=home / "bob.db") as bob,
        start("alice", "bob", store=home.with_name("lost.db")) as alice,
        start("carol", "bob", store=None),
    ):
        receipts["original"] = await alice.submit(REPEATED_OFFER, client_id=1)
        receipts["old offer"] = await alice.submit(tea("sell", 2, 10), client_id=2)
        await gb.wait_until_equal([alice, bob])
        receipts["first bid"] = await bob.submit(tea("buy", 1, 10), client_id=1)
        await trio.sleep(5)

    async with start("alice", store=home / "alice.db") as alice:
        receipts["repeat"] = await alice.submit(REPEATED_OFFER, client_id=1)
        receipts["new offer"] = await alice.submit(tea("sell", 4, 11), client_id=3)
        async with start("bob", "alice", store=home / "bob.db") as bob:
            await bob.wait_until_caught_up()
            await trio.sleep(1)
            receipts["second bid"] = await bob.submit(tea("buy", 2, 11), client_id=2)
            await trio.sleep(5)
    return {part: str(receipt.order_id) for part, receipt in receipts.items()}


def tea(side: gb.Side, quantity: int, price: int) -> gb.LimitOrder:
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity)


async def read(home: Path, owner: str, order_ids: dict[str, str]) -> dict[str, Any]:
    """Return the state that a store shows without other peers."""
    async with open_owner(home, owner) as peer:
        assert peer.damage == ()
        return {
            "peer": contents(peer, order_ids.values()),
            "calls": await placed(peer, CLIENT_IDS),
            **shared_state(peer),
        }


def shared_state(peer: gb.Peer) -> dict[str, Any]:
    """Return what every peer of the network must show alike."""
    return {
        "resting": plain(peer.book("TEA").orders),
        "trades": plain(peer.trades("TEA")),
        "positions": {name: plain(peer.position("TEA", IDS[name])) for name in OWNERS},
        "names": plain(sorted(peer.all_names.items())),
    }


def open_owner(home: Path, owner: str, **options: Any) -> Any:
    """Return a context manager that opens a store. It gives no name, so only stored ones show."""
    store, clock = home / f"{owner}.db", clock_from(READ_AT_S)
    return gb.open_peer(STALL, KEYS[owner], store=store, alone=True, clock=clock, **options)
