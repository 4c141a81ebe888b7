"""The rule of ``HeldError`` under asyncio: no cancellation replaces the error of a block."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from typing import Any, ParamSpec, TypeVar

from gossipbook.util.contexts import is_error, single_use_context

P = ParamSpec("P")
T = TypeVar("T")


def _asyncio_context(
    function: Callable[P, AsyncIterator[T]],
) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Decorate like ``single_use_context``, and keep the error of the block. An error of the
    opening is not the program's own, so a cancellation does replace that.
    """
    return single_use_context(function, around_exit=_keeping)


@contextmanager
def _keeping(error: BaseException | None) -> Iterator[None]:
    """Keep a cancellation of a block's clean-up from replacing the block's error.

    asyncio delivers a cancellation only once, and the program may catch its error and continue. So
    the task is cancelled again at its next ``await``, unless it has left the timeout by then.
    """
    try:
        yield
    except asyncio.CancelledError as cancelled:
        task = asyncio.current_task()
        if task is None or not is_error(error, asyncio.CancelledError):
            raise
        task.get_loop().call_soon(_cancel_again, task, task.cancelling(), *cancelled.args[:1])


def _cancel_again(task: asyncio.Task[Any], request_count: int, message: object = None) -> None:
    if 0 < request_count <= task.cancelling() and task.cancel(message):
        task.uncancel()  # it is the same request, and timeouts count them
