"""Writes a release's stores, tapes, network files and key files, each with the JSON of its
contents.

``freeze.py`` runs it with the release's code. It uses trio's virtual time (which starts in 2026),
and keys from fixed seeds. There are three networks:

    club    one witness, membership changes, a checkpoint every few commands
            -> witness (prunes) and archive (keeps all)
    board   four witnesses, of which one keeps trading alone; a member has forked its log
            -> unsealed
    open    any key may write, nothing becomes final, and an author has forked its log
            -> no-witnesses
"""

from __future__ import annotations

import gzip
import io
import json
import shutil
import sqlite3
import subprocess
import sys
import tarfile
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractContextManager, AsyncExitStack, closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio
from compatibility.released.contents import contents, described, placed, terms_and_ledgers
from trio.testing import MockClock

import gossipbook as gb

MARKETS = [
    gb.Market("BTC-USD", tick_size="0.01", lot_size="0.001"),
    gb.Market("ETH-USD", tick_size="0.05", self_trade="cancel-resting"),
    gb.Market("QUIET"),
]
NAMES = "alice", "bob", "carol", "dave", "erin", "mallory"
KEYS = {
    name: gb.Keypair.from_seed(bytes([number]) * 32) for number, name in enumerate(NAMES, start=101)
}
IDS = {name: keypair.peer_id for name, keypair in KEYS.items()}

CLUB = gb.Genesis(
    "club",
    MARKETS,
    {name: IDS[name] for name in ("alice", "bob", "carol")},
    start=datetime(2026, 1, 1, tzinfo=UTC),
    witnesses=[IDS["alice"]],
    checkpoint_every=12,
)
BOARD = gb.Genesis("board", MARKETS, IDS, witnesses=[IDS[name] for name in NAMES[:4]])
OPEN = gb.Genesis("open", MARKETS)

TOML = f"""\
name = "written by hand"
start = 2026-01-01T00:00:00Z
witnesses = ["alice", "{IDS["bob"].hex()}"]
quorum = "majority"
checkpoint_every = 5000

[members]
alice = "{IDS["alice"].hex()}"
bob = "{IDS["bob"].hex()}"
"José" = "{IDS["carol"].hex()}"

[[markets]]
symbol = "BTC-USD"
tick_size = "0.01"
lot_size = "0.0001"
self_trade = "cancel-both"
funds = {{ quantity = 5, cash = 500 }}
member_funds.bob = {{ cash = 800 }}
opens = 2030-01-31T09:00:00+01:00
closes = 2030-01-31T09:45:00+01:00

[[markets]]
symbol = "ETH-USD"
"""

READ_AT_S = datetime(2026, 1, 1, 0, 30, tzinfo=UTC).timestamp()
"""The time at which the stores are reopened: before the one-hour order expires."""

ARCHIVES = "archive", "continued", "synced"
"""The stores that keep all entries."""

LONG = datetime(2100, 1, 1, tzinfo=UTC)


class Desk:
    """A group of peers that are linked to the first one, and the ids of all orders that they
    placed.
    """

    def __init__(self, genesis: gb.Genesis, folder: Path, stack: AsyncExitStack) -> None:
        self.genesis = genesis
        self.folder = folder
        self.network = gb.MemoryNetwork(seed=1)
        self.order_ids: list[str] = []
        self.client_ids: list[int] = []
        self._stack = stack

    async def open(self, name: str, **options: Any) -> gb.Peer:
        opening = gb.open_peer(
            self.genesis,
            KEYS[name],
            transport=self.network.transport(name),
            bootstrap=["alice"] if name != "alice" else [],
            alone=True,
            seed=len(name),
            **options,
        )
        return await self._stack.enter_async_context(opening)

    async def submit(self, peer: gb.Peer, *commands: gb.Command) -> gb.Receipt:
        """Submit commands as one entry with a new client id, and return the last receipt."""
        self.client_ids.append(max(self.client_ids, default=999) + 1)
        receipts = await peer.submit(commands, client_id=self.client_ids[-1])
        placed = [
            str(receipt.order_id) for receipt in receipts if receipt.order_id == receipt.command_id
        ]
        self.order_ids += placed
        return receipts[-1]

    async def all_kinds(self, maker: gb.Peer, taker: gb.Peer) -> None:
        """Place orders that rest, that expire later, and that close for each possible reason."""
        resting = await self.submit(
            maker,
            limit("sell", "64000.01", "0.500"),
            limit("sell", "64100", "2", expires=LONG),
            limit("buy", "60000", "1.25", expires=timedelta(hours=1)),
            limit("buy", "59000", "3"),
        )
        await gb.wait_until_equal([maker, taker])
        await self.submit(taker, limit("buy", "64000.01", "0.2"))
        await self.submit(taker, gb.MarketOrder("BTC-USD", "buy", quantity="0.1"))
        await self.submit(
            taker,
            limit("buy", "64050", "5", time_in_force="fok"),
            limit("buy", "64050", "5", time_in_force="ioc"),
            limit("buy", "64200", "1", post_only=True),
            limit("sell", "65000", "1", expires=timedelta(seconds=1)),
        )
        await trio.sleep(2)
        changed = await self.submit(maker, limit("buy", "58000", "4"), limit("buy", "57000", "4"))
        await self.submit(
            maker,
            gb.ReplaceOrder(changed.order_id, price="57500", quantity="3", expires=LONG),
            gb.CancelOrder(resting.order_id),
        )
        ethereum = gb.LimitOrder("ETH-USD", "buy", price="2000.05", quantity=7)
        await self.submit(maker, ethereum, ethereum)
        await self.submit(taker, gb.LimitOrder("ETH-USD", "sell", price="2000", quantity=9))
        await gb.wait_until_equal([maker, taker])

    async def fork(self, name: str, seen_by: gb.Peer) -> None:
        """Fork a log by running a peer from its store, and then from an outdated copy of it."""
        with copied_pens():
            await self._sign_twice(name)
        assert [proof.author for proof in seen_by.proofs()] == [IDS[name]]

    async def _sign_twice(self, name: str) -> None:
        store, old = (self.folder / f"{self.genesis.name}.{name}{end}" for end in (".db", ".old"))
        async with gb.open_peer(self.genesis, KEYS[name], store=store, alone=True) as peer:
            await self.submit(peer, limit("buy", "100", "1"))
        shutil.copy(store, old)
        for copy, price in ((store, "101"), (old, "102")):
            transport = self.network.transport(f"{name} {price}")
            async with gb.open_peer(
                self.genesis, KEYS[name], store=copy, alone=True, transport=transport
            ) as peer:
                await self.submit(peer, limit("buy", price, "1"))
                peer.join("alice")
                await trio.sleep(3)


