"""The child process for crashes during writes to the ledger file.

Except in ``ledger-backfill``, its peer is the only peer and the only witness, so a trade that it
loses is lost permanently. Each process makes some trades (``support/store_ledgers.py``), and then
reads the whole ledger while disconnected. The scenarios::

    ledger-writing     the file is created, and own blocks are added
    ledger-backlog     another program locks the file for two checkpoints, so pruning has to wait
    ledger-backfill    a member syncs its state from the witness, and fetches the older blocks
    ledger-retention   old blocks are deleted
    ledger-repair      the file's header is corrupt
    ledger-continuing  `gossipbook continue`, and the first start after it
"""

import sqlite3
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from datetime import timedelta
from typing import Any

import trio
from campaigns.crash.child import PROCESS_S, RECOVER_S, Process, die, run_process
from campaigns.crash.tasks import Task
from support.store_ledgers import (
    MEMBER,
    SOLE,
    WITNESS,
    blocks_in,
    next_batch,
    numbers,
    trade,
    trade_count,
)

import gossipbook as gb
from gossipbook.storage.sqlite.files import ledger_path

SCENARIOS = (
    "ledger-writing",
    "ledger-backlog",
    "ledger-backfill",
    "ledger-retention",
    "ledger-repair",
    "ledger-continuing",
)

RETENTION = timedelta(seconds=1.5 * PROCESS_S)
"""A retention period that covers the trades of this process and the previous one."""

BATCH = 3
"""The number of trades per batch. Every second batch fills a ledger block, so some trades are not
yet in a block.
"""

BACKFILL_S = 2.0


def run(fields: dict[str, Any]) -> int:
    """Run one task, and return the exit code."""
    return run_process(LedgerProcess(Task.from_json(fields)))


class LedgerProcess(Process):
    """One run of a peer that stores a ledger."""

    async def run(self) -> None:
        self._arm()
        self.genesis = SOLE
        async with AsyncExitStack() as stack:
            if self.task.absent:
                await trade(await self._open_witness(stack), self.task.waves)
                return
            if self.task.scenario == "ledger-continuing":
                self.genesis = self._continue()
            if self.task.scenario == "ledger-backfill":
                peer = await self._backfill(stack)
            else:
                keep = RETENTION if self.task.scenario == "ledger-retention" else None
                peer = await self._open_failing(stack, WITNESS, keep_trades=keep, alone=True)
                if self.task.scenario == "ledger-backlog":
                    await self._make_backlog(peer)
                else:
                    await self._make_trades(peer)
            await self._check_ledger(peer)
        self._write_result(
            [], peer.damage, history_begins=peer.replica.checkpoints[0].number, chunks=0
        )

    async def _open_witness(self, stack: AsyncExitStack) -> gb.Peer:
        """Open the witness of ``ledger-backfill``, on a disk that works."""
        opening = self._open(WITNESS, "witness", store=self.folder / "witness.db", alone=True)
        return await stack.enter_async_context(opening)

    def _continue(self) -> gb.Genesis:
        """Retry ``continue_network`` until it has succeeded once, and return the new genesis."""
        file, done = self.store_path.with_name("next.network"), self.folder / "has-continued"
        terms = SOLE.changed(markets=[*SOLE.markets, gb.Market("RUM")])
        while not done.exists():
            with self._disk_errors():
                gb.continue_network(self.store_path, file, terms)
                done.touch()
            if self.has_failed:
                self._die_after("failure")
                self.heal()
        return gb.Genesis.load(file)

    async def _make_trades(self, peer: gb.Peer) -> None:
        for _ in range(self.task.waves):
            first = trade_count(peer)
            with self._disk_errors():
                await peer.submit(next_batch(peer, BATCH))
                with open(self.folder / "acknowledged", "a") as file:
                    file.write(f"{self.task.number} {first}\n")
            await self._pause(0.5)

    async def _make_backlog(self, peer: gb.Peer) -> None:
        with closing(sqlite3.connect(ledger_path(self.store_path))) as other:
            other.execute("BEGIN IMMEDIATE")
            await self._make_trades(peer)
        await self._pause(RECOVER_S)

    async def _backfill(self, stack: AsyncExitStack) -> gb.Peer:
        """Open the member, give it time to backfill every block, and return it disconnected."""
        witness = await self._open_witness(stack)
        member = await self._open_failing(stack, MEMBER, bootstrap=["witness"])
        await self._pause(BACKFILL_S)
        await gb.wait_until_equal([witness, member])
        if self.has_failed:
            await trio.sleep(BACKFILL_S)
        self.network.partition(["submitter"])
        return member

    async def _pause(self, seconds: float) -> None:
        """Sleep while the peer writes and prunes. If the disk has failed, either kill the process
        or remove the fault, depending on the task.
        """
        await trio.sleep(seconds)
        if self.has_failed and not self.disk_works:
            self._die_after("failure")
            await self._recover()

    def _die_after(self, event: str) -> None:
        if self.task.die_after == event:
            die()

    @contextmanager
    def _disk_errors(self) -> Iterator[None]:
        try:
            yield
        except gb.StoreError:
            if self.disk_works or not self.has_failed:
                raise

    async def _check_ledger(self, peer: gb.Peer) -> None:
        if not self.task.fault.action.startswith("kill"):  # a kill stays armed for the shutdown
            self.heal()
        first, count = 0, trade_count(peer)
        batches = self._acknowledged_batches()
        if self.task.scenario == "ledger-retention":
            recent = [start for process, start in batches if process >= self.task.number - 1]
            first = min(recent, default=count)
        least = max([start + BATCH for _, start in batches], default=1)
        try:
            found = await numbers(peer, first)
            if count < least or found != list(range(first, count)):
                self.journal.violation(f"the ledger has {found}, of {max(count, least)} trades")
        except gb.HistoryForgotten as error:
            self.journal.violation(f"trades are lost: {error}")
        if peer.damage and not self.task.corrupted:
            self.journal.violation(f"the store reports damage: {peer.damage}")
        if peer.replica.unwritten:
            await trio.sleep(RECOVER_S)
        if peer.replica.unwritten:
            self.journal.violation("blocks stay unwritten although the disk works")
        if first:
            self._check_retention(peer)

    def _check_retention(self, peer: gb.Peer) -> None:
        horizon_ms = peer.replica.sealed.time_ms - RETENTION // timedelta(milliseconds=1)
        if blocks_in(ledger_path(self.store_path))[0].time_ms < horizon_ms:
            self.journal.violation("blocks outlast the retention period")

    def _acknowledged_batches(self) -> list[tuple[int, int]]:
        """Return the process number and the first trade of each batch that ``submit`` has
        acknowledged.
        """
        lines: list[str] = []
        with suppress(FileNotFoundError):
            lines = (self.folder / "acknowledged").read_text().splitlines()
        return [(int(process), int(first)) for process, first in map(str.split, lines)]
