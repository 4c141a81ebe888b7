"""Repeats: equal calls with one client id in two logs of a key, of which only the first counts.

A signer looks a client id up before it signs (``gossip/signing/idempotency.py``), but only in the
logs that it has. After a lost store, it may sign a call again while the original is still with a
peer that is away. So the engine rejects an order or a replacement if it has applied the same one
from another log. It remembers the original of a rejected order, and a cancel of either reaches
that.

The engine asks only what it has applied, never what has arrived, so the outcomes depend on nothing
but the merge order. A late original rolls the market back past its repeat, like any late entry.

Two calls are equal if they have one key, one client id, and the same commands. Two things are not
compared as they stand. A target may be a repeat itself, so the engine compares the orders that two
replacements reach. A lifetime gives another expiry at each signing, so it compares the digests that
the signers have stated (``annotated.py``).

Release 0.16 stated no digests, and its calls must replay as they did. So the expiries of a call
that has some, but no digest, are *unknown*, and match any.
"""

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from itertools import groupby, islice
from struct import Struct
from typing import Final, final

from gossipbook.book.annotated import expiry_of
from gossipbook.book.level import Key
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.identity import PeerId
from gossipbook.util.merkle import hash_bytes

HASH_BITS: Final = 64
HASH_MASK: Final = (1 << HASH_BITS) - 1
EXPIRIES_SHIFT: Final = 2 * HASH_BITS
"""A call id is ``expiries << EXPIRIES_SHIFT | client id << HASH_BITS | hash``. It stands for one
command of a call. Only calls with the same key and client id are compared, so a collision could
harm nobody but its author. An author can find one, so all peers must compare the same bits
(docs/reference/wire.md#repeats).
"""

_NONE, _UNKNOWN, _STATED = range(3)
"""The expiries in a call id. A digest other than 0 is added to the last."""

_CALL_TAG = b"gossipbook/1 call"
_TARGET_TAG = b"gossipbook/1 call target"
_pack_terms = Struct(">B5Q").pack
_pack_target = Struct(">3Q").pack


def with_call_ids(
    author: PeerId,
    commands: Sequence[Instruction],
    client_ids: Sequence[int],
    digests: Sequence[int] = (),
) -> list[Instruction]:
    """Return an entry's commands, each order and replacement of a call with its call id."""
    if len(commands) == 1:  # the common case needs no grouping
        return _marked(author, client_ids[0], commands, digests)
    marked: list[Instruction] = []
    for client_id, group in groupby(client_ids):
        call = slice(len(marked), len(marked) + len([*group]))
        marked += _marked(author, client_id, commands[call], digests[call])
    return marked


def _marked(
    author: PeerId, client_id: int, call: Sequence[Instruction], digests: Sequence[int]
) -> list[Instruction]:
    marked = [*call]
    if not client_id:
        return marked
    call_hash = _hash(_CALL_TAG, author, client_id.to_bytes(8), *map(_terms, call))
    expiries = _UNKNOWN if any(map(expiry_of, call)) else _NONE
    for position, command in enumerate(call):
        if type(command) is not Cancellation:  # a second cancel does no harm
            if digests:
                expiries = _STATED + digests[position] if digests[position] else _NONE
            fingerprint = (call_hash + position) & HASH_MASK
            call_id = expiries << EXPIRIES_SHIFT | client_id << HASH_BITS | fingerprint
            marked[position] = tuple.__new__(type(command), (*command[:-2], call_id, command.label))
    return marked


def client_id_in(call_id: int) -> int:
    return call_id >> HASH_BITS & HASH_MASK


def remembered_as(call_id: int) -> tuple[int, ...]:
    """Return the ids under which a command that counts is remembered.

    Equality is not transitive, since unknown expiries match any. So it takes up to two ids::

        expiries    remembered as       sought as
        none        none                none
        unknown     none, unknown       none, stated
        a digest    stated, the digest  unknown, the digest
    """
    expiries = call_id >> EXPIRIES_SHIFT
    if expiries == _NONE:
        return (call_id,)
    other = _NONE if expiries == _UNKNOWN else _STATED
    return _with_expiries(call_id, other), _with_expiries(call_id, expiries)


