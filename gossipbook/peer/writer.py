"""The driver's write queue: persists the protocol's writes in order, with group commit.

The queue needs no size limit, because the replica already holds the same entries in memory.
"""

import logging
from collections.abc import Callable, Sequence

import trio

from gossipbook.errors import StoreError, WriteRolledBack, WriteUndecided
from gossipbook.gossip.framework import interface
from gossipbook.histogram import Histogram
from gossipbook.log.entry import Entry
from gossipbook.peer.core.status import COMMIT_TIMES_S
from gossipbook.replica.stored import Write
from gossipbook.storage.environment import condition_of
from gossipbook.storage.interface import OpenStore
from gossipbook.util.lasting_problems import LastingProblems, Problem

log = logging.getLogger("gossipbook.storage")

_WRITES_FAIL = Problem(log, "the store can be written again")

RETRY_S = 1.0
"""The interval at which the store is polled while the outcome of a write is unknown."""

ABANDON_S = 5.0
"""How long a peer that closes awaits a write which a cancellation may have orphaned."""


class Writer:
    """The task that executes the protocol's ``Persist`` outputs, and reports their outcomes through
    the ``give`` callback.
    """

    def __init__(
        self,
        *,
        store: OpenStore,
        give: Callable[[interface.Input], None],
        problems: LastingProblems,
    ) -> None:
        self.commits = Histogram(COMMIT_TIMES_S)
        """The durations of the store's transactions, in seconds."""
        self._store = store
        self._give = give
        self._problems = problems
        self._queue: list[interface.Persist] = []
        self._wake = trio.lowlevel.ParkingLot()
        self._may_retry = True
        self._is_draining = False
        self._stopped = trio.Event()
        self._drain_scope = trio.CancelScope()
        self._is_drain_bounded = False
        self._takes_more: Callable[[], bool] = lambda: True

    def enqueue(self, write: interface.Persist) -> None:
        """Queue a write for the next transaction, unless ``drain`` has closed the queue."""
        if self._is_draining and not self._takes_more():
            self._takes_more = lambda: False  # a later write could leave a gap in a log
            return
        self._queue.append(write)
        if self._wake:
            self._wake.unpark_all()

    @trio.lowlevel.enable_ki_protection
    async def run(self) -> None:
        """Commit all queued writes in one transaction, and repeat until ``drain`` is called."""
        while True:
            while self._queue:
                writes, self._queue = self._queue, []
                failure = await self._commit(writes)
                if self._is_draining:
                    self._renew_deadline()
                if failure is None:
                    for write in writes:
                        self._give(interface.Persisted(write.token))
                else:
                    self._queue.clear()
                    self._give(interface.PersistFailed(writes[0].token, failure))
            if self._is_draining:
                self._stopped.set()
                return
            await self._wake.park()

    def stop_retrying(self) -> None:
        """Stop polling the store about any write whose outcome is unknown, so that a failed disk
        cannot block closing.
        """
        self._may_retry = False

    async def drain(self, *, takes_more: Callable[[], bool]) -> None:
        """Stop the ``run`` task, and wait until all queued writes are done. Return early if a write
        with an unknown outcome is abandoned, and as ``bound_drain`` says.

        Once ``takes_more`` is false, further writes are dropped, as in a crash.
        """
        self._takes_more = takes_more
        self._is_draining = True
        self._wake.unpark_all()
        with trio.CancelScope() as self._drain_scope:
            self._renew_deadline()
            await self._stopped.wait()

    def bound_drain(self) -> None:
        """Let ``drain`` wait at most ``ABANDON_S`` for each write, from now on."""
        self._is_drain_bounded = True
        self._renew_deadline()

    def _renew_deadline(self) -> None:
        if self._is_drain_bounded:
            self._drain_scope.deadline = trio.current_time() + ABANDON_S

    def mark_stopped(self) -> None:
        """Record that ``run`` was cancelled or has failed, so that ``drain`` returns."""
        self._may_retry = False
        self._stopped.set()

    async def _commit(self, writes: Sequence[interface.Persist]) -> str | None:
        """Run one transaction. Return the reason if it failed."""
        write = Write.merged(persist.write for persist in writes)
        started_s = trio.current_time()
        try:
            await self._store.write(write)
        except WriteRolledBack as error:
            self._log_failure(error)
            return str(error)
        except WriteUndecided as error:
            self._log_failure(error)
            self._give(interface.PersistUndecided(writes[0].token, str(error)))
            return await self._resolve_undecided(write.entries, str(error))
        self.commits.add(trio.current_time() - started_s)
        return None

    def _log_failure(self, error: StoreError) -> None:
        """Log that writes fail. That problem persists until a transaction succeeds."""
        commit_count = self.commits.distribution().count
        if self._problems.record(
            _WRITES_FAIL,
            trio.current_time(),
            cause=(type(error).__name__, condition_of(error)),
            persists=lambda: self.commits.distribution().count == commit_count,
        ):
            # Without an underlying error, the store has refused on purpose, as in a test.
            level = logging.INFO if error.__cause__ is None else logging.ERROR
            log.log(level, "a write failed: %s", error)

    async def _resolve_undecided(self, entries: Sequence[Entry], reason: str) -> str | None:
        """Poll the store until it reports whether a write succeeded. Return None if so, else the
        error.

        If the peer closes first, nothing more is written. The peer then reads the outcome from the
        store at its next start.
        """
        while self._may_retry:
            await trio.sleep(RETRY_S)
            try:
                return None if await self._store.was_written(entries) else reason
            except WriteUndecided as error:
                reason = str(error)
        self._stopped.set()
        await trio.sleep_forever()
        raise AssertionError("the writer has stopped")
