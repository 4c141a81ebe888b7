"""Entry encoding: canonical form, ids that commit to every field, and malformed input."""

import cbor2
import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.authors import GENESIS, TestAuthor, at, buy

from gossipbook.errors import BadSignature, InvalidEntry, RemoteError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.entry import (
    MAX_HEADER_BYTES,
    MAX_PAYLOAD_BYTES,
    MAX_RUN_ENTRIES,
    NO_ENTRY,
    Entry,
    Header,
    SignedHeader,
    decode_run,
    encode_run,
    signature_is_valid,
    signed_header,
)
from gossipbook.util.encoding import encode

NETWORK = GENESIS.network_id
OTHER_NETWORK = Genesis("other", [Market("AAA")]).network_id


def dependency(letter: bytes, length: int) -> bytes:
    """Return the encoding of a causal dependency on ``length`` entries of a log."""
    return letter * 32 + length.to_bytes(8)


def chain(count: int) -> list[Entry]:
    author = TestAuthor(1)
    return [author.write(buy(5 + index), hlc=at(index)) for index in range(count)]


def fields_of(run: list[Entry]) -> list[object]:
    return list(cbor2.loads(encode_run(run)))


def test_id_is_the_hash_of_tag_network_and_header() -> None:
    entry = chain(2)[1]
    payload_hash = blake3(b"\x14gossipbook/1 payload" + entry.payload).digest()
    fields = [2, entry.author, 1, entry.prev, entry.hlc, 0, len(entry.payload), payload_hash]
    header = cbor2.dumps(fields)
    assert entry.header.encode() == header
    assert entry.id == blake3(b"\x12gossipbook/1 entry" + NETWORK + header).digest()


def test_entry_id_commits_to_causal_dependencies() -> None:
    other = b"n" * 32
    entry = TestAuthor(1).write(buy(5), dependencies=((other, 7),))
    packed = other + (7).to_bytes(8)
    payload_hash = blake3(b"\x14gossipbook/1 payload" + packed + entry.payload).digest()
    fields = [2, entry.author, 0, bytes(32), entry.hlc, 0, len(entry.payload), payload_hash]
    assert entry.id == blake3(b"\x12gossipbook/1 entry" + NETWORK + cbor2.dumps(fields)).digest()
    (again,) = decode_run(encode_run([entry]), NETWORK)
    assert (again.id, again.names) == (entry.id, ((other, 7),))
    assert fields_of([entry])[5] == packed


def test_signature_covers_the_tagged_id() -> None:
    entry = chain(1)[0]
    keypair = Keypair.from_seed(bytes([1]) * 32)
    assert entry.signature == keypair.sign(b"gossipbook/1 entry signature\0" + entry.id)
    assert signature_is_valid(entry.author, entry.id, entry.signature)
    assert not signature_is_valid(entry.author, NO_ENTRY, entry.signature)


def test_largest_header_fits_size_limit() -> None:
    most = (1 << 63) - 1
    header = Header(b"a" * 32, most, b"p" * 32, most, 0, MAX_PAYLOAD_BYTES, b"h" * 32)  # type: ignore[arg-type]
    assert len(header.encode()) <= MAX_HEADER_BYTES
    assert Header.decode(header.encode()) == header


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (0, 1),  # version
        (1, b"a" * 31),  # author
        (1, 7),
        (2, b""),  # seq
        (2, 0),  # seq 0 with a prev
        (3, NO_ENTRY),  # no prev with seq 1
        (3, b"p" * 33),
        (4, b""),  # hlc
        (5, 3),  # kind
        (6, MAX_PAYLOAD_BYTES + 1),
        (7, b"h" * 16),
    ],
)
def test_header_with_invalid_field_is_rejected(place: int, value: object) -> None:
    fields: list[object] = [2, b"a" * 32, 1, b"p" * 32, at(0), 0, 3, b"h" * 32]
    assert Header.decode(cbor2.dumps(fields)).seq == 1
    for wrong in ([*fields[:place], value, *fields[place + 1 :]], fields[:place], [*fields, 0], 5):
        with pytest.raises(InvalidEntry):
            Header.decode(cbor2.dumps(wrong))


def test_signed_header_verifies_without_payload_and_rejects_forgery() -> None:
    entry = chain(1)[0]
    assert signed_header(entry).check(NETWORK) == entry.id
    with pytest.raises(BadSignature):
        SignedHeader(entry.header, bytes(64)).check(NETWORK)
    with pytest.raises(BadSignature):
        signed_header(entry).check(OTHER_NETWORK)