def copied_pens() -> AbstractContextManager[object]:
    """Return a context in which every store continues its key's log, as in a snapshot that includes
    memory. Without witnesses, an outdated copy would otherwise begin a further log, and not fork.
    """
    return patch("gossipbook.gossip.signing.pens.Writer._may_continue", return_value=True)


def limit(side: gb.Side, price: str, quantity: str, **options: Any) -> gb.LimitOrder:
    return gb.LimitOrder("BTC-USD", side, price=price, quantity=quantity, **options)


async def club(folder: Path) -> Desk:
    """Remove Carol while her order rests, admit Dave, and trade until history is pruned."""
    async with AsyncExitStack() as stack:
        desk = Desk(CLUB, folder, stack)
        alice = await desk.open("alice", store=folder / "witness.db")
        bob = await desk.open("bob", store=folder / "archive.db", keep="all")
        carol = await desk.open("carol")
        await desk.submit(carol, limit("buy", "61000", "1"), limit("sell", "70000", "1"))
        await gb.wait_until_equal([alice, bob, carol])
        await desk.submit(bob, limit("sell", "61000", "0.25"))
        await desk.all_kinds(alice, bob)
        await alice.approve(gb.Remove(IDS["carol"]))
        await alice.approve(gb.Admit(IDS["dave"], witness=False))
        await trio.sleep(2)
        dave = await desk.open("dave")
        await dave.wait_until_caught_up()
        for price in range(62_000, 62_012):
            await desk.submit(dave, limit("sell", str(price), "0.001"))
            await gb.wait_until_equal([alice, bob, dave])
            last = await desk.submit(bob, limit("buy", str(price), "0.002"))
            await bob.wait_until_final(last)
        await desk.all_kinds(alice, bob)
        await trio.sleep(2)
        assert alice.finality is not None and alice.finality.complete
        assert alice.checkpoint and alice.checkpoint == bob.checkpoint
        return desk


async def board(folder: Path) -> Desk:
    """Stop all witnesses but Alice, who then places orders that cannot become final."""
    async with AsyncExitStack() as stack:
        desk = Desk(BOARD, folder, stack)
        alice = await desk.open("alice", store=folder / "unsealed.db")
        async with AsyncExitStack() as others:
            desk._stack = others
            bob, carol = await desk.open("bob"), await desk.open("carol")
            await desk.open("dave")
            await alice.wait_until_caught_up()
            await desk.fork("mallory", alice)
            await desk.all_kinds(bob, carol)
            await alice.approve(gb.Remove(IDS["erin"]))
            await trio.sleep(2)
        await desk.submit(alice, limit("sell", "59000", "1"))
        await desk.submit(alice, limit("buy", "59500", "1"))
        assert alice.finality is not None and not alice.finality.complete and alice.finality.seal
        return desk


async def open_to_all(folder: Path) -> Desk:
    async with AsyncExitStack() as stack:
        desk = Desk(OPEN, folder, stack)
        alice = await desk.open("alice", store=folder / "no-witnesses.db")
        bob = await desk.open("bob")
        await desk.fork("mallory", alice)
        await desk.all_kinds(alice, bob)
        return desk


def clock_from(start_s: float) -> Callable[[], float]:
    """Return a wall clock that starts at ``start_s`` and advances with trio's clock."""
    begin_s = trio.current_time()
    return lambda: start_s + trio.current_time() - begin_s


