"""The process that is killed while its network is continued, or its markets change.

Its operator does what the documentation says, and the same again after each death::

    continuing  `gossipbook continue`, and the first start of this peer, which alone has the state
    following   another peer made the next network: this one starts with its file and the old store
    listing     the peers run, and two witnesses list a market, in-band
    last-word   this witness says its last word, and goes on in the old network without a vote

All begin with the stores that ``prepare`` leaves. After that no order meets another: so the books
must hold exactly what was acknowledged and not cancelled.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import trio
from crash.child import (
    AGREE_S,
    CHECKPOINT_EVERY,
    SUBMITTER,
    THIRD,
    WITNESS,
    Process,
    die,
    genesis,
    run_process,
)
from crash.notes import Notes
from crash.tasks import Task
from crash.trader import Trader
from support.trio_peers import until

import gossipbook as gb
from gossipbook.book.payload import Cancellation, decode_payload
from gossipbook.log.entry import decode_run
from gossipbook.log.seal import STATE
from gossipbook.storage.offline_peer import read_store
from gossipbook.storage.sqlite.reader import owner_of

SCENARIOS = ("prepare", "continuing", "following", "listing", "last-word")

OLD = genesis(CHECKPOINT_EVERY)
LISTED = gb.Market("CCC")
BOUGHT = 7
"""By the submitter, before all this."""


def prepare_others(folder: Path, scenario: str) -> None:
    """Do what other operators have to do first. Note what the submitter's will be told, as it is on
    a copy of the store: a death must not change it."""
    copy = Path(shutil.copytree(folder / "disk", folder / "copy")) / "peer.db"
    if scenario == "continuing":
        (folder / "word").write_text(gb.last_word(folder / "witness.db", WITNESS))
        (folder / "expected").write_text(continue_from(copy, folder).network_id.hex())
    elif scenario == "following":
        (folder / "word").write_text(gb.last_word(folder / "third.db", THIRD))
        continue_from(folder / "witness.db", folder)
    elif scenario == "last-word":
        (folder / "expected").write_text(gb.last_word(copy, SUBMITTER))
    shutil.rmtree(copy.parent)


def continue_from(store: Path, folder: Path) -> gb.Genesis:
    """Make the next network with a market more; its file comes beside the store."""
    markets = [*OLD.markets, LISTED]
    file, word = store.with_name("next.network"), (folder / "word").read_text()
    gb.continue_network(store, file, OLD.changed(markets=markets), [word])
    return gb.Genesis.load(file)


def run(fields: dict[str, Any]) -> int:
    """Do one task; the exit code."""
    return run_process(Operator(Task.from_json(fields)))


class Operator(Process):
    """One life of the submitter, and what its operator types before it."""

    @property
    def _has_said(self) -> Path:
        """A file that is there once the last word was printed: how many votes were heard before."""
        return self.folder / "has-said"

    async def run(self) -> None:
        self._arm()
        self.genesis = self._before_the_start()
        async with AsyncExitStack() as stack:
            submitter = await self._open_submitter(stack)
            others = await self._open_others(stack)
            trader = Trader(submitter, self.notebook, self.random, self._objections)
            await trader.repeat()
            if self.task.scenario == "prepare":
                await self._prepare(trader, submitter, others)
            await self._trade(trader, submitter, others)
            peers = [submitter, *others]
            with trio.move_on_after(AGREE_S) as scope:
                await gb.wait_until_equal(peers)
                for peer in peers:  # until it knows who traded how much
                    await peer.wait_until_caught_up()
            broken = ["the peers do not agree"] if scope.cancelled_caught else []
            broken += self._broken(peers, self.notebook.read())
            if (ledger := [trade.quantity for trade in await submitter.ledger("AAA")]) != [BOUGHT]:
                broken.append(f"the ledger has trades of {ledger}, instead of one of {BOUGHT}")
            log, damage = submitter.replica.logs[SUBMITTER.peer_id].entries, submitter.damage
        for what in [*broken, *self._broken_files()]:
            self.notebook.violation(what)
        self._leave(log, damage, history_begins=0, chunks=0)

    # ---------------------------------------------------------------- what is typed

    def _before_the_start(self) -> gb.Genesis:
        """Returns what is in the network file with which the peer is started."""
        match self.task.scenario:
            case "continuing":
                made = continue_from(self.store_path, self.folder)
                self._must_be_told(made.network_id.hex())
                return made
            case "following":
                return gb.Genesis.load(self.folder / "next.network")
            case "last-word" if not self._has_said.exists():
                self._must_be_told(gb.last_word(self.store_path, SUBMITTER))
                self._has_said.write_text(str(len(self.notebook.read().voted)))
        return OLD

    def _must_be_told(self, told: str) -> None:
        if told != (self.folder / "expected").read_text():
            self.notebook.violation(f"the command told something else than without a death: {told}")

    # ---------------------------------------------------------------- trading

    async def _prepare(self, trader: Trader, submitter: gb.Peer, others: Sequence[gb.Peer]) -> None:
        """A trade, orders that rest, and some that nobody else has when all are killed."""
        await others[0].submit(gb.LimitOrder("AAA", "sell", price=50, quantity=BOUGHT))
        await trio.sleep(0.2)
        bought = await submitter.submit(gb.LimitOrder("AAA", "buy", price=50, quantity=BOUGHT))
        await submitter.wait_until_final(bought)
        for _ in range(12):
            await trader.submit([trader.order_that_rests()])
        (first, second, *_) = submitter.orders()
        await trader.submit([gb.CancelOrder(first.order_id)])
        await trio.sleep(2)
        self.network.partition(["submitter"])
        await trader.submit([trader.order_that_rests(), trader.order_that_rests()])
        await trader.submit([gb.CancelOrder(second.order_id)])
        await trader.submit([trader.order_that_rests()])
        die()

    async def _trade(self, trader: Trader, submitter: gb.Peer, others: Sequence[gb.Peer]) -> None:
        """Orders that rest; meanwhile the witnesses do what the scenario is about."""
        is_listing = self.task.scenario == "listing"
        for peer in others if is_listing else ():
            await until(lambda: peer.can_submit, "the witness may sign")  # noqa: B023
            if LISTED not in peer.genesis.markets:
                await peer.approve(gb.ListMarket(LISTED))
        last_seal = others[0].replica.sealed.number
        for _ in range(self.task.waves):
            await trader.submit([trader.order_that_rests()])
            await trio.sleep(0.1)
        if is_listing:
            await until(lambda: LISTED in submitter.genesis.markets, "the market is listed")
            await trader.submit([trader.order_that_rests()])
        await until(lambda: others[0].replica.sealed.number > last_seal, "the next seal")

    # ---------------------------------------------------------------- what must hold

    def _broken(self, peers: Sequence[gb.Peer], notes: Notes) -> Iterator[str]:
        orders, _ = orders_in(notes)
        for peer in peers:
            resting = {
                (order.order_id.seq, order.order_id.index): int(order.quantity)
                for order in peer.book("AAA").orders
                if order.order_id.author == SUBMITTER.peer_id
            }
            if resting != orders:
                yield f"the books of {peer.address} hold {resting}, and acknowledged are {orders}"
            if (bought := peer.position("AAA", SUBMITTER.peer_id).bought) != BOUGHT:
                yield f"{peer.address} counts {bought} instead of {BOUGHT} bought"
            if proofs := peer.proofs():
                yield f"{peer.address} has a fork proof: {proofs}"
            if peer.genesis != peers[0].genesis:
                yield f"{peer.address} is in another network"
        if self._has_said.exists():  # it may send old votes again, and sign what became of it all
            heard = int(self._has_said.read_text())
            later = set(notes.voted[heard:]) - set(notes.voted[:heard])
            if later := {vote for vote in later if vote.kind != STATE}:
                yield f"it voted after its last word: {later}"
        networks = [OLD, peers[0].genesis]
        yield from _signed_twice(notes, [one.network_id for one in networks])

    def _broken_files(self) -> Iterator[str]:
        """What the store held is kept in an archive, whole, and nothing else is left beside it."""
        _, closed = orders_in(self.notebook.read())
        files = sorted(self.store_path.parent.iterdir())
        archives = [path for path in files if path.name.removeprefix("peer.db.until-").isdigit()]
        is_continued = self.task.scenario in ("continuing", "following")
        if len(archives) != is_continued or (owner_of(self.store_path)[0] != OLD) != is_continued:
            yield f"{len(archives)} archives, or the wrong network, after {self.task.scenario}"
        for path in archives:
            archive = read_store(path)
            missing = [place for place in closed if archive.order(own_order(*place)) is None]
            if archive.loaded.damage or archive.genesis != OLD or missing:
                yield f"{path.name} lacks {missing}, and is damaged: {archive.loaded.damage}"
        for path in files:
            known = path in archives or path.name in ("peer.db", "peer.db.ledger", "next.network")
            if not known and path.suffix != ".lock":
                yield f"{path.name} is left over"


def own_order(seq: int, index: int) -> gb.CommandId:
    return gb.CommandId("AAA", SUBMITTER.peer_id, seq, index)


def orders_in(notes: Notes) -> tuple[dict[tuple[int, int], int], list[tuple[int, int]]]:
    """The orders that must rest in the books, with their quantity, and those that were cancelled:
    by place in the log."""
    resting, cancelled = dict[tuple[int, int], int](), list[tuple[int, int]]()
    for one in notes.acknowledged:
        (instruction,) = decode_payload(bytes.fromhex(one.order), 2)
        if isinstance(instruction, Cancellation):
            cancelled.append((instruction.target_seq, instruction.target_index))
        else:
            resting[one.seq, one.index] = instruction.quantity
    return {place: resting[place] for place in resting if place not in cancelled}, cancelled


def _signed_twice(notes: Notes, networks: Iterable[bytes]) -> Iterator[str]:
    """An entry number with two contents in one network. An id depends on the network."""
    signed = dict[tuple[bytes, int], str]()
    for seq, entry_id in dict.fromkeys(notes.seen):
        written = bytes.fromhex(notes.written[entry_id])
        for network in dict.fromkeys(networks):
            (entry,) = decode_run(written, network)
            if (
                entry.id.hex() == entry_id
                and signed.setdefault((network, seq), entry_id) != entry_id
            ):
                yield f"entry {seq} was signed twice in one network"
