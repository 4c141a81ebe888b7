"""The threads behind the asyncio API: trio's, and the workers that open and close peers."""

import asyncio
import ctypes
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import (
    AbstractContextManager,
    ExitStack,
)
from typing import Any

import anyio.from_thread

from gossipbook.aio._calls import _ORDINARY_ERRORS


class _TrioThread(anyio.from_thread.BlockingPortalProvider):
    """The trio thread that all asyncio peers share. It runs as long as any of them is open.

    During interpreter shutdown the thread is frozen, so waiting for it would hang. Finalizers still
    run during shutdown, so all code that a finalizer can call checks ``sys.is_finalizing``.
    """

    def __exit__(self, *error: Any) -> None:
        if not sys.is_finalizing():
            super().__exit__(*error)

    def abandon(self) -> None:
        """In a forked child, forget the parent's thread, which does not exist there. Its portal is
        leaked on purpose, since garbage collection would wait for that thread.
        """
        inherited = vars(self).copy()
        # A Python reference is not enough: the interpreter drops those when it exits.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))
        self.__dict__ = vars(_TrioThread(self.backend, self.backend_options))


TRIO = _TrioThread("trio", {})

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=TRIO.abandon)


class _BlockingContext[T]:
    """An async wrapper that enters and exits a blocking context manager in a worker thread.

    The wrapper is a class, not an async generator. An event loop closes all its generators at once
    on shutdown, which would stop trio's thread while the peer is still closing.

    A forked child that leaves the block exits nothing, because the context is its parent's.
    """

    def __init__(
        self, context: AbstractContextManager[T], on_cancel: Callable[[], None] = lambda: None
    ) -> None:
        self._context = context
        self._on_cancel = on_cancel  # called if the entering task is cancelled
        self._stack = ExitStack()  # records whether entry succeeded despite cancellation
        self._process_id = os.getpid()

    async def __aenter__(self) -> T:
        try:
            return await _in_worker(
                self._stack.enter_context, self._context, on_cancel=self._on_cancel
            )
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise

    async def __aexit__(self, *error: Any) -> None:
        if not sys.is_finalizing() and os.getpid() == self._process_id:
            await _in_worker(self._stack.__exit__, *error)


async def _in_worker[T](
    function: Callable[..., T], *arguments: Any, on_cancel: Callable[[], None] = lambda: None
) -> T:
    """Call a function in a daemon thread, and wait for it to finish even if cancelled.

    The loop's default executor belongs to the host program: it may be saturated or shut down, and
    the interpreter joins its threads at exit.
    """
    result: Future[T] = Future()

    def work() -> None:
        try:
            result.set_result(function(*arguments))
        except BaseException as error:
            result.set_exception(error)

    awaitable = asyncio.wrap_future(result, loop=asyncio.get_running_loop())
    threading.Thread(target=work, name="gossipbook aio", daemon=True).start()
    cancelled: asyncio.CancelledError | None = None
    with anyio.CancelScope(shield=True):  # anyio scopes cancel on every loop iteration
        while not awaitable.done():
            try:
                await asyncio.wait([awaitable])
            except asyncio.CancelledError as error:
                on_cancel()
                cancelled = error
    failure = awaitable.exception()
    has_crashed = failure is not None and not isinstance(failure, _ORDINARY_ERRORS)
    if cancelled is not None and not has_crashed:
        raise cancelled
    return awaitable.result()
