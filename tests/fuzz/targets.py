"""The fuzz targets: a plain function for each way in which strangers' bytes come in.

A target takes any bytes and asserts what the code behind promises about them; "it does not crash"
is the least of it. What is accepted has to be written again in the same bytes, what is refused has
to be refused with the error that ends a link, and what is kept has to stay in proportion to what
came. Hypothesis drives the targets in CI (``test_targets``), atheris by the hour (``__main__``).
"""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

from fuzz import ledger_targets, script
from fuzz.draws import Draws
from reference.authors import GENESIS

from gossipbook.book.commands import LimitOrder
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Placement, decode_calls, encode_payload
from gossipbook.continuation.last_word import LastWord
from gossipbook.encoding import decode, encode
from gossipbook.errors import (
    BadSignature,
    EncodingError,
    InvalidEntry,
    ProtocolViolation,
    RemoteError,
    StoreError,
    UsageError,
)
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import (
    NO_ENTRY,
    Entry,
    EntryId,
    Header,
    decode_run,
    encode_run,
    pack_names,
    restore_entry,
)
from gossipbook.log.fork import ForkProof, fork_seq
from gossipbook.log.seal import FinalSeal, Seal, UpgradeSeal, pack_votes, unpack_votes
from gossipbook.protocol.messages import decode_message, encode_message
from gossipbook.replica.listing import decode_listing
from gossipbook.replica.revising import revised
from gossipbook.services.web.decoding import decode_body
from gossipbook.services.web.requests import NewOrder
from gossipbook.storage.tape import TapeReader, TapeSeal, write_tape
from gossipbook.transport.address import MAX_ADDRESS_BYTES, believed, parse
from gossipbook.transport.framing import HEAD_BYTES, FrameReader, framed
from gossipbook.transport.handshake import (
    Hello,
    check_hello,
    decode_hello,
    decode_proof,
    encode_proof,
    encode_refusal,
    refusal_in,
    refusal_of,
)

MAX_BYTES = 1 << 20
NETWORK = GENESIS.network_id
AUTHOR = PeerId(NETWORK)  # any 32 bytes

ANOTHER_NETWORK = Genesis("another", GENESIS.markets)

KEPT_PER_BYTE = 80
"""An empty array is one byte on the wire; in memory it is a list (56) and a place in one (8)."""

KEPT_AT_LEAST = 4_096


def encoding(data: bytes) -> None:
    """Strict CBOR: one encoding an item, memory in proportion, and no other error."""
    try:
        item = decode(data, max_size=MAX_BYTES)
    except EncodingError:
        return
    assert encode(item) == data, "what is accepted is not what would be written"
    check_size(item, data)


def message(data: bytes) -> None:
    """Frames: whatever the sender breaks ends its link, and nothing else."""
    try:
        said = decode_message(data, max_size=MAX_BYTES)
    except RemoteError:
        return
    assert encode_message(said) == data, "what is accepted is not what would be written"
    check_size(said, data)


def run(data: bytes) -> None:
    """Runs of entries: consecutive, chained, and the same bytes again."""
    decode_run.cache_clear()
    try:
        entries = decode_run(data, NETWORK)
    except (EncodingError, InvalidEntry):
        return
    assert encode_run(entries) == data, "what is accepted is not what would be written"
    for at, entry in enumerate(entries):
        assert entry.header.id(NETWORK) == entry.id, "an id is not that of its header"
        assert Header.decode(entry.header.encode()) == entry.header
        starts = (entry.seq == 0, entry.prev == NO_ENTRY)
        assert starts in ((True, True), (False, False)), "it starts a log after another entry"
        if at:
            before = entries[at - 1]
            assert (entry.author, entry.seq) == (before.author, before.seq + 1)
            assert entry.prev == before.id, "a run whose entries are not a chain"


def proof(data: bytes) -> None:
    """Fork proofs: evidence whatever the order of the two, and believed only if it is signed."""
    try:
        found = ForkProof.decode(data, NETWORK)
    except (EncodingError, InvalidEntry):
        return
    first, second = found.first.header, found.second.header
    assert {first.author, second.author} == {found.author}, "a proof about somebody else"
    assert fork_seq(NETWORK, second, first) == fork_seq(NETWORK, first, second) == found.seq
    assert min(first.seq, second.seq) == found.seq
    assert ForkProof.decode(found.encode(), NETWORK) == found, "what is kept cannot be read again"
    with suppress(BadSignature):
        found.check(NETWORK)
        assert len(found.first.signature) == len(found.second.signature) == 64


