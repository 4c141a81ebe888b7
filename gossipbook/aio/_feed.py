"""The part of an asyncio subscription that runs in trio's thread."""

from collections import deque
from collections.abc import Callable
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    suppress,
)
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import trio

from gossipbook.market_data.aggregate import Aggregate
from gossipbook.peer.subscriptions import Subscription as TrioSubscription
from gossipbook.peer.subscriptions import has_unread
from gossipbook.replica.market import Update

type Subscribing[T] = Callable[[], AbstractAsyncContextManager[TrioSubscription[T]]]


class _Deferred(NamedTuple):
    """An item that stands for an aggregate's change. The reader computes that in its own thread."""

    evaluate: Callable[[], Any]


class _Fetched(NamedTuple):
    item: Any
    final_position: int | None


class _Feed[T]:
    """The trio side of a subscription. All methods except ``end_soon`` run in trio's thread.

    A reader that is cancelled twice does not wait for its call, so calls can overlap. The methods
    that it calls ignore their argument, the peer.
    """

    def __init__(self, subscribing: Subscribing[T], *, may_wait: bool) -> None:
        self.fetched: deque[_Fetched] = deque()
        """The items that the reader has not consumed yet."""
        self._subscribing = subscribing
        self._stack = AsyncExitStack()
        self._may_wait = may_wait
        self._lock = trio.Lock()
        self._items: TrioSubscription[T] | None = None
        self.is_over = False
        self._trio_token: trio.lowlevel.TrioToken | None = None

    async def begin(self, _: object = None) -> TrioSubscription[T]:
        """Subscribe, unless that is done. A cancelled read must not miss later items, so only a
        subscription that waits for its ``since`` position can be cancelled while it starts.
        """
        if self._items is not None:
            return self._items
        self._trio_token = trio.lowlevel.current_trio_token()
        with trio.CancelScope(shield=not self._may_wait):
            async with self._lock:
                if self._items is None:
                    self._items = await self._stack.enter_async_context(self._subscribing())
        if self.is_over:  # the reader is gone
            await self._stack.aclose()
        assert self._items is not None
        return self._items

    async def fetch(self, _: object) -> None:
        """Wait for an item, then move all available items to ``fetched``, where a cancelled read
        cannot lose them.
        """
        items = await self.begin()
        async with self._lock:
            if self.fetched:  # by an overlapping call
                return
            item: T | None = await anext(items)
            while item is not None:
                self.fetched.append(_Fetched(item, items.final_position))
                if isinstance(item, _Deferred) and not has_unread(items):
                    return  # a change without an update depends on this evaluation's ``changes_at``
                item = items.read_nowait()

    async def end(self, _: object = None) -> None:
        self.is_over = True
        await self._stack.aclose()

    def end_soon(self) -> None:
        """Schedule the end of the subscription without waiting. Safe in any thread or finalizer."""

        async def end_quietly() -> None:
            with suppress(Exception):  # an exception in a system task would crash trio
                await self.end()

        def spawn() -> None:
            with suppress(RuntimeError):  # trio is ending, and the subscription with it
                trio.lowlevel.spawn_system_task(end_quietly)

        self.is_over = True
        if self._trio_token is not None:
            with suppress(trio.RunFinishedError):
                self._trio_token.run_sync_soon(spawn)


class _AggregateProxy:
    """A proxy that replaces a market data aggregate in trio's thread. Each call is deferred until
    the reader takes the item, so the real aggregate changes only in the asyncio thread.
    """

    def __init__(self, aggregate: Aggregate[Any]) -> None:
        self._aggregate = aggregate
        self.changes_at = aggregate.changes_at

    def set_time(self, now: datetime) -> None:
        self._now = now

    def feed(self, update: Update) -> _Deferred:
        return _Deferred(partial(self._evaluate, update, self._now))

    def changes(self) -> _Deferred:
        return _Deferred(partial(self._evaluate, None, self._now))

    def _evaluate(self, update: Update | None, now: datetime) -> Any:
        self._aggregate.set_time(now)
        result = self._aggregate.changes() if update is None else self._aggregate.feed(update)
        self.changes_at = self._aggregate.changes_at
        return result
