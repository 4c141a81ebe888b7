"""Seals, each of which makes the next piece of history final, and the witnesses' votes for them.

A seal names, for each log that grew, its new length and head. So the seal tells which entries it
covers, and on which branch of a forked log. Seals form a chain. A seal is final once a quorum of
the witnesses has voted ``FINAL`` for it, and with it every trade of the orders that it covers;
``consensus/voting.py`` has the rules of voting.

    id        = BLAKE3(tag || network id || seal)
    signature = Ed25519(witness, tag || network id || number, view, kind, value)
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from struct import Struct
from struct import error as StructError
from typing import Any, Final, NamedTuple, NewType

from gossipbook.encoding import decode, encode
from gossipbook.errors import ProtocolViolation
from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair, PeerId, verify
from gossipbook.log.entry import EntryId
from gossipbook.merkle import hash_bytes

SealId = NewType("SealId", bytes)
"""32 bytes: the hash that names a seal."""

NO_SEAL = SealId(bytes(32))
"""The parent of the first seal, and the value of a vote to skip."""

ACCEPT, FINAL, SKIP, STATE = range(4)
"""Kinds of votes; ``STATE`` is for the hash of the state after a seal (a checkpoint)."""

MAX_BACKDATING_MS: Final = 2_000
"""The most by which a command's time may lie before its seal's."""

LEVEL: Final = 1
"""The level of replicated state that an upgrade seal activates. 0.3 has level 0. Level 1 adds the
market table, the positions and the ledger to checkpoints."""

MAX_LOGS: Final = 1_024
MAX_PROOFS: Final = 64
MAX_SEAL_BYTES: Final = 131_072

_SEAL_TAG = b"gossipbook/1 seal"
_VOTE_PREFIX = b"gossipbook/1 vote\0"
_LOG = Struct(">32sQ32s")
_QUESTION = Struct(">QIB32s")
_VOTE = Struct(">QIB32s32s64s")
VOTE_BYTES = _VOTE.size


class SealedLog(NamedTuple):
    """The length and head that a seal gives to one log."""

    author: PeerId
    length: int
    head_id: EntryId


@dataclass(frozen=True, slots=True)
class Seal:
    """The entries that become final together. ``time_ms`` is by its leader's clock. ``proofs`` are
    encoded fork proofs: the logs of these authors end with this seal."""

    number: int
    parent: SealId
    time_ms: int
    logs: tuple[SealedLog, ...]
    proofs: tuple[bytes, ...]
    id: SealId

    @property
    def not_before_ms(self) -> int:
        """The earliest time at which its commands count as given, which matters for orders that
        expire. So an order that expired long ago trades with no late command, however early that is
        dated."""
        return max(0, self.time_ms - MAX_BACKDATING_MS)

    def encode(self) -> bytes:
        return _encode(self.number, self.parent, self.time_ms, self.logs, self.proofs)

    @staticmethod
    def make(
        network_id: bytes,
        number: int,
        parent: SealId,
        time_ms: int,
        logs: Iterable[SealedLog],
        proofs: Iterable[bytes] = (),
    ) -> "Seal":
        """A seal with its id; logs and proofs are sorted here."""
        logs, proofs = tuple(sorted(logs)), tuple(sorted(proofs))
        data = _encode(number, parent, time_ms, logs, proofs)
        return Seal(number, parent, time_ms, logs, proofs, _id_of(network_id, data))

    @staticmethod
    def decode(data: bytes, network_id: bytes) -> "Seal":
        """The seal in ``data``. Raises EncodingError or ProtocolViolation."""
        fields: Any = decode(data, max_size=MAX_SEAL_BYTES)
        upgrade = None
        match fields:
            case [*covers, [level, int(since), bytes(digest)]] if level == LEVEL:
                fields, upgrade = covers, (since, digest)
        match fields:
            case [int(number), bytes(parent), int(time_ms), bytes(packed), *proofs]:
                pass
            case _:
                raise ProtocolViolation("a seal is [number, parent, time, logs, proofs...]")
        if number < 1 or len(parent) != 32 or not all(type(proof) is bytes for proof in proofs):
            raise ProtocolViolation(
                "a seal has a number from 1, a 32-byte parent, and byte strings"
            )
        try:
            logs = tuple(SealedLog(*log) for log in _LOG.iter_unpack(packed))
        except StructError:
            raise ProtocolViolation("the logs of a seal take 72 bytes each") from None
        authors = [log.author for log in logs]
        if authors != sorted(set(authors)) or list(proofs) != sorted(set(proofs)):
            raise ProtocolViolation("logs and proofs of a seal are sorted, each once")
        if len(logs) > MAX_LOGS or len(proofs) > MAX_PROOFS:
            raise ProtocolViolation(f"a seal names up to {MAX_LOGS} logs and {MAX_PROOFS} proofs")
        seal = Seal(number, SealId(parent), time_ms, logs, tuple(proofs), _id_of(network_id, data))
        if upgrade is None:
            return seal
        if len(upgrade[1]) != 32:
            raise ProtocolViolation("an upgrade seal ends with [level, since, a 32-byte digest]")
        return UpgradeSeal.of(seal, network_id, *upgrade)


@dataclass(frozen=True, slots=True)
class UpgradeSeal(Seal):
    """A seal that also activates ``LEVEL``. 0.3 cannot decode it, and so stops finalizing here.

    It names the positions at the latest checkpoint before it, which later checkpoints build on:
    their digest, and the checkpoint since which they count. It is a subclass because user-written
    stores pickle seals.
    """

    sums_since: int
    sums_digest: bytes

    def encode(self) -> bytes:
        fields: Any = decode(Seal.encode(self), max_size=MAX_SEAL_BYTES)
        return encode([*fields, [LEVEL, self.sums_since, self.sums_digest]])

    @staticmethod
    def of(seal: Seal, network_id: bytes, sums_since: int, sums_digest: bytes) -> "UpgradeSeal":
        """Return the upgrade seal that covers the same as ``seal``."""
        covers = seal.number, seal.parent, seal.time_ms, seal.logs, seal.proofs
        unnamed = UpgradeSeal(*covers, NO_SEAL, sums_since, sums_digest)
        return replace(unnamed, id=_id_of(network_id, unnamed.encode()))


def _encode(
    number: int, parent: SealId, time_ms: int, logs: Sequence[SealedLog], proofs: Sequence[bytes]
) -> bytes:
    return encode([number, parent, time_ms, b"".join([_LOG.pack(*log) for log in logs]), *proofs])


def _id_of(network_id: bytes, data: bytes) -> SealId:
    return SealId(hash_bytes(_SEAL_TAG, network_id, data))


class Vote(NamedTuple):
    """A witness's signed vote about one view of one seal number.

    ``value`` is the id of a seal, or NO_SEAL in a vote to skip the view.
    """

    number: int
    view: int
    kind: int
    value: SealId
    witness: PeerId
    signature: bytes = b""

    def signed_by(self, keypair: Keypair, network_id: bytes) -> "Vote":
        return self._replace(signature=keypair.sign(self._message(network_id)))

    def is_good(self, network_id: bytes) -> bool:
        """Whether the witness signed it. Takes about 60 us."""
        return _verify(self.witness, self._message(network_id), self.signature)

    def _message(self, network_id: bytes) -> bytes:
        return _VOTE_PREFIX + network_id + _QUESTION.pack(*self[:4])


@lru_cache(maxsize=4_096)
def _verify(witness: PeerId, message: bytes, signature: bytes) -> bool:
    """Cached, since a vote comes again in certificates, and at other peers of the process."""
    return verify(witness, message, signature)


def pack_votes(votes: Iterable[Vote]) -> bytes:
    """``VOTE_BYTES`` (141) a vote."""
    return b"".join([_VOTE.pack(*vote) for vote in votes])


def unpack_votes(data: bytes) -> tuple[Vote, ...]:
    """The votes in ``data``. Raises ProtocolViolation for an impossible vote."""
    try:
        votes = tuple(Vote(*fields) for fields in _VOTE.iter_unpack(data))
    except StructError:
        raise ProtocolViolation(f"votes take {VOTE_BYTES} bytes each") from None
    for vote in votes:
        if vote.number < 1 or vote.kind > STATE or (vote.kind == SKIP) != (vote.value == NO_SEAL):
            raise ProtocolViolation(
                "a vote accepts a seal, finds it final, skips a view, or names a state"
            )
    return votes


class FinalSeal(NamedTuple):
    """A seal with its certificate: votes of a quorum that find it final."""

    seal: Seal
    certificate: tuple[Vote, ...]

    def has_quorum(self, witnesses: Sequence[PeerId], quorum: int) -> bool:
        """Whether ``quorum`` of these witnesses voted for it. Signatures are not checked."""
        return len({vote.witness for vote in self.certificate} & set(witnesses)) >= quorum

    def is_certified(self, witnesses: Sequence[PeerId], quorum: int, network_id: bytes) -> bool:
        """Whether a quorum of these witnesses voted for it in one view."""
        question = self.seal.number, FINAL, self.seal.id
        return is_certificate(self.certificate, question, witnesses, quorum, network_id)


def is_certificate(
    votes: Sequence[Vote],
    question: tuple[int, int, bytes],
    witnesses: Sequence[PeerId],
    quorum: int,
    network_id: bytes,
) -> bool:
    """Whether a quorum of these witnesses voted for (number, kind, value) in one view, each once,
    and no other key did: so there are never more signatures to check than witnesses."""
    signers = {vote.witness for vote in votes}
    if not (quorum <= len(signers) == len(votes) and signers <= set(witnesses)):
        return False
    number, kind, value = question
    expected = number, votes[0].view, kind, value
    return all(vote[:4] == expected and vote.is_good(network_id) for vote in votes)


def with_final_votes(seals: Iterable[Seal], votes: Iterable[Vote]) -> Iterator[FinalSeal]:
    """The seals with the votes that find them final, in the order of their numbers. Whether these
    are a quorum is still to be checked."""
    by_id = {seal.id: seal for seal in seals}
    equal: dict[tuple[int, int, SealId], dict[PeerId, Vote]] = {}
    for vote in votes:
        if vote.kind == FINAL:
            equal.setdefault((vote.number, vote.view, vote.value), {})[vote.witness] = vote
    for (_, _, value), voters in sorted(equal.items()):
        if value in by_id:
            yield FinalSeal(by_id[value], tuple(voters.values()))


def quorum_of(count: int, *, majority: bool = False) -> int:
    """The number of witnesses, of ``count``, whose votes decide: all but the liars that the network
    bears (fewer than a third), or more than half if none lies."""
    return count // 2 + 1 if majority else count - (count - 1) // 3


def votes_needed(genesis: Genesis, witnesses: Sequence[PeerId]) -> int:
    """The number of these witnesses whose votes decide in a network."""
    return quorum_of(len(witnesses), majority=genesis.quorum == "majority")
