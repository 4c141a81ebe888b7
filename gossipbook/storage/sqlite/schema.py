"""Store format: the tables of a store file, their rows, and the row checksums::

    entries   author, seq | hlc, kind, names, payload, signature | checksum
    authors   author      | length, head                  | checksum
    proofs    author      | fork proof                    | checksum
    peers     peer        | address                       | checksum
    sealing   id          | a seal, a vote, or an entry on another branch that a seal covers
    vouched   number      | the proof of a checkpoint
    beginning one row     | the checkpoint with which the logs begin; none if they are whole
    genesis   one row     | the encoded genesis, written once
    meta      one row     | network id, peer, clock, own length, suspect, votes from | checksum

The network id is the hash of the genesis, so it is also the checksum of that row.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from gossipbook.encoding import encode
from gossipbook.errors import InvalidEntry, UsageError
from gossipbook.identity import PeerId
from gossipbook.log.entry import (
    NO_ENTRY,
    Entry,
    EntryId,
    encode_run,
)
from gossipbook.log.seal import pack_votes
from gossipbook.merkle import hash_bytes
from gossipbook.replica.stored import NEVER, Write

APPLICATION_ID = 0x67627331
"""Marks the file as ours, in SQLite's header."""

SCHEMA_VERSION = 7
"""Raised with every change of what is written, so that versions that do not know it refuse the
file."""

OLDEST_VERSION = 4
"""In files of version 4 nothing stands beside the checkpoint with which the logs begin, and those
before version 6 belong to no network that continues another. Those before version 7 hold no upgrade
seal and no extended checkpoint. They are read as they are, and written on in the present format."""

SCHEMA = """
CREATE TABLE genesis (encoded BLOB NOT NULL);
CREATE TABLE meta (
    one INTEGER PRIMARY KEY CHECK (one = 1), network_id BLOB NOT NULL, peer_id BLOB NOT NULL,
    clock_high_water INTEGER NOT NULL, own_length INTEGER NOT NULL, suspect INTEGER NOT NULL,
    votes_from INTEGER NOT NULL, checksum BLOB NOT NULL);
CREATE TABLE authors (
    number INTEGER PRIMARY KEY, author BLOB NOT NULL UNIQUE, length INTEGER NOT NULL,
    head BLOB NOT NULL, checksum BLOB NOT NULL);
CREATE TABLE entries (
    author INTEGER NOT NULL, seq INTEGER NOT NULL, hlc INTEGER NOT NULL, kind INTEGER NOT NULL,
    names BLOB NOT NULL, payload BLOB NOT NULL, signature BLOB NOT NULL, checksum BLOB NOT NULL,
    PRIMARY KEY (author, seq)) WITHOUT ROWID;
CREATE TABLE proofs (author BLOB PRIMARY KEY, proof BLOB NOT NULL, checksum BLOB NOT NULL);
CREATE TABLE peers (peer_id BLOB PRIMARY KEY, address BLOB NOT NULL, checksum BLOB NOT NULL);
CREATE TABLE sealing (
    id BLOB PRIMARY KEY, kind INTEGER NOT NULL, number INTEGER NOT NULL, data BLOB NOT NULL,
    checksum BLOB NOT NULL);
CREATE TABLE vouched (number INTEGER PRIMARY KEY, data BLOB NOT NULL, checksum BLOB NOT NULL);
CREATE TABLE beginning (
    one INTEGER PRIMARY KEY CHECK (one = 1), checkpoint BLOB NOT NULL, checksum BLOB NOT NULL);
"""

ASIDE, SEAL, VOTE = range(3)
"""Kinds of rows in ``sealing``."""

SEALED_BEFORE = f"""
number < :first AND CASE kind
    WHEN {VOTE} THEN substr(data, 1, 8) < :first_in_vote AND substr(data, 1, 8) > zeroblob(8)
    WHEN {SEAL} THEN substr(data, 2, 9) < :first_in_seal
        AND substr(data, 1, 1) BETWEEN x'84' AND x'97'
END
"""
"""An SQL condition for the seals and votes before a number, by both copies of it: the column and
the data. A vote begins with its number in 8 bytes, a seal with a one-byte CBOR array header and its
number; both sort bytewise like integers. Asides have no second copy, and never match."""


CHECKSUM_BYTES = 16


@dataclass(slots=True)
class AuthorRow:
    number: int
    author: PeerId
    length: int = 0
    head: EntryId = NO_ENTRY


class MetaRow(NamedTuple):
    """The row about the peer itself; see ``StoredState``."""

    clock_high_water: int
    own_length: int
    suspect: bool
    votes_from: int


NEW_META = MetaRow(0, 0, suspect=False, votes_from=NEVER)


def sealed_before(first: int) -> dict[str, int | bytes]:
    """Return the parameters of ``SEALED_BEFORE`` for this seal number."""
    return {
        "first": first,
        "first_in_vote": first.to_bytes(8, "big"),
        "first_in_seal": encode(first),
    }


def author_row(author: AuthorRow) -> tuple[Any, ...]:
    fields = author.number, author.author, author.length, author.head
    return *fields, checksum_of(*fields)


def sealing_rows(write: Write) -> list[tuple[bytes, int, int, bytes]]:
    """(id, kind, number of the seal that it concerns, data)."""
    latest = max((seal.number for seal in write.seals), default=0)
    votes = [(vote.number, pack_votes([vote])) for vote in write.votes]
    return [
        *[(entry.id, ASIDE, latest, encode_run([entry])) for entry in write.asides],
        *[(seal.id, SEAL, seal.number, seal.encode()) for seal in write.seals],
        *[(hash_bytes(_VOTE_ROW, data), VOTE, number, data) for number, data in votes],
    ]


_VOTE_ROW = b"gossipbook/1 vote row"


def entry_checksum(entry: Entry) -> bytes | None:
    """A checksum over header, payload and signature: the id is a hash over the first two."""
    return checksum_of(entry.id, entry.signature)


def is_entry_row(row: Sequence[Any]) -> bool:
    """Return whether the values have the types of a row of ``entries``."""
    return [type(value) for value in row] == [int] * 4 + [bytes] * 4


def verified(row: Sequence[Any]) -> Sequence[Any]:
    """The row. Raises InvalidEntry if its checksum is not that of the values before it."""
    if not is_valid(*row):
        raise InvalidEntry("its checksum differs")
    return row


def is_valid(*row: object) -> bool:
    """Whether the last value is the checksum of those before it."""
    checksum = checksum_of(*row[:-1])
    return checksum is not None and row[-1] == checksum


def checksum_of(*fields: object) -> bytes | None:
    """A checksum over the values of a row; None if damage has made them values that no row has."""
    try:
        return hash_bytes(b"gossipbook store", encode(fields))[:CHECKSUM_BYTES]  # type: ignore[arg-type]
    except UsageError:
        return None
