"""The fuzz targets: one function for each entry point of untrusted bytes.

A target takes arbitrary bytes, and asserts more than the absence of crashes. Accepted input must
re-encode to the same bytes, rejected input must raise the expected error type, and memory use must
be proportional to the input size. Hypothesis drives the targets in CI (``test_targets``), and
atheris in long runs (``campaign.py``).
"""

import io
import json
import re
import sys
import tomllib
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from itertools import groupby
from typing import NamedTuple

from campaigns.fuzz import ledger_targets, script
from campaigns.fuzz.draws import Draws
from reference.approvals import meaning_of
from reference.authors import GENESIS
from reference.families import is_label
from reference.matching import NaiveMarket
from support.approvals import decoded_meaning
from support.geneses import with_witness_terms

from gossipbook.book.annotated import decode_entry
from gossipbook.book.commands import LimitOrder
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement, decode_calls, encode_payload
from gossipbook.errors import (
    BadSignature,
    EncodingError,
    InvalidEntry,
    ProtocolViolation,
    RemoteError,
    StoreError,
    UsageError,
)
from gossipbook.finality.continuation.last_word import LastWord
from gossipbook.finality.messages import decode_message, encode_message
from gossipbook.finality.replica.revisions.revising import revised
from gossipbook.finality.replica.roster import Roster
from gossipbook.genesis import Genesis
from gossipbook.genesis.member_names import is_member_name, normalized_name
from gossipbook.identity import PeerId
from gossipbook.log.entry import (
    KIND_ANNOTATED,
    NO_ENTRY,
    Entry,
    EntryId,
    Header,
    decode_run,
    encode_run,
    pack_dependencies,
    restore_entry,
)
from gossipbook.log.fork import ForkProof, fork_seq
from gossipbook.log.seal import FinalSeal, Seal, UpgradeSeal, pack_votes, unpack_votes
from gossipbook.peer.final.invitation import Invitation
from gossipbook.replica.approval_payload import (
    LegacyListing,
    SignedListing,
    decode_approval,
    decode_statements,
    encode_change,
    encode_statements,
)
from gossipbook.replica.directory import find_member
from gossipbook.replica.member_changes import MemberChange
from gossipbook.services.web.decoding import decode_body
from gossipbook.services.web.requests import NewOrder
from gossipbook.storage.sqlite.cache_file import MARK, read_cache, write_cache
from gossipbook.storage.tape import TapeReader, TapeSeal, write_tape
from gossipbook.transport.address import MAX_ADDRESS_BYTES, dial_address_of, parse
from gossipbook.transport.framing import HEAD_BYTES, FrameReader, framed
from gossipbook.transport.handshake import (
    Hello,
    check_hello,
    decode_hello,
    decode_proof,
    encode_proof,
    encode_refusal,
    is_knock,
    refusal_in,
    refusal_of,
)
from gossipbook.transport.join_frames import Knock, Request, decode_frame, encode_frame
from gossipbook.util.encoding import decode, encode
from gossipbook.util.text import check_nesting
from gossipbook.util.times import parse_time
from gossipbook.util.toml import parse_table

MAX_BYTES = 1 << 20
NETWORK = GENESIS.network_id
AUTHOR = PeerId(NETWORK)  # any 32 bytes

CACHE_STAMP = b"stamp"

ANOTHER_NETWORK = Genesis("another", GENESIS.markets)

MEMORY_PER_BYTE = 80
"""The memory that decoding may use per input byte. An empty array takes 1 byte on the wire, but 56
in memory plus 8 for the reference to it.
"""

MEMORY_BASE_BYTES = 4_096


def encoding(data: bytes) -> None:
    """Check that CBOR decoding is canonical, uses bounded memory, and raises only EncodingError."""
    try:
        item = decode(data, max_size=MAX_BYTES)
    except EncodingError:
        return
    assert encode(item) == data, "accepted a non-canonical encoding"
    check_size(item, data)


def message(data: bytes) -> None:
    """Check that message decoding is canonical, uses bounded memory, and raises only
    RemoteError."""
    try:
        decoded = decode_message(data, max_size=MAX_BYTES)
    except RemoteError:
        return
    assert encode_message(decoded) == data, "accepted a non-canonical encoding"
    check_size(decoded, data)


