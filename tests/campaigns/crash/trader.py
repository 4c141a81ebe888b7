"""The trader of the crash tests: submits unique orders, and journals the outcome of each.

Every command is unique: either its quantity is a serial number, or no other command changes the
same order. The encoded instruction therefore identifies a command in the ``journal``, and
duplicates in a log are detectable. Every call has a client id, and is journaled with enough data
for a retry.
"""

import itertools
import math
from collections.abc import Callable, Iterable, Sequence
from random import Random

import trio
from campaigns.crash.journal import (
    LOST,
    ROLLED_BACK,
    STORED,
    TOO_OLD,
    UNDECIDED,
    WITHDRAWN,
    Acknowledged,
    Journal,
)

import gossipbook as gb
from gossipbook.book.payload import decode_payload, encode_payload, to_instructions, user_command
from gossipbook.log.ids import located

SHORT_TIMEOUT_S = 0.005
"""The short timeout that one ``submit`` call in ten is given, so that it may be cancelled."""


class Trader:
    """A program that submits orders to one peer."""

    def __init__(
        self,
        peer: gb.Peer,
        journal: Journal,
        random: Random,
        error_problems: Callable[[gb.StoreError], Iterable[str]],
    ) -> None:
        """Create a trader. ``error_problems`` takes an error that ``submit`` raised, and yields a
        message for each difference from the expected error.
        """
        self._peer = peer
        self._journal = journal
        self._random = random
        self._error_problems = error_problems
        tried = journal.read().tried
        self._client_ids = itertools.count(len(tried) + 1)
        self._serial = itertools.count(sum(map(len, tried.values())) + 1)
        self._orders: list[gb.OrderId] = []
        self.refused_count = 0

    async def repeat(self) -> None:
        """Retry every ``submit`` call that was interrupted by a kill, or whose outcome was
        undecided.
        """
        for client_id, names in self._journal.read().unanswered.items():
            lengths = {log.author: log.length for log in self._peer.replica.logs.values()}
            try:
                receipts = await self._submit([self._command(name) for name in names], client_id)
            except gb.ClientIdTooOld:
                self._journal.repeated(names, TOO_OLD)
            except gb.StoreError as error:
                self._refused(error)  # the next process retries the call
            else:
                log, seq = located(self._peer.peer_id, receipts[0].command_id.seq)
                stored = seq < lengths.get(log, 0)
                self._acknowledged(names, receipts)
                self._journal.repeated(names, STORED if stored else LOST)

    async def trade(self) -> None:
        """Submit at full speed until cancelled."""
        while True:
            kind = self._random.choices(["single", "list", "change"], [5, 2, 3])[0]
            timeout_s = self._random.choices([math.inf, SHORT_TIMEOUT_S], [9, 1])[0]
            with trio.move_on_after(timeout_s):
                await self.submit(self.commands(kind))

    def commands(self, kind: str) -> list[gb.Command]:
        """Return the commands for one ``submit`` call. Depending on ``kind``, they are one new
        order, several new orders, or a change to an earlier order.
        """
        if kind == "list":
            return [self._new_order() for _ in range(self._random.randint(2, 5))]
        if kind == "change" and self._orders:
            target = self._orders.pop(self._random.randrange(len(self._orders)))
            if self._random.random() < 0.5:
                return [gb.CancelOrder(target)]
            return [gb.ReplaceOrder(target, quantity=next(self._serial))]
        return [self._new_order()]

    async def submit(self, commands: Sequence[gb.Command]) -> None:
        """Submit the commands, and journal the attempt and its outcome."""
        instructions = to_instructions(commands, self._peer.genesis, self._peer.peer_id)
        names = [encode_payload((instruction,)).hex() for instruction in instructions]
        client_id = next(self._client_ids)
        self._journal.tried(client_id, names)
        try:
            receipts = await self._submit(commands, client_id)
        except gb.StoreError as error:
            undecided = isinstance(error, gb.WriteUndecided)
            self._journal.refused(names, UNDECIDED if undecided else ROLLED_BACK)
            self._refused(error)
            return
        except trio.Cancelled:
            self._journal.refused(names, WITHDRAWN)
            raise
        self._acknowledged(names, receipts)
        self._orders += [
            receipt.order_id
            for receipt, command in zip(receipts, commands, strict=True)
            if isinstance(command, gb.LimitOrder)
        ]

    def resting_order(self) -> gb.LimitOrder:
        """Return a new order that never matches, provided that all orders come from this method."""
        return gb.LimitOrder("AAA", "buy", price=1, quantity=next(self._serial))

    def read(self) -> None:
        """Check that the books and acknowledged orders are readable, even while the disk fails."""
        assert len(self._peer.root) == 32
        for market in self._peer.genesis.markets:
            self._peer.book(market.symbol)
        if self._peer.genesis.witnesses:
            return  # checkpoints prune closed orders
        for order_id in self._orders:
            assert self._peer.order(order_id) is not None, f"{order_id} was acknowledged"

    async def _submit(self, commands: Sequence[gb.Command], client_id: int) -> list[gb.Receipt]:
        if len(commands) == 1:
            return [await self._peer.submit(commands[0], client_id=client_id)]
        return await self._peer.submit(commands, client_id=client_id)

    def _acknowledged(self, names: Sequence[str], receipts: Sequence[gb.Receipt]) -> None:
        self._journal.acknowledged(
            Acknowledged(
                receipt.command_id.seq, receipt.command_id.index, receipt.entry_id.hex(), name
            )
            for receipt, name in zip(receipts, names, strict=True)
        )

    def _new_order(self) -> gb.LimitOrder:
        return gb.LimitOrder(
            self._random.choice(["AAA", "BBB"]),
            self._random.choice(["buy", "sell"]),
            price=self._random.randint(90, 110),
            quantity=next(self._serial),
        )

    def _command(self, name: str) -> gb.Command:
        """Decode a command from its identifier in the journal."""
        markets = self._peer.genesis.markets
        (instruction,) = decode_payload(bytes.fromhex(name), len(markets))
        return user_command(instruction, markets[instruction.market], self._peer.peer_id)

    def _refused(self, error: gb.StoreError) -> None:
        self.refused_count += 1
        for what in self._error_problems(error):
            self._journal.violation(f"{what}: {error!r}")