def genesis(data: bytes) -> None:
    """Network files: equal bytes, equal network."""
    try:
        found = Genesis.decode(data)
    except EncodingError:
        return
    assert found.encode() == data, "what is accepted is not what would be written"
    members = None if found.members is None else found.members[::-1]
    again = Genesis(
        found.name,
        list(found.markets),
        members,
        found.start,
        witnesses=found.witnesses[::-1],
        quorum=found.quorum,
        checkpoint_every=found.checkpoint_every,
        continues=found.continues,
    )
    assert again.network_id == found.network_id, "one network has two names"


def listing(data: bytes) -> None:
    """Approvals of a market: one market, one approval, and a market that an engine can take."""
    try:
        market, base, is_legacy = decode_listing(data)
    except EncodingError:
        return
    fields = (
        [3, market.fields()] if is_legacy else [4, market.fields(), 0 if base is None else base + 1]
    )
    assert encode(fields) == data, "what is accepted is not what would be written"
    try:
        begin = revised(ledger_targets.TRADED, ledger_targets.FUNDED, market, sealed_ms=9_000)
    except UsageError:
        begin = b""  # it does not fit, and is tried as a new symbol
    engine = MatchingEngine(market, begin=begin)
    engine.apply((ledger_targets.OWNER, 1, 0), Placement(0, 0, 1, 1, 0), 9_000)
    assert engine.events(engine.position - 1) and engine.carried()
    assert min(engine.available(ledger_targets.OWNER) or [0]) >= 0, "a listing overdraws a member"


def word(data: bytes) -> None:
    """Last words, as people paste them."""
    try:
        found = LastWord.parse(data.decode(errors="replace"))
    except UsageError:
        return
    assert LastWord.parse(str(found)) == found, "what is printed cannot be read again"
    assert not found.is_good(NETWORK), "nobody signed it"


def payload(data: bytes) -> None:
    """Orders: what is valid for few markets is valid for more, and means the same."""
    try:
        instructions, client_ids = decode_calls(data, 2)
    except EncodingError:
        return
    again = encode_payload(instructions, client_ids or None)
    assert again == data, "what is accepted is not what would be written"
    assert decode_calls(data, 3) == (instructions, client_ids)
    assert all(order.market < 2 for order in instructions), "an order in no market"


def row(data: bytes) -> None:
    """Rows of a damaged store: an entry as it would be on the wire, or none."""
    draws = Draws(data)
    seq = draws.below(3) if draws.below(4) else draws.bits(64)
    prev = EntryId(draws.bits(256).to_bytes(32, "big")) if draws.below(2) else NO_ENTRY
    named = pack_names([(PeerId(draws.take(32)), draws.below(3))] if draws.below(2) else [])
    hlc, kind, names, payload_, signature = (
        _wrong_part(draws) if draws.below(8) == 1 else right
        for right in (draws.bits(63), 0, named, draws.take(draws.below(100)), bytes(64))
    )
    try:
        entry = restore_entry(NETWORK, AUTHOR, seq, prev, hlc, kind, names, payload_, signature)
    except InvalidEntry:
        return
    (again,) = decode_run(encode_run([entry]), NETWORK)
    assert (again.id, again.signature) == (entry.id, entry.signature)
    assert (again.hlc, pack_names(again.names), again.payload) == (hlc, names, payload_)


def _wrong_part(draws: Draws) -> object:
    return draws.choice([None, "text", 1.5, -1, 1 << 63, 7, b"bytes", bytes(65_537)])


