"""Runs a peer in trio's thread for an asyncio program, and passes its failure to the callers."""

import logging
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from inspect import isawaitable
from types import TracebackType
from typing import Any

import anyio.from_thread
import trio

from gossipbook.errors import PeerClosed, WriteUndecided
from gossipbook.identity import short
from gossipbook.peer import peer as on_trio
from gossipbook.peer.running import is_stop

log = logging.getLogger("gossipbook.peer")


class _Aborted(Exception):
    """The exception that aborts a peer, without a goodbye to linked peers. It is used when asyncio
    code fails inside the peer's ``async with`` block.
    """


class _Supervisor[T]:
    """A supervisor that runs the trio task of a peer, or of a list of peers, and passes its failure
    to asyncio callers.

    Entering and exiting this context manager are blocking calls, so both run in a worker thread.
    The coroutines run in trio's thread.
    """

    def __init__(
        self,
        portal: anyio.from_thread.BlockingPortal,
        opening: AbstractAsyncContextManager[T],
    ) -> None:
        self._portal = portal
        self._opening = opening
        self._block_ended = trio.Event()
        self._is_aborted = False  # by a cancelled opening, or an exception in the block
        self._scope = trio.CancelScope()  # for a cancelled opening
        self.trio_token: trio.lowlevel.TrioToken | None = None
        self._peer_stopped = trio.Event()
        self._calls: set[trio.CancelScope] = set()  # pending; a failure cancels them
        self._traceback: TracebackType | None = None
        self.failure: Exception | None = None
        self.failure_was_raised = False
        """Whether the peer's failure has been raised to an asyncio caller."""

    def __enter__(self) -> T:
        opened: T
        self._task, opened = self._portal.start_task(self._run_peer)
        return opened

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._is_aborted = error is not None and not is_stop(error)
        self._portal.call(self._block_ended.set)
        self._task.result()
        if self.failure is not None and not self.failure_was_raised:
            raise self._failure_to_raise()

    def cancel_opening(self) -> None:
        """Cancel the peer's start without waiting. Safe in any thread."""
        self._is_aborted = True
        if self.trio_token is not None:
            self.trio_token.run_sync_soon(self._scope.cancel)

    async def _run_peer(self, *, task_status: trio.TaskStatus[T | None]) -> None:
        """Open the peer, pass it to ``__enter__``, and keep it open until ``__exit__``."""
        opened = None
        self.trio_token = trio.lowlevel.current_trio_token()
        if self._is_aborted:
            self._scope.cancel()
        try:
            with self._scope:
                async with self._opening as opened:
                    task_status.started(opened)
                    await self._block_ended.wait()
                    if self._is_aborted:
                        raise _Aborted
            if opened is None:
                task_status.started(None)  # the caller raises its cancellation
        except _Aborted:
            pass
        except Exception as error:
            if opened is None:
                raise  # opening failed
            if isinstance(opened, on_trio.Peer):
                log.exception("%s has failed and is closed; open a new peer", short(opened.peer_id))
            else:
                log.exception("a peer of open_peers has failed, so all are closed; open new peers")
            self.failure = error
            self._traceback = error.__traceback__
            for scope in self._calls:
                scope.cancel()
        finally:
            self._peer_stopped.set()

    def supervised(
        self, function: Callable[[on_trio.Peer], Any], watched: on_trio.Peer
    ) -> Callable[[on_trio.Peer], Any]:
        """Return an async version of ``function`` that raises the exception that has crashed
        ``watched``, which is one of this supervisor's peers.
        """
        return lambda peer: self._call(function, peer, watched=watched)

    async def _call(
        self, function: Callable[[on_trio.Peer], Any], peer: on_trio.Peer, *, watched: on_trio.Peer
    ) -> Any:
        if not self._block_ended.is_set():  # afterwards, even a failed peer can be read
            await self._raise_if_failed(watched)
        with trio.CancelScope() as scope:
            self._calls.add(scope)
            try:
                result = function(peer)
                return await result if isawaitable(result) else result
            except PeerClosed, WriteUndecided, StopAsyncIteration:
                await self._raise_if_failed(watched)  # these may only be symptoms of a failure
                raise
            finally:
                self._calls.remove(scope)
        raise self._failure_to_raise()  # only a failure cancels the scope

    async def _raise_if_failed(self, peer: on_trio.Peer) -> None:
        # A failing peer wakes its callers before its exception has reached `_run_peer`.
        if peer._driver.closed:
            await self._peer_stopped.wait()
            if self.failure is not None:
                raise self._failure_to_raise()

    def _failure_to_raise(self) -> Exception:
        """Return the exception that crashed the peer, reset to its original traceback. Otherwise
        the traceback would grow with every raise.
        """
        assert self.failure is not None
        return self.failure.with_traceback(self._traceback)
