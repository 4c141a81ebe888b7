"""The ``submit`` calls that wait outside the protocol, and what other calls must know of them.

A program that has called ``submit`` counts on its order, although the protocol may not have it yet.
Suppose that two tasks share a limit, and the first one's call waits for space on the disk. If the
second task's ``exposure`` omitted that order, both would buy the whole limit.

So each place where a call can wait is visible to ``exposure`` and to ``cancel_orders``:

- An *early call* waits for a listing, in this module. ``cancel_orders`` cancels the other orders
  first, and then waits a bounded time for it.
- A refused call waits to be repeated, in ``submissions.py``. ``cancel_orders`` repeats it at once,
  and raises its error if that fails.
- A queued call waits to be signed and stored, in ``signing/own_log.py``. ``cancel_orders`` waits
  for it, and exempts it from backpressure.

The first two kinds are *held*. All other reads describe the log, which has none of these calls yet.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field

import trio

from gossipbook.book.commands import Command, OrderId
from gossipbook.book.payload import Instruction, user_command
from gossipbook.peer import conditions
from gossipbook.peer.driver import Driver
from gossipbook.receipts import Receipt

Sign = Callable[[tuple[Instruction, ...]], Awaitable[list[Receipt]]]


@dataclass(slots=True, eq=False, repr=False)
class EarlyCall:
    """A call whose commands need a listing that is not in effect at this peer."""

    commands: Sequence[Command]
    client_id: int
    receipts: Sequence[Receipt] = ()
    ended: trio.Event = field(default_factory=trio.Event)


class HeldCalls:
    """The held calls of one peer."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._early: list[EarlyCall] = []

    def commands(self) -> Iterator[Command]:
        """Yield the commands that the held calls may add to the log. A call that repeats the client
        id of another one adds nothing.
        """
        protocol = self._driver.protocol
        calls = [(call.client_id, call.commands) for call in self._early]
        for request in self._driver.submissions.paused():
            paused = [*map(self._user_command, request.commands)]
            calls.append((request.client_id, paused))
        client_ids = set()
        for client_id, commands in calls:
            if client_id and (client_id in client_ids or protocol.own.has_call(client_id)):
                continue
            client_ids.add(client_id)
            yield from commands

    async def submit_early(
        self, command: Command | Sequence[Command], sign: Sign, *, client_id: int, retry: bool
    ) -> list[Receipt]:
        """Sign commands once their listing is in effect. Raise if none is expected."""
        call = EarlyCall(conditions.as_list(command), client_id)
        self._early.append(call)
        try:
            try:
                instructions = await conditions.instructions_for(self._driver, command, retry=retry)
            finally:
                self._early.remove(call)
            call.receipts = await sign(instructions)
            return [*call.receipts]
        finally:
            call.ended.set()

    def early_calls(self, market: str | None) -> list[EarlyCall]:
        """Return the early calls that have orders for one market, or for any."""
        return [
            call
            for call in self._early
            if market is None or market in conditions.symbols_in(call.commands)
        ]

    async def orders_of(self, calls: Sequence[EarlyCall]) -> set[OrderId]:
        """Wait a bounded time for early calls, return their orders, and warn of those that remain.
        A listing may never come, so ``cancel_orders`` can neither wait for ever nor fail.
        """
        left_s = trio.current_effective_deadline() - trio.current_time()
        with trio.move_on_after(min(conditions.catch_up_s(self._driver), max(left_s, 0) / 2)):
            for call in calls:
                await call.ended.wait()
        waiting = [each for call in calls if not call.ended.is_set() for each in call.commands]
        for symbol in conditions.symbols_in(waiting):
            self._driver.log.incomplete_read(
                f"cancel_orders has not covered an order in {symbol}, whose call still waits for a "
                "listing. Cancel that call's task, or repeat cancel_orders once it has returned",
                symbol,
                trio.current_time(),
            )
        return {receipt.order_id for call in calls for receipt in call.receipts}

    def _user_command(self, instruction: Instruction) -> Command:
        protocol = self._driver.protocol
        market = protocol.replica.genesis.revisions[instruction.market]
        return user_command(instruction, market, protocol.own_id)