def tape(data: bytes) -> None:
    """Tapes: whole and in order, or a StoreError."""
    try:
        reader = TapeReader(io.BytesIO(data))
        items = list(reader.read())
    except StoreError as error:
        assert "tape" in str(error), f"an error that does not name the tape: {error}"
        return
    entries = [item for item in items if isinstance(item, Entry)]
    assert reader.end is not None and reader.end.entries == len(entries)
    for covers_all_before, group in groupby(items, key=lambda item: isinstance(item, TapeSeal)):
        if not covers_all_before:
            part = [item for item in group if isinstance(item, Entry)]
            in_order = sorted(part, key=lambda entry: entry.merge_key or ())
            assert part == in_order, "what is read is not in merge order"
    seals = [FinalSeal(*item[:2]) for item in items if isinstance(item, TapeSeal)]
    copy, root, begin = io.BytesIO(), reader.end.book_root, reader.checkpoint
    write_tape(copy, reader.genesis, entries, seals=seals, checkpoint=begin, book_root=root)
    is_upgraded = begin.extension or any(isinstance(seal, UpgradeSeal) for seal, _ in seals)
    first_line = b"gossipbook tape 3\n" if is_upgraded else b"gossipbook tape 2\n"
    assert copy.getvalue().startswith(first_line), "a tape names the wrong format"
    again = TapeReader(io.BytesIO(copy.getvalue()))
    assert again.checkpoint == begin
    assert [entry.id for entry in again.entries()] == [entry.id for entry in entries]


def seal(data: bytes) -> None:
    """Seals and votes: one form each."""
    with suppress(EncodingError, ProtocolViolation):
        found = Seal.decode(data, NETWORK)
        assert found.encode() == data, "what is accepted is not what would be written"
        parts = found.number, found.parent, found.time_ms, found.logs, found.proofs
        made = plain = Seal.make(NETWORK, *parts)
        if isinstance(found, UpgradeSeal):
            made = UpgradeSeal.of(plain, NETWORK, found.sums_since, found.sums_digest)
            assert len(found.sums_digest) == 32 and found.id != plain.id
        assert made == found, "logs or proofs out of order"
    with suppress(ProtocolViolation):
        votes = unpack_votes(data)
        assert pack_votes(votes) == data, "what is accepted is not what would be written"


def handshake(data: bytes) -> None:
    """First frames on a connection: hello, proof or refusal, one of them at most."""
    meanings = 0
    with suppress(EncodingError):
        hello = decode_hello(data)
        meanings += 1
        assert hello.encode() == data, "what is accepted is not what would be written"
        _judge(hello)
    with suppress(EncodingError):
        assert encode_proof(decode_proof(data)) == data
        meanings += 1
    with suppress(EncodingError):
        refusal = refusal_in(data, GENESIS)
        if refusal is not None:
            meanings += 1
            _, reason, network_id = decode(data, max_size=MAX_BYTES)  # type: ignore[misc]
            assert encode_refusal(reason, network_id) == data  # type: ignore[arg-type]
    assert meanings <= 1, "a frame with two meanings"


def _judge(hello: Hello) -> None:
    """Both sides judge a hello alike, and whoever is refused is told why."""
    for network in (GENESIS, script.MEMBERS_ONLY):
        is_welcome = network.is_member(hello.peer_id)
        refusal = refusal_of(hello, network, is_welcome=is_welcome)
        try:
            check_hello(hello, network, is_welcome=is_welcome)
        except RemoteError:
            assert refusal is not None, "refused without being told"
            assert refusal_in(refusal, ANOTHER_NETWORK) is not None
        else:
            assert refusal is None, "told that it is refused, and is not"


def framing(data: bytes) -> None:
    """Streams: cut anywhere they give the same frames, and no more than one too many is held."""
    draws = Draws(data)
    limit_bytes = 1 + draws.below(64)
    cuts = [draws.below(70) for _ in range(draws.below(16))]
    all_at_once = [bool(draws.below(2)) for _ in range(len(cuts) + 1)]
    stream = draws.take(len(data))
    frames, refused = _frames_of([stream], limit_bytes, [True])
    pieces, start = [], 0
    for cut in cuts:
        pieces.append(stream[start : start + cut])
        start += cut
    pieces.append(stream[start:])
    cut_frames, cut_refused = _frames_of(pieces, limit_bytes, all_at_once)
    assert (cut_frames, cut_refused) == (frames, refused), "it matters where a stream is cut"
    assert stream.startswith(framed(frames))
    assert all(len(frame) <= limit_bytes for frame in frames), "a frame that is too long"
    rest = stream[len(framed(frames)) :]
    if refused:
        assert int.from_bytes(rest[:HEAD_BYTES], "big") > limit_bytes
    elif len(rest) >= HEAD_BYTES:
        assert len(rest) < HEAD_BYTES + int.from_bytes(rest[:HEAD_BYTES], "big")


