"""The messages of consensus: votes, finalized seals, and requests for seals."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from gossipbook.consensus.seal_fetching import SEALS_AT_ONCE
from gossipbook.gossip.decoding import read_bytes, read_int, require
from gossipbook.log.seal import (
    STATE,
    Vote,
    pack_votes,
    unpack_votes,
)

MAX_VOTES = 900
"""127 kB: fits a frame together with the largest seal."""


class Votes(NamedTuple):
    """Votes, and the seals that they are about, if the receiver may not know them."""

    votes: tuple[Vote, ...]
    seals: tuple[bytes, ...] = ()

    def fields(self) -> Iterable[Any]:
        return (pack_votes(self.votes), *self.seals)

    @classmethod
    def read(cls, votes: Any, *seals: Any) -> "Votes":
        read = unpack_votes(read_bytes(votes))
        require(0 < len(read) <= MAX_VOTES, f"1 to {MAX_VOTES} votes a message")
        require(all(vote.kind != STATE for vote in read), "votes on seals")
        require(len(seals) <= SEALS_AT_ONCE, f"at most {SEALS_AT_ONCE} seals a message")
        return cls(read, tuple(read_bytes(seal) for seal in seals))


class Seals(NamedTuple):
    """Final seals in their order: (seal, certificate), encoded."""

    seals: tuple[tuple[bytes, bytes], ...]

    def fields(self) -> Iterable[Any]:
        return [field for pair in self.seals for field in pair]

    @classmethod
    def read(cls, *fields: Any) -> "Seals":
        require(len(fields) % 2 == 0 and 0 < len(fields) <= 2 * SEALS_AT_ONCE, "seals in pairs")
        pairs = zip(fields[::2], fields[1::2], strict=True)
        return cls(tuple((read_bytes(seal), read_bytes(votes)) for seal, votes in pairs))


class GetSeals(NamedTuple):
    """The sender's latest seal; asks for what comes after it.

    ``has_forgotten``: the sender lost its votes, and votes again two seals later.
    """

    number: int
    has_forgotten: bool = False

    def fields(self) -> Iterable[Any]:
        return (self.number, int(self.has_forgotten))

    @classmethod
    def read(cls, number: Any, has_forgotten: Any) -> "GetSeals":
        require(has_forgotten in (0, 1), "a flag is 0 or 1")
        return cls(read_int(number), bool(has_forgotten))
