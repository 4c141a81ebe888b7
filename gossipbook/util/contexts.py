"""The async context managers of the public API: single use, and which exception leaves them.

The exception of a block propagates as it is, and no cancellation of trio replaces it
(``HeldError``).

Ctrl-C can strike between any two lines, such as after a task has started and before the ``try``
that stops it. So entering and leaving are protected from it: trio then raises it at the next
``await``, where clean-up is in place. A nursery would wrap it in a group, which is undone here.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from functools import wraps
from typing import Any, Self

import trio

from gossipbook.errors import UsageError


def single_use_context[**P, T](
    function: Callable[P, AsyncIterator[T]],
) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Decorate like ``asynccontextmanager``, whose second entry raises a bare AttributeError."""
    create = asynccontextmanager(function)

    @wraps(function)
    def wrapper(*arguments: P.args, **options: P.kwargs) -> AbstractAsyncContextManager[T]:
        return _SingleUse(create(*arguments, **options))

    return wrapper


@asynccontextmanager
async def background_tasks() -> AsyncIterator[trio.Nursery]:
    """Open a nursery whose tasks are cancelled when the block ends. An exception of the block
    propagates as it is, not in a group.
    """
    with plain_interrupt():
        async with HeldError() as held, trio.open_nursery() as nursery:
            try:
                yield nursery
            except BaseException as error:
                held.error = error
            nursery.cancel_scope.cancel()


class HeldError:
    """Carries a block's exception past the contexts inside this one, whose nurseries would wrap it
    in a group. Catch it, and assign it to ``error``: it is raised once they have closed.

    If closing fails, that failure is raised instead. If closing is only cancelled, the error
    prevails: trio repeats a cancellation at the next checkpoint, but nothing repeats an error.
    """

    error: BaseException | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _: object, raised: BaseException | None, __: object) -> None:
        if self.error is None:
            return
        if raised is None or (not is_error(raised) and is_error(self.error)):
            context = self.error.__context__
            try:
                raise self.error
            finally:
                self.error.__context__ = context  # `raise` has set it to the cancellation

    def drop_cancellation(self) -> None:
        """Forget a cancellation whose scope has been left, so that nothing would catch it."""
        if isinstance(self.error, BaseExceptionGroup):
            _, self.error = self.error.split(trio.Cancelled)
        elif isinstance(self.error, trio.Cancelled):
            self.error = None


def is_error(exception: BaseException | None) -> bool:
    """Return whether an exception prevails over a cancellation. All do, except those that only
    unwind a task or a generator.
    """
    if isinstance(exception, BaseExceptionGroup):
        return any(map(is_error, exception.exceptions))
    return exception is not None and not isinstance(exception, trio.Cancelled | GeneratorExit)


class _SingleUse[T](AbstractAsyncContextManager[T]):
    def __init__(self, context: Any) -> None:
        self._context = context
        self._is_used = False

    def __call__(self, function: Any) -> Any:
        return self._context(function)  # as a decorator, it is created anew for each call

    @trio.lowlevel.enable_ki_protection
    async def __aenter__(self) -> T:
        if self._is_used:
            raise UsageError(
                "this context manager was entered before; call the function that returned it again"
            )
        self._is_used = True
        with plain_interrupt():
            value: T = await self._context.__aenter__()
            return value

    @trio.lowlevel.enable_ki_protection
    async def __aexit__(self, *error: Any) -> bool:
        with plain_interrupt():  # the block's own exception is not raised in here
            return bool(await self._context.__aexit__(*error))


# Python shows this name in its errors for ``async for``, ``await`` and a missing attribute. Methods
# that raised better errors would make the object pass for an iterable or an awaitable.
_SingleUse.__name__ = "context manager (enter it with `async with`)"


@contextmanager
def plain_interrupt() -> Iterator[None]:
    """Replace a group by the ``KeyboardInterrupt`` in it, if it has no other error."""
    try:
        yield
    except BaseExceptionGroup as group:
        _, errors = group.split((KeyboardInterrupt, trio.Cancelled))
        if errors is None and group.subgroup(KeyboardInterrupt) is not None:
            raise KeyboardInterrupt from None
        raise