def run(data: bytes) -> None:
    """Check that a run of entries is canonical, consecutive and hash-chained."""
    decode_run.cache_clear()
    try:
        entries = decode_run(data, NETWORK)
    except EncodingError, InvalidEntry:
        return
    assert encode_run(entries) == data, "accepted a non-canonical encoding"
    for at, entry in enumerate(entries):
        assert entry.header.id(NETWORK) == entry.id, "an entry id does not match its header"
        assert Header.decode(entry.header.encode()) == entry.header
        starts = (entry.seq == 0, entry.prev == NO_ENTRY)
        assert starts in ((True, True), (False, False)), (
            "the entry starts a log after another entry"
        )
        if at:
            before = entries[at - 1]
            assert (entry.author, entry.seq) == (before.author, before.seq + 1)
            assert entry.prev == before.id, "a run whose entries are not a chain"


def proof(data: bytes) -> None:
    """Check that a fork proof holds for either order of its headers, and requires signatures."""
    try:
        found = ForkProof.decode(data, NETWORK)
    except EncodingError, InvalidEntry:
        return
    first, second = found.first.header, found.second.header
    assert {first.author, second.author} == {found.author}, "a header has another author"
    assert fork_seq(NETWORK, second, first) == fork_seq(NETWORK, first, second) == found.seq
    assert min(first.seq, second.seq) == found.seq
    assert ForkProof.decode(found.encode(), NETWORK) == found, "the stored form does not round-trip"
    with suppress(BadSignature):
        found.check(NETWORK)
        assert len(found.first.signature) == len(found.second.signature) == 64


def genesis(data: bytes) -> None:
    """Check that a genesis is canonical, and that its id ignores the order of members."""
    try:
        found = Genesis.decode(data)
    except EncodingError:
        return
    assert found.encode() == data, "accepted a non-canonical encoding"
    members = None if found.members is None else found.members[::-1]
    again = Genesis(
        found.name,
        list(found.markets),
        members,
        found.start,
        witnesses=found.witnesses[::-1],
        continues=found.continues,
    )
    again = with_witness_terms(again, quorum=found.quorum, checkpoint_every=found.checkpoint_every)
    assert again.network_id == found.network_id, "one network has two ids"


def statements(data: bytes) -> None:
    """Check that accepted statements are stable, and give a usable roster whatever they claim."""
    found = decode_statements(data)
    check_size(found, data)
    assert decode_statements(encode_statements(found)) == found, "statements change when repeated"
    roster = Roster(ledger_targets.OWNER)
    roster.restore(data)
    directory = roster.directory
    names = directory.names({})
    for key, name in names.items():
        assert is_member_name(name), "accepted an invalid name"
        member = find_member(name, names=names, keys_of=directory.keys_of)
        assert key in directory.keys_of(member), "a name finds another member"
    for _, key, _ in found:
        assert directory.keys_of(key).count(key) == 1, "a key is not once among its member's keys"


def listing(data: bytes) -> None:
    """Check that a listing approval is canonical, and that an engine can run its market."""
    match decode_approval(data):
        case LegacyListing(market):
            fields = [3, market.fields()]
        case SignedListing(market, base):
            fields = [4, market.fields(), 0 if base is None else base + 1]
        case _:
            return
    assert encode(fields) == data, "accepted a non-canonical encoding"
    old, part = ledger_targets.FUNDED, ledger_targets.TRADED
    if market.family:
        old, part = ledger_targets.SLOTS, ledger_targets.TRADED_SLOTS
    try:
        begin = revised(part, old, market, sealed_ms=9_000)
    except UsageError:
        begin = b""  # not a valid revision, so try it as a new symbol
    engine = MatchingEngine(market, begin=begin)
    engine.apply(
        (ledger_targets.OWNER, 1, 0), Placement(0, BUY, price=1, quantity=1, order_type=GTC), 9_000
    )
    assert engine.events(engine.position - 1) and engine.snapshot()
    assert min(engine.available(ledger_targets.OWNER) or [0]) >= 0, "a listing overdraws a member"


def approval(data: bytes) -> None:
    """Check that an approval means what it meant to release 0.6, from the same level on."""
    *found, level = decoded_meaning(data)
    *expected, expected_level = meaning_of(data)
    assert found == expected, "an approval has changed its meaning"
    assert level == expected_level, "an approval counts at the wrong level"
    if isinstance(change := decode_approval(data), MemberChange):
        assert encode_change(change, GENESIS) == data, "accepted a non-canonical encoding"


