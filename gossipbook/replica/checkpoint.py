"""All history up to a seal, summed up by value: a peer that has it needs nothing older.

Every peer makes a checkpoint after the same seals, and forgets the same things there. The witnesses
sign its root, so a newcomer can take it from any peer. It travels and is checked in chunks::

    contents = sizes of the parts, hash of each chunk
    root     = BLAKE3(number, witnesses, hash of the contents)
    parts    = logs and members; each market; from the upgrade seal on, ``extension.py``

The chain of those checkpoints at which the witnesses changed leads from the genesis, which is
checkpoint 0, to the latest one: each is signed by the witnesses that the one before names.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from struct import Struct
from typing import Any, Final, NamedTuple

from gossipbook.book.digest import decode_totals
from gossipbook.book.outcomes import NO_TOTALS, Totals
from gossipbook.book.snapshot import decode_market
from gossipbook.encoding import Encodable, decode, encode
from gossipbook.errors import EncodingError, ProtocolViolation, UsageError
from gossipbook.genesis import MAX_REVISIONS, Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.log.author_log import LogBegin
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.entry import EntryId
from gossipbook.log.fork import ForkProof
from gossipbook.log.seal import (
    NO_SEAL,
    STATE,
    SealId,
    Vote,
    is_certificate,
    pack_votes,
    unpack_votes,
    votes_needed,
)
from gossipbook.merkle import hash_bytes
from gossipbook.replica.calls import Call, pack_calls, unpack_calls
from gossipbook.replica.extension import MARKER, Extension
from gossipbook.replica.membership import Membership, decode_change
from gossipbook.replica.rescale import Units
from gossipbook.replica.trade_sums import TradeSums

CHUNK_BYTES: Final = 32_768
"""On a link of 16 kB/s one takes 2 s, in which nothing else is heard of it."""

MAX_CHUNKS: Final = 7_000
"""229 MB, of some 2 million resting orders: the contents then just fit a frame."""

MAX_CONTENTS_BYTES: Final = 250_000

_LOG = Struct(">32sQ32sQB")


class CarriedLog(NamedTuple):
    """The sealed length of a log, and whether it ended there."""

    author: PeerId
    begin: LogBegin
    is_closed: bool


@dataclass(frozen=True, slots=True)
class CarriedState:
    """The first part of a checkpoint: everything but the markets. ``proofs`` show why logs were
    closed, but for those of authors that were removed. ``before`` is the root of the checkpoint
    before, so that a root stands for all of history. ``calls`` are those that are remembered."""

    seal_id: SealId
    time_ms: int
    before: bytes
    membership: Membership
    logs: tuple[CarriedLog, ...]
    calls: tuple[Call, ...]
    proofs: tuple[ForkProof, ...]

    def encode(self) -> bytes:
        membership = self.membership
        logs = b"".join(
            [
                _LOG.pack(author, begin.length, begin.head_id, begin.hlc + 1, is_closed)
                for author, begin, is_closed in self.logs
            ]
        )
        members: list[Encodable] = (
            [] if membership.members is None else [b"".join(membership.members)]
        )
        return encode(
            [
                self.seal_id,
                self.time_ms,
                self.before,
                b"".join(membership.witnesses),
                members,
                [witness + change for witness, change in membership.approvals],
                logs,
                pack_calls(self.calls),
                *[proof.encode() for proof in self.proofs],
            ]
        )

    @staticmethod
    def decode(data: bytes, genesis: Genesis) -> "CarriedState":
        """Raises RemoteError."""
        fields: Any = decode(data, max_size=len(data))
        match fields:
            case [
                bytes(seal_id),
                int(time_ms),
                bytes(before),
                bytes(witnesses),
                [*members],
                [*approvals],
                bytes(logs),
                bytes(calls),
                *proofs,
            ] if len(members) <= 1 and all(type(data) is bytes for data in (*approvals, *proofs)):
                pass
            case _:
                raise EncodingError("the first part of a checkpoint has eight fields or more")
        membership = Membership(
            split_keys(witnesses),
            split_keys(members[0]) if members else None,
            genesis.quorum == "majority",
            tuple((PeerId(approval[:32]), approval[32:]) for approval in approvals),
        )
        for _, change in membership.approvals:
            decode_change(change)
        found = tuple(ForkProof.decode(proof, genesis.network_id) for proof in proofs)
        carried = tuple(_unpack_logs(logs))
        known = unpack_calls(calls)
        return CarriedState(SealId(seal_id), time_ms, before, membership, carried, known, found)


def _unpack_logs(packed: bytes) -> Iterator[CarriedLog]:
    if len(packed) % _LOG.size:
        raise EncodingError(f"the logs of a checkpoint take {_LOG.size} bytes each")
    for author, length, head, hlc, is_closed in _LOG.iter_unpack(packed):
        yield CarriedLog(PeerId(author), LogBegin(length, EntryId(head), hlc - 1), bool(is_closed))


class Contents(NamedTuple):
    """The measure of a checkpoint's parts: their sizes, and the hash of each
    chunk, part after part."""

    sizes: tuple[int, ...]
    hashes: tuple[bytes, ...]

    def encode(self) -> bytes:
        return encode([list(self.sizes), b"".join(self.hashes)])

    @staticmethod
    def decode(data: bytes) -> "Contents":
        """Raises RemoteError."""
        fields: Any = decode(data, max_size=MAX_CONTENTS_BYTES)
        match fields:
            case [[*sizes], bytes(packed)] if all(type(size) is int for size in sizes):
                hashes = tuple(packed[at : at + 32] for at in range(0, len(packed), 32))
                contents = Contents(tuple(sizes), hashes)
                if sum(map(_chunk_count, contents.sizes)) == len(hashes) <= MAX_CHUNKS:
                    return contents
        raise ProtocolViolation("contents that no checkpoint has")

    def joined(self, chunks: Sequence[bytes]) -> tuple[bytes, ...]:
        """The parts that all chunks make."""
        parts, at = [], 0
        for size in self.sizes:
            end = at + _chunk_count(size)
            parts.append(b"".join(chunks[at:end]))
            at = end
        return tuple(parts)


def _chunk_count(size: int) -> int:
    return -(-size // CHUNK_BYTES)


class Vouched(NamedTuple):
    """The proof of a checkpoint: votes of the witnesses who decided on its seal.

    ``witnesses`` decide on what comes after it. The votes may be left out if no peer needs them any
    more.
    """

    number: int
    witnesses: tuple[PeerId, ...]
    contents_hash: bytes
    votes: tuple[Vote, ...] = ()

    @staticmethod
    def first(genesis: Genesis) -> "Vouched":
        """The checkpoint with which a network begins; the genesis itself proves it."""
        if (before := genesis.continues) is None:
            return Checkpoint.of(genesis).vouched
        return Vouched(before.number, genesis.witnesses, before.contents_hash)

    def root(self, network_id: bytes) -> bytes:
        witnesses = b"".join(self.witnesses)
        number = self.number.to_bytes(8, "big")
        return hash_bytes(_ROOT_TAG, network_id, number, witnesses, self.contents_hash)

    def name(self, network_id: bytes) -> str:
        """``number:root``, as ``parse_checkpoint`` reads it."""
        return f"{self.number}:{self.root(network_id).hex()}"

    def is_certified(self, genesis: Genesis, witnesses: Sequence[PeerId]) -> bool:
        """Whether a quorum of these witnesses signed it."""
        question = self.number, STATE, self.root(genesis.network_id)
        quorum = votes_needed(genesis, witnesses)
        return is_certificate(self.votes, question, witnesses, quorum, genesis.network_id)

    def encode(self) -> bytes:
        witnesses = b"".join(self.witnesses)
        return encode([self.number, witnesses, self.contents_hash, pack_votes(self.votes)])

    @staticmethod
    def decode(data: bytes) -> "Vouched":
        """Raises RemoteError."""
        match decode(data, max_size=MAX_VOUCHED_BYTES):
            case [int(number), bytes(witnesses), bytes(contents), bytes(votes)] if (
                len(contents) == 32
            ):
                return Vouched(number, split_keys(witnesses), contents, unpack_votes(votes))
        raise EncodingError("a vouched checkpoint is [number, witnesses, hash, votes]")


def proven(known: Iterable[Vouched], genesis: Genesis) -> list[Vouched]:
    """The checkpoints that prove each other, of those known: each was signed by the witnesses that
    the one before names. They begin with the genesis, or with one that was taken on trust."""
    chain: list[Vouched] = []
    for vouched in known:
        if vouched.votes and chain and not vouched.is_certified(genesis, chain[-1].witnesses):
            chain.clear()
        chain.append(vouched)
    return chain


_ROOT_TAG = b"gossipbook/1 checkpoint"
MAX_VOUCHED_BYTES: Final = 8_192


@dataclass(frozen=True)
class Checkpoint:
    """The state after seal ``number``, in parts. ``signers`` decided on that seal, and sign it.
    ``beside`` is what a peer stores with it for itself (``replica/pruned.py``); no root covers
    it."""

    number: int
    witnesses: tuple[PeerId, ...]
    parts: tuple[bytes, ...]
    signers: tuple[PeerId, ...] = ()
    beside: bytes = field(default=b"", compare=False)

    @staticmethod
    def of(genesis: Genesis) -> "Checkpoint":
        """As a network begins that continues no other: checkpoint 0."""
        state = CarriedState(NO_SEAL, 0, bytes(32), Membership.of(genesis), (), (), ())
        markets = [b""] * len(genesis.origin.markets)
        return Checkpoint(0, genesis.witnesses, (state.encode(), *markets))

    def state(self, genesis: Genesis) -> CarriedState:
        """Raises RemoteError if the parts are none."""
        return CarriedState.decode(self.parts[0], genesis)

    def check(self, genesis: Genesis) -> None:
        """Whether all parts can be read. Raises RemoteError."""
        self.state(genesis)
        network = self.network(genesis)
        if len(self.market_parts) != len(network.markets):
            raise EncodingError(f"a checkpoint of {len(self.market_parts)} markets")
        for part in filter(None, self.market_parts):
            decode_market(part)
        if (extension := self.extension) is not None:
            TradeSums.decode(extension.sums, network)
            ends = [roots[-1].span.end if roots else first for first, _, roots in extension.ledgers]
            if ends != [totals.trades for totals in self.totals]:
                raise EncodingError("a checkpoint whose ledger does not end with its last trade")

    @cached_property
    def extension(self) -> Extension | None:
        """None before the upgrade seal. Raises EncodingError."""
        return Extension.decode(self.parts[-1]) if self._is_extended else None

    def extended(self, extension: Extension) -> "Checkpoint":
        """Return it with this last part, which need not be decoded again: that would take a tenth
        of a second for each revision with a large table of funds."""
        checkpoint = replace(self, parts=(*self.parts, extension.encode()))
        vars(checkpoint)["extension"] = extension
        return checkpoint

    @property
    def _is_extended(self) -> bool:
        return len(self.parts) > 1 and self.parts[-1].startswith(MARKER)

    @property
    def market_parts(self) -> tuple[bytes, ...]:
        """The part of each market, empty for one that has had no command."""
        return self.parts[1:-1] if self._is_extended else self.parts[1:]

    def network(self, genesis: Genesis) -> Genesis:
        """Return the network with the markets of this checkpoint. Raises EncodingError."""
        later = self.extension.revisions if self.extension else ()
        try:
            network = genesis.with_revisions(later)
            latest: dict[str, Market] = {}
            for market in network.revisions if later else ():
                Units.between(latest.get(market.symbol, market), market)
                latest[market.symbol] = market
        except UsageError as error:
            raise EncodingError(f"a checkpoint with invalid market revisions: {error}") from None
        if len(network.revisions) > MAX_REVISIONS:
            raise EncodingError(f"a checkpoint with more than {MAX_REVISIONS} market revisions")
        return network

    @cached_property
    def begins(self) -> dict[PeerId, LogBegin]:
        """The length and head from which each log goes on."""
        *_, logs = decode(self.parts[0], max_size=len(self.parts[0]))[:7]  # type: ignore[index]
        return {author: begin for author, begin, _ in _unpack_logs(logs)}  # type: ignore[arg-type]

    @cached_property
    def calls(self) -> tuple[Call, ...]:
        """The calls that are remembered."""
        fields: Any = decode(self.parts[0], max_size=len(self.parts[0]))
        return unpack_calls(fields[7])

    @cached_property
    def totals(self) -> list[Totals]:
        """The totals of each market since it began."""
        totals = []
        for part in self.market_parts:
            fields: Any = decode(part, max_size=len(part)) if part else None
            totals.append(decode_totals(fields[0]) if fields else NO_TOTALS)
        return totals

    @property
    def traded(self) -> list[tuple[int, int]]:
        """(lots, price x lots) that were traded in each market since it began."""
        return [(totals.lots, totals.notional) for totals in self.totals]

    @cached_property
    def latest_entry_ms(self) -> int:
        """The time of the newest entry that it covers."""
        return hlc_milliseconds(max([begin.hlc for begin in self.begins.values()] + [0]))

    @cached_property
    def contents(self) -> Contents:
        hashes = tuple(map(chunk_hash, self._chunks()))
        return Contents(tuple(map(len, self.parts)), hashes)

    @cached_property
    def vouched(self) -> Vouched:
        """The content that its signers sign, without their votes."""
        return Vouched(self.number, self.witnesses, contents_hash(self.contents.encode()))

    def chunk(self, index: int) -> bytes | None:
        """The chunk with this number, if there is one."""
        for part in self.parts:
            count = _chunk_count(len(part))
            if index < count:
                return part[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES]
            index -= count
        return None

    def _chunks(self) -> Iterator[bytes]:
        for part in self.parts:
            for at in range(0, len(part), CHUNK_BYTES):
                yield part[at : at + CHUNK_BYTES]

    def encode(self) -> bytes:
        """For a store."""
        keys = [b"".join(keys) for keys in (self.witnesses, self.signers)]
        beside: list[Encodable] = [[self.beside]] if self.beside else []
        return encode([self.number, *keys, *self.parts, *beside])

    @staticmethod
    def decode(data: bytes) -> "Checkpoint":
        """Raises RemoteError."""
        fields: Any = decode(data, max_size=len(data))
        match fields:
            case [int(number), bytes(witnesses), bytes(signers), bytes(first), *parts]:
                keys = split_keys(witnesses), split_keys(signers)
                beside = b""
                match parts:  # stores of format 4 have nothing beside it
                    case [*parts, [bytes(beside)]]:
                        pass
                if all(type(part) is bytes for part in parts):
                    return Checkpoint(number, keys[0], (first, *parts), keys[1], beside)
        raise EncodingError("a checkpoint is [number, witnesses, signers, part, ..., [beside]]")


def parse_checkpoint(text: str) -> tuple[int, bytes]:
    """Number and root in ``number:root``. Raises UsageError."""
    number, _, root = text.strip().partition(":") if isinstance(text, str) else ("", "", "")
    if not (number.isascii() and number.isdigit() and _ROOT.fullmatch(root)):
        raise UsageError(
            f"checkpoint={text!r:.100}; give what another peer's `checkpoint` says: a number, a "
            "colon and 64 hex digits"
        )
    return int(number), bytes.fromhex(root)


_ROOT = re.compile("[0-9a-f]{64}")


def chunk_hash(chunk: bytes) -> bytes:
    return hash_bytes(b"gossipbook/1 chunk", chunk)


def contents_hash(encoded: bytes) -> bytes:
    return hash_bytes(b"gossipbook/1 contents", encoded)


def split_keys(packed: Any) -> tuple[PeerId, ...]:
    """Keys that stand one after the other. Raises EncodingError."""
    if type(packed) is not bytes or len(packed) % 32:
        raise EncodingError("keys take 32 bytes each")
    return tuple(PeerId(packed[at : at + 32]) for at in range(0, len(packed), 32))
