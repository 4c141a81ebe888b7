"""The driver's ledger I/O: reads and writes blocks, reports corruption, and wakes readers."""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

import trio

from gossipbook.errors import PeerClosed, StoreError
from gossipbook.gossip.framework import interface
from gossipbook.ledger.tree import Reference, block_id
from gossipbook.storage.environment import BUSY, condition_of, explain
from gossipbook.storage.interface import LedgerStore
from gossipbook.util.lasting_problems import LastingProblems, Problem

log = logging.getLogger("gossipbook.storage")

_Operation = Literal["read", "write"]

_PROBLEMS: dict[_Operation, Problem] = {
    "read": Problem(log, "the ledger can be read again"),
    "write": Problem(log, "the ledger can be written again"),
}


@dataclass(eq=False, repr=False)
class _Load:
    done: trio.Event = field(default_factory=trio.Event)
    answer: interface.BlockLoaded | None = None


class LedgerIo:
    """The tasks that execute the protocol's ``ReadBlock`` and ``WriteBlocks`` outputs, and report
    the results through the ``give`` callback.
    """

    def __init__(
        self, store: LedgerStore, give: Callable[[interface.Input], None], problems: LastingProblems
    ) -> None:
        self.damage: list[str] = []
        """Descriptions of the ledger corruption found since the peer started."""
        self._store = store
        self._give = give
        self._loads: dict[tuple[bytes, bool], _Load] = {}
        self._is_closed = False
        self._corrupt: set[bytes] = set()
        self._repair_count = 0
        self._problems = problems
        self._failures: set[_Operation] = set()  # those whose latest attempt has failed
        self._report_repairs()

    async def load(self, reference: Reference, *, is_local: bool = False) -> bytes | None:
        """Return a verified ledger block, or None if neither the store nor a linked peer has it.
        With ``is_local``, no peer is asked. Raises PeerClosed.
        """
        load = self._loads.get((reference.id, is_local))
        if load is None and not self._is_closed:
            load = self._loads[reference.id, is_local] = _Load()
            self._give(interface.LoadBlock(reference, is_local))
        if load is not None:
            await load.done.wait()
            if load.answer is not None:
                return load.answer.data
        raise PeerClosed("this peer is closed; read its ledger inside its `async with` block")

    def on_loaded(self, loaded: interface.BlockLoaded) -> None:
        load = self._loads.pop((loaded.id, loaded.is_local))
        load.answer = loaded
        load.done.set()

    def close(self) -> None:
        """Wake all tasks that are waiting for a ledger block. They then raise PeerClosed."""
        self._is_closed = True
        while self._loads:
            _, load = self._loads.popitem()
            load.done.set()

    @trio.lowlevel.enable_ki_protection
    async def read(self, read: interface.ReadBlock) -> None:
        data = None
        try:
            data = await self._store.get(read.id)
            self._failures.discard("read")
        except (StoreError, OSError) as error:
            self._log_failure("read", "the ledger cannot be read", error)
        if data is not None and block_id(data) != read.id:
            data = None
            if read.id not in self._corrupt:
                self._corrupt.add(read.id)
                self._report(f"ledger block {read.id.hex()[:16]} is corrupt")
        self._give(interface.BlockRead(read.id, data))
        self._notice_repairs()

    @trio.lowlevel.enable_ki_protection
    async def write(self, write: interface.WriteBlocks) -> None:
        try:
            await self._store.put(write.blocks, drop_before_ms=write.horizon_ms)
            self._failures.discard("write")
        except (StoreError, OSError) as error:
            self._log_failure("write", "the ledger cannot be written, so nothing is pruned", error)
        self._give(interface.BlocksWritten(is_durable="write" not in self._failures))
        self._notice_repairs()

    def _notice_repairs(self) -> None:
        if self._report_repairs():
            self._give(interface.LedgerDamaged())

    def _report_repairs(self) -> bool:
        """Report the corruption that the store has found since the last call. Return whether there
        was any.
        """
        repairs = getattr(self._store, "damage", ())[self._repair_count :]
        self._repair_count += len(repairs)
        for repair in repairs:
            self._report(repair)
        return bool(repairs)

    def _report(self, damage: str) -> None:
        self.damage.append(damage)
        log.warning("%s; what is lost is fetched again from other peers", damage)

    def _log_failure(self, operation: _Operation, effect: str, error: Exception) -> None:
        condition = condition_of(error)
        if condition is BUSY:
            level = logging.WARNING
            cause = f"{BUSY.cause}; the peer resumes when that has finished"
        else:
            is_explained = condition is not None and condition.remedy in str(error)
            level = logging.ERROR
            cause = str(error) if is_explained else explain(error)
        self._failures.add(operation)
        if self._problems.record(
            _PROBLEMS[operation],
            trio.current_time(),
            cause=condition,
            persists=lambda: operation in self._failures,
        ):
            log.log(level, "%s: %s", effect, cause)