def last_word(data: bytes) -> None:
    """Check that a last word round-trips as text, and that a forged one fails verification."""
    try:
        found = LastWord.parse(data.decode(errors="replace"))
    except UsageError:
        return
    assert LastWord.parse(str(found)) == found, "the text form does not round-trip"
    assert not found.is_good(NETWORK), "a forged signature is accepted"


def payload(data: bytes) -> None:
    """Check that a payload is canonical, and decodes the same when more markets are listed."""
    try:
        instructions, client_ids = decode_calls(data, 2)
    except EncodingError:
        return
    again = encode_payload(instructions, client_ids or None)
    assert again == data, "accepted a non-canonical encoding"
    assert decode_calls(data, 3) == (instructions, client_ids)
    assert all(order.market < 2 for order in instructions), "an order in an unknown market"


def annotated(data: bytes) -> None:
    """Check that an annotated payload is canonical, has only the labels that the specification
    allows, and that its commands can be matched and read in any kind of market.
    """
    try:
        decoded = decode_entry(KIND_ANNOTATED, data, 2)
    except EncodingError:
        return
    assert decoded.encode() == (KIND_ANNOTATED, data), "accepted a non-canonical encoding"
    assert len(decoded.digests) in (0, len(decoded.commands)), "a command without a digest"
    for command in decoded.commands:
        assert is_label(command.label, of_order=type(command) is Placement), "an invalid label"
    for market in ledger_targets.FUNDED, ledger_targets.ITEMS, ledger_targets.SLOTS:
        engine, naive = MatchingEngine(market), NaiveMarket(market)
        for index, command in enumerate(decoded.commands):
            engine.apply((AUTHOR, 1, index), command, 1_000)
            naive.apply((AUTHOR, 1, index), command, 1_000)
        assert engine.digest().root == naive.root(), "the engine differs from the reference"
        assert str(engine.commands()) and engine.successor().snapshot() == engine.snapshot()


def row(data: bytes) -> None:
    """Check that a corrupt store row is rejected, or yields an entry that is valid on the wire."""
    draws = Draws(data)
    seq = draws.below(3) if draws.below(4) else draws.bits(64)
    prev = EntryId(draws.bits(256).to_bytes(32, "big")) if draws.below(2) else NO_ENTRY
    packed = b""
    if draws.below(2):
        packed = pack_dependencies([(PeerId(draws.take(32).ljust(32, b"\0")), draws.below(3))])
    hlc, kind, dependencies, payload_, signature = (
        _invalid_field(draws) if draws.below(8) == 1 else right
        for right in (draws.bits(63), 0, packed, draws.take(draws.below(100)), bytes(64))
    )
    try:
        entry = restore_entry(
            NETWORK, AUTHOR, seq, prev, hlc, kind, dependencies, payload_, signature
        )
    except InvalidEntry:
        return
    (again,) = decode_run(encode_run([entry]), NETWORK)
    assert (again.id, again.signature) == (entry.id, entry.signature)
    assert (again.hlc, pack_dependencies(again.names), again.payload) == (
        hlc,
        dependencies,
        payload_,
    )


def _invalid_field(draws: Draws) -> object:
    return draws.choice([None, "text", 1.5, -1, 1 << 63, 7, b"bytes", bytes(65_537)])


def tape(data: bytes) -> None:
    """Check that a tape is complete, ordered and rewritable, or else raises StoreError."""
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
            assert part == in_order, "entries are not in merge order"
    seals = [FinalSeal(*item[:2]) for item in items if isinstance(item, TapeSeal)]
    copy, root, begin = io.BytesIO(), reader.end.book_root, reader.checkpoint
    write_tape(copy, reader.genesis, entries, seals=seals, checkpoint=begin, book_root=root)
    assert copy.getvalue().startswith(b"gossipbook tape 6\n"), "a tape names the wrong format"
    again = TapeReader(io.BytesIO(copy.getvalue()))
    assert again.checkpoint == begin
    assert [entry.id for entry in again.entries()] == [entry.id for entry in entries]


