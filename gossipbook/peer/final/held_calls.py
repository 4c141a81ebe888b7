"""The ``submit`` calls that wait outside the protocol, and what other calls must know of them.

A program that has called ``submit`` counts on its order, although the protocol may not have it yet.
Suppose that two tasks share a limit, and the first one's call waits for space on the disk. If the
second task's ``exposure`` omitted that order, both would buy the whole limit.

So ``exposure`` counts a call wherever it waits, and ``cancel_orders`` covers it or says otherwise:

- An *early call* waits for a listing, in this module. That may never come, so ``cancel_orders``
  does not wait for it, and warns.
- A refused call waits to be repeated, in ``peer/submissions.py``. ``cancel_orders`` repeats it at
  once, and raises its error if that fails.
- A queued call waits to be signed and stored, in ``gossip/signing/own_log.py``.
  ``cancel_orders`` waits for it, and exempts it from backpressure.

The first two kinds are *held*. All other reads describe the log, which has none of these calls yet.
"""

from collections.abc import Sequence
from typing import NamedTuple

from gossipbook.book.commands import Command
from gossipbook.book.payload import Instruction
from gossipbook.peer.driver import Driver
from gossipbook.peer.final import conditions


class _EarlyCall(NamedTuple):
    commands: Sequence[Command]
    client_id: int


class HeldCalls:
    """The held calls of one peer."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._early: list[_EarlyCall] = []

    def commands(self) -> tuple[list[Instruction], list[Command]]:
        """Return what the refused calls and the early calls may add to the log. A call that repeats
        the client id of another one adds nothing.
        """
        refused = self._driver.submissions.paused()
        client_ids = {call.client_id for call in refused} | {call.client_id for call in self._early}
        unused_ids = self._driver.protocol.own.unused(client_ids - {0})

        def claim(client_id: int) -> bool:
            is_new = not client_id or client_id in unused_ids
            unused_ids.discard(client_id)
            return is_new

        return (
            [command for call in refused if claim(call.client_id) for command in call.commands],
            [command for call in self._early if claim(call.client_id) for command in call.commands],
        )

    def early_symbols(self) -> list[str]:
        """Return the markets for which early calls have orders."""
        return conditions.symbols_in([command for call in self._early for command in call.commands])

    async def until_listed(
        self, command: Command | Sequence[Command], *, client_id: int, retry: bool
    ) -> tuple[Instruction, ...]:
        """Convert commands once their listing is in effect. Raise if none is expected."""
        call = _EarlyCall(conditions.as_list(command), client_id)
        self._early.append(call)
        try:
            return await conditions.instructions_for(self._driver, command, retry=retry)
        finally:
            self._early.remove(call)