def sought_as(call_id: int) -> tuple[int, ...]:
    """Return the ids under which a command's original may be remembered, the preferred first."""
    expiries = call_id >> EXPIRIES_SHIFT
    if expiries == _NONE:
        return (call_id,)
    first, second = (_NONE, _STATED) if expiries == _UNKNOWN else (_UNKNOWN, expiries)
    return _with_expiries(call_id, first), _with_expiries(call_id, second)


def _with_expiries(call_id: int, expiries: int) -> int:
    """Return an id for a table. Its hash differs too, or many digests could crowd one hash."""
    moved = (call_id + (expiries << 8)) & HASH_MASK  # the lowest byte tells the positions apart
    return expiries << EXPIRIES_SHIFT | client_id_in(call_id) << HASH_BITS | moved


def _terms(command: Instruction) -> bytes:
    """Return what equal commands share."""
    if isinstance(command, Placement):
        market, side, price, quantity, order_type, _, _, _ = command
        terms = _pack_terms(0, market, side, price, quantity, order_type)
    elif isinstance(command, Cancellation):
        terms = _pack_terms(2, command.market, 0, 0, 0, 0)
    else:
        sizes = command.price, command.quantity, command.reduce_by
        terms = _pack_terms(3, command.market, *sizes, 0)
    # Terms begin with a byte that no label has, so the end of a label is unambiguous.
    return terms + command.label


def call_id_of(command: Placement | Replacement) -> int:
    """Return the id under which a command is compared, if its target is no repeat; 0 for none."""
    if isinstance(command, Placement) or not command.call_id:
        return command.call_id
    return with_target(command.call_id, command.target_seq, command.target_index)


def with_target(call_id: int, seq: int, index: int) -> int:
    """Return the id under which a replacement is remembered, given the order that it reaches."""
    return call_id & ~HASH_MASK | _hash(_TARGET_TAG, _pack_target(call_id & HASH_MASK, seq, index))


def _hash(tag: bytes, *parts: bytes) -> int:
    return int.from_bytes(hash_bytes(tag, *parts)[: HASH_BITS // 8])


@final
class AppliedCalls:
    """The calls among one engine's own commands. Both tables are in the order of the commands."""

    def __init__(self) -> None:
        self.firsts: dict[tuple[PeerId, int], Key] = {}
        """The first command of each author under each id of ``remembered_as``."""
        self.originals: dict[Key, Key] = {}
        """The original of each order that was rejected as a repeat."""
        self._first_positions = array("Q")
        self._repeat_positions = array("Q")

    def add_all(self, keys: Sequence[Key], commands: Sequence[Instruction]) -> None:
        """Give empty tables the calls among an engine's first commands, which have no repeat."""
        for position, command in enumerate(commands):
            if isinstance(command, Cancellation) or not command.call_id:
                continue
            key = keys[position]
            for name in remembered_as(call_id_of(command)):
                if self.firsts.setdefault((key[0], name), key) is key:
                    self._first_positions.append(position)

    def add_first(self, position: int, key: Key, call_id: int) -> None:
        self.firsts[key[0], call_id] = key
        self._first_positions.append(position)

    def add_repeat(self, position: int, key: Key, original: Key) -> None:
        self.originals[key] = original
        self._repeat_positions.append(position)

    def tables_before(self, position: int) -> tuple[dict[tuple[PeerId, int], Key], dict[Key, Key]]:
        """Return copies of `firsts` and `originals`, without the commands from a position on."""
        firsts = islice(self.firsts.items(), bisect_left(self._first_positions, position))
        originals = islice(self.originals.items(), bisect_left(self._repeat_positions, position))
        return dict(firsts), dict(originals)

    def roll_back(self, position: int) -> None:
        """Forget the commands from this position on."""
        while self._first_positions and self._first_positions[-1] >= position:
            self._first_positions.pop()
            self.firsts.popitem()
        while self._repeat_positions and self._repeat_positions[-1] >= position:
            self._repeat_positions.pop()
            self.originals.popitem()