def seal(data: bytes) -> None:
    """Check that seals and votes are encoded canonically."""
    with suppress(EncodingError, ProtocolViolation):
        found = Seal.decode(data, NETWORK)
        assert found.encode() == data, "accepted a non-canonical encoding"
        parts = found.number, found.parent, found.time_ms, found.logs, found.proofs
        made = plain = Seal.make(NETWORK, *parts)
        if isinstance(found, UpgradeSeal):
            made = UpgradeSeal.of(
                plain, NETWORK, found.totals_since, found.totals_digest, found.level
            )
            assert len(found.totals_digest) == 32 and found.id != plain.id
        assert made == found, "logs or proofs out of order"
    with suppress(ProtocolViolation):
        votes = unpack_votes(data)
        assert pack_votes(votes) == data, "accepted a non-canonical encoding"


def handshake(data: bytes) -> None:
    """Check that a frame decodes as at most one of hello, proof and refusal."""
    meanings = 0
    with suppress(EncodingError):
        hello = decode_hello(data)
        meanings += 1
        assert hello.encode() == data, "accepted a non-canonical encoding"
        _check_admission(hello)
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


def join(data: bytes) -> None:
    """Check that a frame of the join exchange is canonical, and cannot pass for a hello."""
    try:
        frame = decode_frame(data)
    except EncodingError:
        return
    assert encode_frame(frame) == data, "accepted a non-canonical encoding"
    assert is_knock(data) == isinstance(frame, Knock)
    with suppress(EncodingError):
        decode_hello(data)
        raise AssertionError("a frame with two meanings")
    if isinstance(frame, Request):
        with suppress(UsageError):
            assert is_member_name(normalized_name(frame.name))


def invitation(data: bytes) -> None:
    """Check that an invitation that parses survives being printed."""
    with suppress(UsageError):
        parsed = Invitation.parse(data.decode(errors="surrogateescape"))
        assert Invitation.parse(parsed.text()) == parsed


def _check_admission(hello: Hello) -> None:
    """Check that a hello produces a refusal frame exactly if ``check_hello`` rejects it."""
    for network in (GENESIS, script.MEMBERS_ONLY):
        is_admitted = network.is_member(hello.peer_id)
        refusal = refusal_of(hello, network, is_admitted=is_admitted)
        try:
            check_hello(hello, network, is_admitted=is_admitted)
        except RemoteError:
            assert refusal is not None, "rejected without a refusal frame"
            assert refusal_in(refusal, ANOTHER_NETWORK) is not None
        else:
            assert refusal is None, "a refusal frame for an accepted hello"


def framing(data: bytes) -> None:
    """Check that frames do not depend on how a stream is split, and that buffering is bounded."""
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
    assert (cut_frames, cut_refused) == (frames, refused), "frames depend on the split points"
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
    """Return the frames of a stream that arrives in ``pieces``, and whether one was refused."""
    reader = FrameReader(limit_bytes)
    frames: list[bytes] = []
    for piece, take_all in zip(pieces, all_at_once, strict=True):
        reader.feed(piece)
        if take_all:
            with suppress(RemoteError):  # the frames before an oversized one stay readable
                frames += reader.all_frames()
        try:
            while (frame := reader.next_frame()) is not None:
                frames.append(frame)
        except RemoteError:
            return frames, True
        assert len(reader._buffer) < HEAD_BYTES + limit_bytes, "more than a frame is held"
        assert reader.has_buffered_bytes == bool(reader._buffer)
    return frames, False


def address(data: bytes) -> None:
    """Check that an accepted address claim is dialable, canonical, and accepted again unchanged."""
    seen = ("198.51.100.7", "127.0.0.1", "2001:db8::7", "fe80::1%eth0")[len(data) % 4]
    found = dial_address_of(data, seen)
    if found is None:
        return
    named = parse(found.decode())
    assert not named.is_wildcard and 1 <= named.port <= 65_535
    assert str(named).encode() == found, "one address, written in two ways"
    assert dial_address_of(found, seen) == found, "normalization is not idempotent"
    assert len(found) <= MAX_ADDRESS_BYTES, "an address is too long for a message"


def web_order(data: bytes) -> None:
    """Check that an accepted HTTP order decodes the same from its normalized JSON."""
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


