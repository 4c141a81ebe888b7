"""Writes the member folders of a patient market with an unsent order, and what they hold.

``freeze.py`` runs it with the release's code. ``patient.tar.gz`` has three folders:

    ann   the host, who has offered 5 at 50
    cat   a member who has bought 1 of them at the first meeting
    bob   a member who has bid for 3 at 50 at home, before the close; nobody else has that order

``patient.json`` has what each folder shows alone, and the result of a meeting after the close.
"""

import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any

import trio
from campaigns.folders.machines import Machine, Process, without_sockets
from compatibility.released.contents import contents, plain, terms_and_ledgers
from compatibility.released.write import clock_from, run, write_json, write_tar

import gossipbook as gb

MEMBERS = "ann", "bob", "cat"
MEETING, AT_HOME, CLOSE, NEXT_MEETING = (datetime(2026, 1, day, tzinfo=UTC) for day in (1, 4, 7, 9))
WEEK = gb.Market("W1", funds=gb.Funds(quantity=10, cash=1_000), closes=CLOSE, patient=True)


def write_patient_market(folder: Path, scratch: Path) -> None:
    run(meet_first, scratch)
    unsent = run(order_at_home, scratch)
    write_tar(folder / "patient.tar.gz", [scratch / name for name in MEMBERS])
    for name in MEMBERS:
        shutil.copytree(scratch / name, scratch / "copies" / name)
    alone = {name: run(read_alone, scratch / "copies", name, unsent) for name in MEMBERS}
    met = run(meet_and_halt, scratch, unsent)
    write_json(folder / "patient.json", {"unsent": unsent, "alone": alone, "met": met})


async def meet_first(home: Path) -> None:
    async with running_on(MEETING, home) as start:
        ann = await start("ann", gb.start_market, home / "ann", WEEK)
        bob = await start("bob", gb.join_market, ann.invite(), home / "bob")
        cat = await start("cat", gb.join_market, ann.invite(), home / "cat")
        await ann.place(gb.LimitOrder("W1", "sell", price=50, quantity=5))
        await cat.place(gb.LimitOrder("W1", "buy", price=50, quantity=1))
        await gb.wait_until_equal([ann, bob, cat])
        await trio.sleep(5)


async def order_at_home(home: Path) -> str:
    async with running_on(AT_HOME, home) as start:
        bob = await start("bob", gb.open_folder, home / "bob")
        receipt = await bob.submit(gb.LimitOrder("W1", "buy", price=50, quantity=3))
    return str(receipt.order_id)


async def read_alone(home: Path, name: str, unsent: str) -> dict[str, Any]:
    """Return the state that a folder shows after the close, without other peers."""
    async with running_on(NEXT_MEETING, home) as start:
        peer = await start(name, gb.open_folder, home / name)
        assert peer.damage == ()
        return {"peer": contents(peer, [unsent]), "terms": await terms_and_ledgers(peer)}


async def meet_and_halt(home: Path, unsent: str, *, is_copy: bool = False) -> dict[str, Any]:
    """Let all members meet after the close, and return the result that each of them sees."""
    async with running_on(NEXT_MEETING, home) as start:
        peers = {name: await start(name, gb.open_folder, home / name) for name in MEMBERS}
        if is_copy:
            peers["ann"].rejoin()
        for peer in peers.values():
            await peer.wait_until_caught_up()
        await gb.wait_until_equal([*peers.values()])
        await peers["ann"].approve(gb.ListMarket(gb.Market("W1", closes=gb.HALTED)), wait=True)
        return {name: await final_result(peer, unsent) for name, peer in peers.items()}


async def final_result(peer: gb.Peer, unsent: str) -> dict[str, Any]:
    await peer.wait_until_closed("W1")
    bill = await peer.bill("W1")
    return {
        "unsent": peer.order(gb.OrderId.parse(unsent)).state,
        "bill": [int(bill.quantity), int(bill.cash)],
        "ledger": plain(await peer.ledger("W1")),
    }


@asynccontextmanager
async def running_on(day: datetime, home: Path) -> AsyncIterator[Callable[..., Awaitable[gb.Peer]]]:
    """Yield a function that starts a member's peer, without sockets. All stop with the block."""
    network, clock = gb.MemoryNetwork(seed=1), clock_from(day.timestamp())
    processes = list[Process]()

    async def start(name: str, opener: Callable[..., Any], *arguments: object) -> gb.Peer:
        address = f"127.0.0.1:{1 + MEMBERS.index(name)}"
        process = Process(Machine(name, home / name, address), network)
        await nursery.start(process.run, opener(*arguments, listen=address, clock=clock))
        processes.append(process)
        return process.peer

    with without_sockets(Random(1)), trio.fail_after(600):
        async with trio.open_nursery() as nursery:
            yield start
            for process in reversed(processes):
                await process.stop()
