"""The commands of an entry of either kind: a plain payload, or an annotated one.

An annotated payload adds up to two things for each command. One is its label (``labels.py``). The
other is a digest of its call's expiries, which ``repeats.py`` compares: a lifetime becomes a time
when it is signed, so a payload does not show whether two calls were given the same ones::

    kind 0    payload
    kind 2    [payload, [digest, ...]]
    kind 2    [payload, [digest, ...] or [], [label, ...]]      if any command has a label

This takes a kind of its own. A new form of kind 0 would give commands to the malformed payloads in
stored history.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from gossipbook.book.labels import checked_label, suffix_in
from gossipbook.book.payload import (
    MAX_PAYLOAD_BYTES,
    Cancellation,
    Instruction,
    Placement,
    decode_calls,
    encode_payload,
)
from gossipbook.errors import EncodingError
from gossipbook.log.entry import KIND_ANNOTATED, KIND_COMMANDS
from gossipbook.util.encoding import decode, encode
from gossipbook.util.merkle import hash_bytes

MAX_DIGEST: Final = (1 << 32) - 1
"""A digest only tells apart calls that have the same key, client id and other terms."""

_DIGEST_TAG = b"gossipbook/1 call expiries"
_label_of = attrgetter("label")


class EntryCommands(NamedTuple):
    """An entry's commands. ``client_ids`` and ``digests`` are empty, or have one item for each."""

    commands: Sequence[Instruction] = ()
    client_ids: Sequence[int] = ()
    digests: Sequence[int] = ()

    def encode(self) -> tuple[int, bytes]:
        """Return the entry's kind and payload."""
        payload = encode_payload(self.commands, self.client_ids if any(self.client_ids) else None)
        if any(map(_label_of, self.commands)):
            labels = [*map(_label_of, self.commands)]
            return KIND_ANNOTATED, encode([payload, [*self.digests], labels])
        if not self.digests:
            return KIND_COMMANDS, payload
        return KIND_ANNOTATED, encode([payload, [*self.digests]])


def decode_entry(kind: int, payload: bytes, market_count: int) -> EntryCommands:
    """Decode an entry's commands; an approval has none. Raises `EncodingError`."""
    if kind == KIND_COMMANDS:
        return EntryCommands(*decode_calls(payload, market_count))
    if kind != KIND_ANNOTATED:
        return EntryCommands()
    match decode(payload, max_size=MAX_PAYLOAD_BYTES):
        case [bytes(plain), [*digests]]:
            commands, client_ids = decode_calls(plain, market_count)
            return EntryCommands(commands, client_ids, _checked_digests(digests, len(commands)))
        case [bytes(plain), [*digests], [*labels]] if any(labels):
            commands, client_ids = decode_calls(plain, market_count)
            if len(labels) == len(commands):
                checked = _checked_digests(digests, len(commands)) if digests else ()
                return EntryCommands([*map(_labelled, commands, labels)], client_ids, checked)
    raise EncodingError("malformed annotated payload: expected commands, digests and labels")


def _checked_digests(items: Sequence[object], count: int) -> list[int]:
    digests = [item for item in items if isinstance(item, int) and item <= MAX_DIGEST]
    if not len(digests) == len(items) == count:
        raise EncodingError("malformed annotated payload: expected a digest for each command")
    return digests


def _labelled(command: Instruction, item: object) -> Instruction:
    label = checked_label(item)
    if type(command) is not Placement and label != suffix_in(label):
        raise EncodingError("malformed annotated payload: only an order can have a reference")
    return tuple.__new__(type(command), (*command[:-1], label))


def expiry_digest(call: Sequence[Instruction]) -> int:
    """Return the digest of a call's expiries before they are dated or capped; 0 if it has none."""
    expiries_ms = [*map(expiry_of, call)]
    if not any(expiries_ms):
        return 0
    packed = [expires_ms.to_bytes(8, signed=True) for expires_ms in expiries_ms]
    return int.from_bytes(hash_bytes(_DIGEST_TAG, *packed)[:4]) or 1


def expiry_of(command: Instruction) -> int:
    return 0 if isinstance(command, Cancellation) else command.expires_ms