def test_encoding_of_consecutive_entries_stores_the_author_once() -> None:
    entries = chain(5)
    for first in range(5):
        data = encode_run(entries[first:])
        assert data.count(entries[0].author) == 1
        again = decode_run(data, NETWORK)
        assert [entry.id for entry in again] == [entry.id for entry in entries[first:]]
        assert [entry.signature for entry in again] == [
            entry.signature for entry in entries[first:]
        ]
        assert encode_run(again) == data


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (0, b"a" * 31),
        (0, 1),
        (1, b""),
        (1, 1),  # seq 1 without a prev
        (2, b"p" * 32),  # a prev at seq 0
        (2, b""),
        (3, b""),  # hlc
        (4, 3),  # kind
        (5, 3),  # dependencies
        (5, b"n" * 39),
        (5, dependency(b"n", 0)),  # an empty log
        (5, dependency(b"n", 1) * 2),
        (5, dependency(b"o", 1) + dependency(b"n", 1)),
        (5, dependency(b"n", 1) * 1_025),
        (5, TestAuthor(1).author + bytes(7) + b"\1"),  # the author itself
        (6, 3),  # payload
        (7, b"s" * 63),
        (7, []),
    ],
)
def test_entry_run_with_an_invalid_field_is_rejected(place: int, value: object) -> None:
    fields = fields_of(chain(1))
    fields[place] = value
    with pytest.raises(InvalidEntry):
        decode_run(cbor2.dumps(fields), NETWORK)


START: list[object] = [b"a" * 32, 0, NO_ENTRY]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        (0, "a run"),
        ([], "a run"),
        (START[:2], "a run"),
        (START, "a run"),
        ([*START, at(0), 0, b""], "a run"),
        ([*START, *[at(0), 0, b"", b"", b"s" * 64] * (MAX_RUN_ENTRIES + 1)], "at most"),
        ([*START, at(0), 0, b"", bytes(MAX_PAYLOAD_BYTES + 1), b"s" * 64], "payload"),
    ],
)
def test_incomplete_or_oversized_entry_run_is_rejected(fields: object, reason: str) -> None:
    with pytest.raises(InvalidEntry, match=reason):
        decode_run(encode(fields), NETWORK)  # type: ignore[arg-type]


def test_cache_of_decoded_entries_is_lru_and_bounded_in_bytes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    runs = [encode_run([TestAuthor(number).write()]) for number in range(1, 9)]
    monkeypatch.setattr("gossipbook.log.entry.MAX_REMEMBERED_BYTES", 3 * len(runs[0]))
    decode_run.cache_clear()
    first = decode_run(runs[0], NETWORK)
    for run in runs:
        decode_run(run, NETWORK)
        assert decode_run(runs[0], NETWORK) is first  # recently used, so never evicted
        assert decode_run.cached_bytes <= 3 * len(runs[0])
    second = decode_run(runs[1], NETWORK)  # evicted meanwhile
    assert second is decode_run(runs[1], NETWORK)
    assert decode_run(runs[0], OTHER_NETWORK) is not first
    assert len(decode_run.encodings) == 3


def test_received_run_is_forwarded_without_being_encoded_again() -> None:
    author = TestAuthor(1)
    written = [author.write(), author.write()]
    run = encode_run(written)
    decode_run.cache_clear()
    received = decode_run(run, NETWORK)
    assert encode_run(list(received)) is run
    assert encode_run(received[:1]) == encode_run(written[:1])


RUN = encode_run(chain(2))


@settings(max_examples=300)
@given(st.binary(max_size=200))
def test_random_bytes_raise_remote_error(data: bytes) -> None:
    for decode in (lambda: decode_run(data, NETWORK), lambda: Header.decode(data)):
        with pytest.raises(RemoteError):
            decode()


@pytest.mark.long
@settings(max_examples=300)
@given(st.integers(0, len(RUN) - 1), st.integers(1, 255))
def test_run_with_changed_byte_fails_decoding_or_verification(at: int, change: int) -> None:
    data = bytearray(RUN)
    data[at] ^= change
    try:
        entries = decode_run(bytes(data), NETWORK)
    except RemoteError:
        return
    good = [signature_is_valid(entry.author, entry.id, entry.signature) for entry in entries]
    assert not all(good)


def test_store_can_rebuild_an_entry_with_the_released_keywords():
    names = ((PeerId(bytes([2]) * 32), 3),)
    entry = Entry(
        author=PeerId(bytes([1]) * 32),
        seq=0,
        prev=NO_ENTRY,
        hlc=1,
        kind=0,
        names=names,
        payload=b"",
        signature=bytes(64),
        entry_id=bytes(32),
    )
    assert entry.names == names
