"""Repeats: equal calls with one client id in two logs of a key, of which only the first counts.

A signer looks a client id up before it signs (``signing/idempotency.py``), but only in the logs
that it has. After a lost store, it may sign a call again while the original is still with a peer
that is away. So the engine rejects an order or a replacement if it has applied the same one from
another log. It remembers the original of a rejected order, and a cancel of either reaches that.

The engine asks only what it has applied, never what has arrived, so the outcomes depend on nothing
but the merge order. A late original rolls the market back past its repeat, like any late entry.

Two calls are equal if they have one key, one client id, and the same commands, apart from expiries
and targets. A duration gives another expiry at each signing. A target may be a repeat itself, so
the engine compares the orders that two replacements reach.
"""

from array import array
from collections.abc import Sequence
from itertools import groupby
from typing import Final, final

import cbor2

from gossipbook.book.level import Key
from gossipbook.book.payload import Cancellation, Instruction, Placement
from gossipbook.identity import PeerId
from gossipbook.merkle import hash_bytes

HASH_BITS: Final = 64
HASH_MASK: Final = (1 << HASH_BITS) - 1
"""A call id is ``client id << HASH_BITS | hash``. It stands for one command of a call. Only calls
with the same key and client id are compared, so a collision could harm nobody but its author.
"""

_CALL_TAG = b"gossipbook/1 call"
_TARGET_TAG = b"gossipbook/1 call target"


def with_call_ids(
    author: PeerId, commands: Sequence[Instruction], client_ids: Sequence[int]
) -> list[Instruction]:
    """Return an entry's commands, each order and replacement of a call with its call id."""
    marked: list[Instruction] = []
    for client_id, group in groupby(client_ids):
        call = commands[len(marked) : len(marked) + len([*group])]
        marked += _marked(author, client_id, call) if client_id else call
    return marked


def _marked(author: PeerId, client_id: int, call: Sequence[Instruction]) -> list[Instruction]:
    first_hash = _hash(_CALL_TAG, [author, client_id, *map(_terms, call)])
    marked: list[Instruction] = []
    for position, command in enumerate(call):
        if isinstance(command, Cancellation):  # a second cancel does no harm
            marked.append(command)
        else:
            call_id = client_id << HASH_BITS | (first_hash + position) & HASH_MASK
            marked.append(tuple.__new__(type(command), (*command[:-1], call_id)))
    return marked


def _terms(command: Instruction) -> tuple[int, ...]:
    """Return what equal commands share. Each kind has another number of terms."""
    if isinstance(command, Placement):
        return command.market, command.side, command.price, command.quantity, command.order_type
    if isinstance(command, Cancellation):
        return (command.market,)
    return command.market, command.price, command.quantity, command.reduce_by


def with_target(call_id: int, target: Key) -> int:
    """Return the id under which a replacement is remembered, given the order that it reaches."""
    _, seq, index = target
    return call_id & ~HASH_MASK | _hash(_TARGET_TAG, [call_id & HASH_MASK, seq, index])


def _hash(tag: bytes, items: list[object]) -> int:
    return int.from_bytes(hash_bytes(tag, cbor2.dumps(items))[: HASH_BITS // 8])


@final
class AppliedCalls:
    """The calls among one engine's own commands. Both tables are in the order of the commands."""

    def __init__(self) -> None:
        self.firsts: dict[tuple[PeerId, int], Key] = {}
        """The first command with each author and call id."""
        self.originals: dict[Key, Key] = {}
        """The original of each order that was rejected as a repeat."""
        self._first_positions = array("Q")
        self._repeat_positions = array("Q")

    def add_first(self, position: int, key: Key, call_id: int) -> None:
        self.firsts[key[0], call_id] = key
        self._first_positions.append(position)

    def add_repeat(self, position: int, key: Key, original: Key) -> None:
        self.originals[key] = original
        self._repeat_positions.append(position)

    def roll_back(self, position: int) -> None:
        """Forget the commands from this position on."""
        while self._first_positions and self._first_positions[-1] >= position:
            self._first_positions.pop()
            self.firsts.popitem()
        while self._repeat_positions and self._repeat_positions[-1] >= position:
            self._repeat_positions.pop()
            self.originals.popitem()
