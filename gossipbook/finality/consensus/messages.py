"""The messages of consensus: votes, finalized seals, and requests for seals."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from gossipbook.errors import ProtocolViolation
from gossipbook.gossip.framework.decoding import read_bytes, read_int, require
from gossipbook.log.seal import STATE, Vote, pack_votes, unpack_votes

SEALS_AT_ONCE = 16
"""The maximum number of seals in one message."""

MAX_VOTES = 900
"""The maximum number of votes in one message. That many take 127 kB, so they fit in one frame
together with the largest seal.
"""


class Votes(NamedTuple):
    """A message with consensus votes. It also carries the seals voted on, if the receiver may lack
    those seals.
    """

    votes: tuple[Vote, ...]
    seals: tuple[bytes, ...] = ()

    def fields(self) -> Iterable[Any]:
        return (pack_votes(self.votes), *self.seals)

    @classmethod
    def read(cls, votes: Any, *seals: Any) -> Votes:
        read = unpack_votes(read_bytes(votes))
        if not 0 < len(read) <= MAX_VOTES:
            raise ProtocolViolation(f"1 to {MAX_VOTES} votes per message")
        if STATE in [vote.kind for vote in read]:
            raise ProtocolViolation("consensus votes, not checkpoint votes")
        if len(seals) > SEALS_AT_ONCE:
            raise ProtocolViolation(f"at most {SEALS_AT_ONCE} seals per message")
        return cls(read, tuple(map(read_bytes, seals)))


class Seals(NamedTuple):
    """Consecutive finalized seals, as encoded (seal, certificate) pairs."""

    seals: tuple[tuple[bytes, bytes], ...]

    def fields(self) -> Iterable[Any]:
        return [field for pair in self.seals for field in pair]

    @classmethod
    def read(cls, *fields: Any) -> Seals:
        require(
            len(fields) % 2 == 0 and 0 < len(fields) <= 2 * SEALS_AT_ONCE,
            f"1 to {SEALS_AT_ONCE} pairs of seal and certificate",
        )
        pairs = zip(fields[::2], fields[1::2], strict=True)
        return cls(tuple((read_bytes(seal), read_bytes(votes)) for seal, votes in pairs))


class GetSeals(NamedTuple):
    """Requests the seals after ``number``, which is the sender's latest.

    ``has_lost_votes`` means that the sender lost its own votes and abstains from the next two
    seals.
    """

    number: int
    has_lost_votes: bool = False

    def fields(self) -> Iterable[Any]:
        return (self.number, int(self.has_lost_votes))

    @classmethod
    def read(cls, number: Any, has_lost_votes: Any) -> GetSeals:
        require(has_lost_votes in (0, 1), "a flag of 0 or 1")
        return cls(read_int(number), bool(has_lost_votes))
