"""Keeps the background tasks of a context manager alive while a cancelled block cleans up.

trio cancels a nursery together with the block inside it, and a shield around the nursery would
also cover the block. So a task beside the block holds the context, inside a shield of its own.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import trio

from gossipbook.util.contexts import is_error, plain_interrupt


@asynccontextmanager
async def shielded[T](context: AbstractAsyncContextManager[T]) -> AsyncIterator[T]:
    """Enter a context so that no outside cancellation reaches its tasks until the block has ended.

    As with ``async with``, entering and leaving can be cancelled, a task that fails cancels the
    block, and the context is left after the block. It sees the block's exception, but cannot
    suppress it. No exception is wrapped in a further group.
    """
    holder = _Holder(context)
    with plain_interrupt():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(holder.run, trio.lowlevel.current_task())
            try:
                with holder.block_scope:
                    await holder.entered.wait()
                    yield holder.value
            except BaseException as error:
                holder.record(error)
            holder.release()
    if holder.failure is not None:
        raise holder.failure


class _Holder[T]:
    """The task that enters and leaves one context."""

    value: T

    def __init__(self, context: AbstractAsyncContextManager[T]) -> None:
        self.entered = trio.Event()
        self.block_scope = trio.CancelScope()
        self.failure: BaseException | None = None
        self._context = context
        self._scope = trio.CancelScope()
        self._released = trio.Event()

    @trio.lowlevel.enable_ki_protection
    async def run(self, caller: trio.lowlevel.Task) -> None:
        # From its next step on, this task sets context variables where the block can read them.
        trio.lowlevel.current_task().context = caller.context
        await trio.lowlevel.cancel_shielded_checkpoint()
        try:
            with self._scope:
                async with self._context as self.value:
                    await self._hold()
        except BaseException as error:
            self.record(error)
            self.block_scope.cancel()

    def record(self, error: BaseException) -> None:
        """Keep the exception to raise. A cancellation hides no other, since trio repeats it."""
        if self.failure is None or is_error(error):
            self.failure = error

    def release(self) -> None:
        """Let the task leave the context, or stop entering it."""
        if not self.entered.is_set():
            self._scope.cancel()
        self._released.set()

    async def _hold(self) -> None:
        self._scope.shield = True
        self.entered.set()
        try:
            await self._released.wait()
        except trio.Cancelled:  # by the context itself, which the block may still be using
            self.block_scope.cancel()
            with trio.CancelScope(shield=True):
                await self._released.wait()
        self._scope.shield = False
        if self.failure is not None:
            raise self.failure
