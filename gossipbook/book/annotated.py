"""The commands of an entry of either kind: a plain payload, or an annotated one.

An order's lifetime becomes a time when it is signed, so a payload does not show whether two calls
were given the same expiries. An annotated payload adds a digest of those for each command, which
``repeats.py`` compares::

    kind 0    payload
    kind 2    [payload, [digest, ...]]

This takes a kind of its own. A new form of kind 0 would give commands to the malformed payloads in
stored history.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from gossipbook.book.payload import (
    MAX_PAYLOAD_BYTES,
    Cancellation,
    Instruction,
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


class EntryCommands(NamedTuple):
    """An entry's commands. ``client_ids`` and ``digests`` are empty, or have one item for each."""

    commands: Sequence[Instruction] = ()
    client_ids: Sequence[int] = ()
    digests: Sequence[int] = ()

    def encode(self) -> tuple[int, bytes]:
        """Return the entry's kind and payload."""
        payload = encode_payload(self.commands, self.client_ids if any(self.client_ids) else None)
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
        case [bytes(plain), [*items]]:
            commands, client_ids = decode_calls(plain, market_count)
            digests = [item for item in items if isinstance(item, int) and item <= MAX_DIGEST]
            if len(digests) == len(items) == len(commands):
                return EntryCommands(commands, client_ids, digests)
    raise EncodingError("malformed annotated payload: expected commands, and a digest for each")


def expiry_digest(call: Sequence[Instruction]) -> int:
    """Return the digest of a call's expiries before they are dated or capped; 0 if it has none."""
    expiries_ms = [*map(expiry_of, call)]
    if not any(expiries_ms):
        return 0
    packed = [expires_ms.to_bytes(8, signed=True) for expires_ms in expiries_ms]
    return int.from_bytes(hash_bytes(_DIGEST_TAG, *packed)[:4]) or 1


def expiry_of(command: Instruction) -> int:
    return 0 if isinstance(command, Cancellation) else command.expires_ms
