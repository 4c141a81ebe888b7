"""Writes keys that a release was given by their paths, and stores that it was still recovering.

``freeze.py`` runs it with the release's code. ``recoveries.tar.gz`` has the file ``open.network``,
and these folders, each with ``me.key`` and ``me.db``:

    bob         an intact store, which holds all of Alice's orders
    alice       Alice's store before it was lost
    searching   her next store, which has met only a stranger, for ``SEARCHED_S``
    settling    her next store, which has fetched her log, and awaits objections
    confirmed   her next store, which has recovered, and has signed nothing since
    unused      a first start that has failed, and has left only ``me.key.unused``

The folders of her next store are alternatives, and are named after their recovery marks. Releases
0.14 and 0.15 also have ``fetching``: a store that has seen her last entry, but not those before it.
Since 0.16, only a network with witnesses has that stage.
"""

import shutil
import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import trio
from compatibility.released.write import (
    KEYS,
    OPEN,
    READ_AT_S,
    clock_from,
    limit,
    run,
    write_json,
    write_tar,
)

import gossipbook as gb
from gossipbook.replica.recovery_mark import RecoveryMark

ORDERS = 5
SEARCHED_S = 30
TRADED_AT_S, LOST_AT_S = READ_AT_S - 1_200, READ_AT_S - 600
SLOW_LINK = gb.Link(latency=0.1, bandwidth=2_000)
"""Slow enough that a run can stop in each stage."""


def write_recoveries(folder: Path, scratch: Path) -> None:
    OPEN.save(scratch / "open.network")
    recorded = run(trade, scratch)
    run(recover, scratch, "searching", SEARCHED_S)
    for stage in "settling", "confirmed":
        stop_at(stage, scratch)
    run(fail_to_start, scratch / "unused")
    recorded["unused"] = gb.Keypair.load(scratch / "unused/me.key.unused").peer_id.hex()
    for stage in "searching", "settling", "confirmed":
        mark = mark_of(scratch / stage)
        assert mark is not None and mark.stage.name.lower() == stage
        recorded[stage] = {"waited_us": mark.waited_us, "proven_length": mark.proven_length}
    write_tar(folder / "recoveries.tar.gz", sorted(scratch.iterdir()))
    write_json(folder / "recoveries.json", recorded)


async def trade(root: Path) -> dict[str, Any]:
    """Let Alice offer 1 at each of several prices, of which Bob buys the first."""
    network = gb.MemoryNetwork(seed=1)
    for name in "alice", "bob":
        (root / name).mkdir()
    async with (
        open_by_path(root / "bob", network, address="bob", at_s=TRADED_AT_S) as bob,
        open_by_path(root / "alice", network, at_s=TRADED_AT_S, bootstrap=["bob"]) as alice,
    ):
        for number in range(ORDERS):
            await alice.submit(limit("sell", str(100 + number), "1"))
        await gb.wait_until_equal([alice, bob])
        await bob.submit(limit("buy", "100", "1"))
        await gb.wait_until_equal([alice, bob])
        return {"alice": alice.peer_id.hex(), "bob": bob.peer_id.hex(), "root": bob.root.hex()}


def stop_at(stage: str, root: Path) -> None:
    """Repeat the recovery from Bob with ever longer runs, until one stops in this stage."""
    for steps in range(1, 200):
        run(recover, root, stage, steps / 10)
        if (mark := mark_of(root / stage)) and mark.stage.name.lower() == stage:
            return
        shutil.rmtree(root / stage)
    raise AssertionError(f"no run has stopped while {stage}")


async def recover(root: Path, stage: str, duration_s: float) -> None:
    """Run Alice's key without its store, beside Bob, or for the search beside a stranger."""
    (root / stage).mkdir()
    shutil.copy(root / "alice/me.key", root / stage)
    network = gb.MemoryNetwork(link=SLOW_LINK, seed=1)
    if stage == "searching":
        other = open_stranger(network, LOST_AT_S)
    else:
        other = open_by_path(root / "bob", network, address="bob", at_s=LOST_AT_S)
    async with other, open_by_path(root / stage, network, at_s=LOST_AT_S, bootstrap=["bob"]):
        await trio.sleep(duration_s)
        network.partition(["alice"])  # or the recovery would advance while the peer closes


async def fail_to_start(folder: Path) -> None:
    folder.mkdir()
    with suppress(gb.StoreError):
        async with gb.open_peer(OPEN, folder / "me.key", store=folder):  # not a file
            raise AssertionError("a folder was opened as a store")


def open_by_path(
    folder: Path,
    network: gb.MemoryNetwork,
    *,
    address: str = "alice",
    at_s: float = READ_AT_S,
    **options: Any,
) -> Any:
    """Return a context manager that opens the peer of a folder, with its key's path."""
    return gb.open_peer(
        gb.Genesis.load(folder.with_name("open.network")),
        folder / "me.key",
        store=folder / "me.db",
        transport=network.transport(address),
        clock=clock_from(at_s),
        **options,
    )


def open_stranger(network: gb.MemoryNetwork, at_s: float = READ_AT_S) -> Any:
    """Return a context manager that opens a peer without any entries, at Bob's address."""
    transport = network.transport("bob")
    return gb.open_peer(OPEN, KEYS["dave"], transport=transport, clock=clock_from(at_s))


def mark_of(folder: Path) -> RecoveryMark | None:
    with closing(sqlite3.connect(folder / "me.db")) as connection:
        (votes_from,) = connection.execute("SELECT votes_from FROM meta").fetchone()
    return RecoveryMark.decode(votes_from)