def command(*arguments: str | Path) -> str:
    """Run a subcommand of the release in a new process, and return its stdout."""
    called = [sys.executable, "-P", "-m", "gossipbook", *map(str, arguments)]
    return subprocess.run(called, check=True, stdout=subprocess.PIPE, text=True).stdout


def run(scenario: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
    return trio.run(scenario, *arguments, clock=MockClock(autojump_threshold=0))


def write_stores(folder: Path, scratch: Path) -> None:
    for scenario, owners in (
        (club, {"witness": "alice", "archive": "bob"}),
        (board, {"unsealed": "alice"}),
        (open_to_all, {"no-witnesses": "alice"}),
    ):
        desk = run(scenario, scratch)
        for name, owner in owners.items():
            write_store(folder, scratch / f"{name}.db", desk, owner)


def write_store(folder: Path, store: Path, desk: Desk, owner: str, **network_files: str) -> None:
    """Write a store with the files that belong to it, its tape and its JSON."""
    merge_wal(store)
    recorded = network_files | run(read_again, store, desk, owner)
    tape, trades = folder / f"{store.stem}.tape", store.with_name("trades.csv")
    recorded |= read_by_tools(store, tape, trades)
    if desk.genesis.witnesses:
        recorded["export"] = command("trades", store).splitlines()
        bills = command("trades", store, "--net", "--cursors", store.with_suffix(".net-cursors"))
        recorded["net export"] = bills.splitlines()
    write_packed(folder / f"{store.stem}.json.gz", json.dumps(recorded).encode())
    for file in (store, *companions(store)):
        write_packed(folder / f"{file.name}.gz", file.read_bytes())


def companions(store: Path, suffix: str = "") -> list[Path]:
    """Return a store's ledger, its members' names, and the first checkpoint of its archive."""
    patterns = [f"{store.name}.{ending}{suffix}" for ending in ("ledger", "members", "base-*")]
    return [file for pattern in patterns for file in store.parent.glob(pattern)]


async def read_again(store: Path, desk: Desk, owner: str) -> dict[str, Any]:
    """Open a copy of a store without other peers, and return the state that the release reads."""
    copies = store.with_name(f"copy of {store.name}")
    copies.mkdir()
    for file in (store, *companions(store)):
        shutil.copy(file, copies)
    async with open_store(copies / store.name, desk.genesis, KEYS[owner]) as peer:
        return {
            "seed": KEYS[owner].seed.hex(),
            "peer": contents(peer, desk.order_ids),
            "calls": await placed(peer, desk.client_ids),
            "terms_and_ledgers": await terms_and_ledgers(peer),
        }


def open_store(
    store: Path, genesis: gb.Genesis, keypair: gb.Keypair, at_s: float = READ_AT_S, **options: Any
) -> Any:
    """Return a context manager that opens the store's peer, by default without a transport."""
    options["store"] = store
    options["keep"] = "all" if store.stem in ARCHIVES else "recent"
    return gb.open_peer(genesis, keypair, alone=True, clock=clock_from(at_s), **options)


def write_key(folder: Path) -> None:
    KEYS["alice"].save(folder / "alice.key")
    write_json(folder / "keys.json", {"alice": IDS["alice"].hex()})


def read_by_tools(store: Path, tape: Path, trades: Path) -> dict[str, Any]:
    """Record a tape, and return the JSON reports on the store and the tape, and its trades."""
    command("record", store, "--output", tape)
    reports = {
        "audit": command("audit", store, "--json"),
        "members": command("members", store, "--json"),
        "replay": command("replay", tape, "--json", "--trades", trades),
    }
    recorded: dict[str, Any] = {name: json.loads(report) for name, report in reports.items()}
    for report in recorded.values():
        for path in ("store", "tape"):
            report.pop(path, None)
    return {**recorded, "trades": trades.read_text().splitlines()}


def write_networks(folder: Path) -> None:
    """Write the network files, including one that `gossipbook genesis` builds from TOML."""
    for genesis in (CLUB, BOARD, OPEN):
        genesis.save(folder / f"{genesis.name}.network")
    (folder / "written.toml").write_text(TOML, "utf-8")
    command("genesis", folder / "written.toml")
    networks = {path.stem: gb.Genesis.load(path) for path in sorted(folder.glob("*.network"))}
    write_json(folder / "networks.json", {name: described(networks[name]) for name in networks})


def write_json(path: Path, values: Mapping[str, Any]) -> None:
    """Write a mapping as JSON with one line per key, for readable diffs."""
    lines = [f" {json.dumps(key)}: {json.dumps(value)}" for key, value in values.items()]
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def write_packed(path: Path, data: bytes) -> None:
    path.write_bytes(gzip.compress(data, mtime=0))


def write_tar(path: Path, folders: Iterable[Path]) -> None:
    """Pack folders with their modes and hidden files, which git would lose, but without owners."""

    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid = member.gid = 0
        member.uname = member.gname = ""
        return member

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for folder in folders:
            archive.add(folder, folder.name, filter=anonymous)
    write_packed(path, packed.getvalue())


def merge_wal(store: Path) -> None:
    """Merge the write-ahead log into the store's main file."""
    with closing(sqlite3.connect(store)) as connection:
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
