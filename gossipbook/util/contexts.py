"""Async context managers that explain why they cannot be entered a second time."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import wraps
from typing import Any, ParamSpec, TypeVar

from gossipbook.errors import UsageError

P = ParamSpec("P")
T = TypeVar("T")


def single_use_context(
    function: Callable[P, AsyncIterator[T]],
) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Decorate like ``asynccontextmanager``, whose second entry raises a bare AttributeError."""
    create = asynccontextmanager(function)

    @wraps(function)
    def wrapper(*arguments: P.args, **options: P.kwargs) -> AbstractAsyncContextManager[T]:
        return _SingleUse(create(*arguments, **options))

    return wrapper


class _SingleUse(AbstractAsyncContextManager[T]):
    def __init__(self, context: Any) -> None:
        self._context = context
        self._is_used = False

    def __call__(self, function: Any) -> Any:
        return self._context(function)  # as a decorator, it is created anew for each call

    async def __aenter__(self) -> T:
        if self._is_used:
            raise UsageError(
                "this context manager was entered before; call the function that returned it again"
            )
        self._is_used = True
        value: T = await self._context.__aenter__()
        return value

    async def __aexit__(self, *error: Any) -> bool:
        return bool(await self._context.__aexit__(*error))