def time(data: bytes) -> None:
    """Check that an accepted time reads back from ISO 8601, and means the same to Python.

    The meaning must also be independent of case, and of whether a zone is required.
    """
    text = data.decode(errors="replace")
    try:
        parsed = parse_time(text)
    except UsageError as error:
        assert str(error).isprintable() and len(str(error)) < 2_000
        return
    assert parse_time(parsed.isoformat(), require_zone=True) == parse_time(text.lower()) == parsed
    with suppress(UsageError):
        assert parse_time(text, require_zone=True) == parsed
    with suppress(ValueError):
        if re.fullmatch(r"\d{4}-\d\d-\d\d(T\d\d[\d:.]*(Z|[-+][\d:]+)?)?", text):
            python = datetime.fromisoformat(text)
            assert python.replace(tzinfo=python.tzinfo or UTC) == parsed


def toml(data: bytes) -> None:
    """Check that a short TOML document is refused only if it is invalid or nested too deeply."""
    text = data.decode(errors="replace")
    try:
        expected = tomllib.loads(text)
        check_nesting(expected)
    except ValueError, RecursionError:
        expected = None
    try:
        assert repr(parse_table(text)) == repr(expected)  # a NaN differs from itself
    except UsageError as error:
        assert expected is None and len(str(error)) < 2_000


def protocol(data: bytes) -> None:
    """Run the bytes as a script of inputs to two honest peers (see ``script``)."""
    script.play(data)


def cache(data: bytes) -> None:
    """Check that reading a cache raises only EncodingError, whether or not its hash is right."""
    hashed = io.BytesIO()
    write_cache(hashed, CACHE_STAMP, [b"", data])
    with suppress(EncodingError):
        read_cache(hashed, CACHE_STAMP)
    with suppress(EncodingError):
        read_cache(io.BytesIO(data), CACHE_STAMP)
        assert data.startswith(MARK), "accepted a file that is not ours"


class Target(NamedTuple):
    """A function to fuzz, its maximum input size, and its share of all inputs."""

    run: Callable[[bytes], None]
    max_bytes: int
    share: int


TARGETS: dict[str, Target] = {
    "encoding": Target(encoding, 2_100, 70),
    "message": Target(message, 2_100, 170),
    "run": Target(run, 1_024, 60),
    "seal": Target(seal, 1_024, 20),
    "proof": Target(proof, 640, 60),
    "genesis": Target(genesis, 512, 60),
    "listing": Target(listing, 256, 20),
    "approval": Target(approval, 256, 10),
    "statements": Target(statements, 512, 10),
    "word": Target(last_word, 320, 20),
    "payload": Target(payload, 512, 60),
    "annotated": Target(annotated, 512, 10),
    "row": Target(row, 512, 20),
    "tape": Target(tape, 4_096, 40),
    "handshake": Target(handshake, 512, 60),
    "join": Target(join, 512, 30),
    "invitation": Target(invitation, 160, 10),
    "framing": Target(framing, 512, 50),
    "address": Target(address, 160, 30),
    "web_order": Target(web_order, 256, 30),
    "time": Target(time, 128, 10),
    "toml": Target(toml, 512, 10),
    "rows": Target(ledger_targets.rows, 1_024, 30),
    "block": Target(ledger_targets.block, 1_024, 20),
    "extension": Target(ledger_targets.extension, 1_024, 20),
    "checkpoint": Target(ledger_targets.checkpoint, 2_048, 20),
    "metadata": Target(ledger_targets.metadata, 1_024, 20),
    "holdings": Target(ledger_targets.holdings, 512, 10),
    "family": Target(ledger_targets.family, 1_024, 20),
    "missed": Target(ledger_targets.missed, 512, 20),
    "revisions": Target(ledger_targets.revisions, 256, 10),
    "salvage": Target(ledger_targets.salvage, 512, 10),
    "cache": Target(cache, 2_048, 10),
    "protocol": Target(protocol, 512, 10),  # each input runs two peers until they converge
}
"""The fuzz targets by name."""


# -------------------------------------------------------------------- helpers


def check_size(value: object, data: bytes) -> None:
    """Check that the memory size of ``value`` is proportional to the length of ``data``."""
    size = deep_size(value)
    limit = MEMORY_BASE_BYTES + MEMORY_PER_BYTE * len(data)
    assert size <= limit, f"{len(data)} bytes became {size}; at most {limit} are allowed"


def deep_size(value: object) -> int:
    """Return the memory size in bytes of a value made of sequences, bytes and integers."""
    own = sys.getsizeof(value)
    if isinstance(value, list | tuple):
        return own + sum(map(deep_size, value))
    return own