def _frames_of(
    pieces: list[bytes], limit_bytes: int, all_at_once: list[bool]
) -> tuple[list[bytes], bool]:
    """The frames of a stream that comes in these pieces; and whether one was refused."""
    reader = FrameReader(limit_bytes)
    frames: list[bytes] = []
    for piece, take_all in zip(pieces, all_at_once, strict=True):
        reader.feed(piece)
        if take_all:
            with suppress(RemoteError):  # those before the one that is too long are still there
                frames += reader.all_frames()
        try:
            while (frame := reader.next_frame()) is not None:
                frames.append(frame)
        except RemoteError:
            return frames, True
        assert len(reader._buffer) < HEAD_BYTES + limit_bytes, "more than a frame is held"
        assert reader.is_inside == bool(reader._buffer)
    return frames, False


def address(data: bytes) -> None:
    """Claimed addresses: what is believed names a host and a port, and is believed again."""
    seen = ("198.51.100.7", "127.0.0.1", "2001:db8::7", "fe80::1%eth0")[len(data) % 4]
    found = believed(data, seen)
    if found is None:
        return
    named = parse(found.decode())
    assert not named.is_wildcard and 1 <= named.port <= 65_535
    assert str(named).encode() == found, "one address, written in two ways"
    assert believed(found, seen) == found, "believed once and not again"
    assert len(found) <= MAX_ADDRESS_BYTES, "an address that no message may hold"


def web_order(data: bytes) -> None:
    """Orders over HTTP: what is accepted means the same when it is written plainly."""
    try:
        order = decode_body(data, NewOrder).command()
    except UsageError:
        return
    fields = {"market": order.market, "side": order.side, "quantity": f"{order.quantity:f}"}
    if isinstance(order, LimitOrder):
        fields |= {"price": f"{order.price:f}", "time_in_force": order.time_in_force}
        fields |= {"post_only": order.post_only}
        if order.expires is not None:
            fields["expires_s"] = order.expires.total_seconds()
    else:
        fields["type"] = "market"
    assert decode_body(json.dumps(fields).encode(), NewOrder).command() == order


def protocol(data: bytes) -> None:
    """The protocol object: the bytes are a script of inputs to two honest peers (``script``)."""
    script.play(data)


class Target(NamedTuple):
    """A function to fuzz, the longest input it is given, and its share of all inputs."""

    run: Callable[[bytes], None]
    max_bytes: int
    per_mille: int


TARGETS: dict[str, Target] = {
    "encoding": Target(encoding, 2_100, 100),
    "message": Target(message, 2_100, 180),
    "run": Target(run, 1_024, 60),
    "seal": Target(seal, 1_024, 20),
    "proof": Target(proof, 640, 60),
    "genesis": Target(genesis, 512, 60),
    "listing": Target(listing, 256, 20),
    "word": Target(word, 320, 20),
    "payload": Target(payload, 512, 70),
    "row": Target(row, 512, 20),
    "tape": Target(tape, 4_096, 40),
    "handshake": Target(handshake, 512, 60),
    "framing": Target(framing, 512, 50),
    "address": Target(address, 160, 30),
    "web_order": Target(web_order, 256, 30),
    "rows": Target(ledger_targets.rows, 1_024, 30),
    "block": Target(ledger_targets.block, 1_024, 20),
    "extension": Target(ledger_targets.extension, 1_024, 20),
    "checkpoint": Target(ledger_targets.checkpoint, 2_048, 20),
    "beside": Target(ledger_targets.beside, 1_024, 20),
    "holdings": Target(ledger_targets.holdings, 512, 10),
    "missed": Target(ledger_targets.missed, 512, 20),
    "revisions": Target(ledger_targets.revisions, 256, 10),
    "salvage": Target(ledger_targets.salvage, 512, 10),
    "protocol": Target(protocol, 512, 50),
}
"""By name. The shares add up to a thousand."""


# -------------------------------------------------------------------- helpers


def check_size(value: object, data: bytes) -> None:
    """What was made of the bytes takes memory in proportion to them."""
    kept = deep_size(value)
    limit = KEPT_AT_LEAST + KEPT_PER_BYTE * len(data)
    assert kept <= limit, f"{len(data)} bytes became {kept}; at most {limit} are allowed"


def deep_size(value: object) -> int:
    """Bytes of memory of a value made of sequences, bytes and integers."""
    own = sys.getsizeof(value)
    if isinstance(value, list | tuple):
        return own + sum(map(deep_size, value))
    return own
