"""Handshake frames: their encoding against explicit byte vectors, and their validation."""

from dataclasses import replace
from hashlib import sha256

import pytest
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.errors import BadSignature, EncodingError, ProtocolViolation, RemoteError
from gossipbook.transport.handshake import (
    DIALLER,
    LISTENER,
    MAX_FRAME_BYTES,
    MAX_VERSIONS,
    NOT_A_MEMBER,
    OTHER_VERSION,
    WRONG_NETWORK,
    Hello,
    KeyRefused,
    OtherRelease,
    Transcript,
    check_hello,
    decode_hello,
    decode_proof,
    encode_proof,
    encode_refusal,
    refusal_in,
    refusal_of,
)
from gossipbook.util.encoding import encode

ALICE, BOB, MALLORY = keypair(1), keypair(2), keypair(9)
OPEN = gb.Genesis("open", [gb.Market("ONE")])
MEMBERS = [ALICE.peer_id, BOB.peer_id]
CLOSED = gb.Genesis("closed", [gb.Market("ONE")], members=MEMBERS, witnesses=MEMBERS)
NONCE = bytes(range(32))
HELLO = Hello(OPEN.network_id, ALICE.peer_id, NONCE, BOB.peer_id, b"h:1")
BYTES_32 = b"\x58\x20"
"""The CBOR header of a 32-byte string."""


FIELDS = [0, [6], OPEN.network_id, ALICE.peer_id, NONCE, BOB.peer_id, b"h:1"]
SIGNATURE = bytes(range(64))


@pytest.mark.parametrize(
    ("frame", "expected_bytes"),
    [
        (
            HELLO.encode(),
            b"\x87\x00"  # an array of seven, the first a 0
            b"\x81\x06"  # versions: [6]
            + b"".join(BYTES_32 + field for field in FIELDS[2:6])
            + b"\x43h:1",
        ),
        (
            encode_refusal(NOT_A_MEMBER, OPEN.network_id),
            b"\x83\x02\x01" + BYTES_32 + OPEN.network_id,
        ),
        (encode_proof(SIGNATURE), b"\x82\x01\x58\x40" + SIGNATURE),
    ],
    ids=["hello", "refusal", "proof"],
)
def test_handshake_frame_matches_expected_bytes(frame: bytes, expected_bytes: bytes) -> None:
    assert frame == expected_bytes


# ==================================================================== hellos


@pytest.mark.parametrize(
    "hello",
    [
        HELLO,
        replace(HELLO, expected=None),
        replace(HELLO, address=None),
        replace(HELLO, versions=(2, 1, 7)),
    ],
)
def test_hello_round_trips(hello: Hello) -> None:
    assert decode_hello(hello.encode()) == hello


def test_largest_hello_fits_in_a_frame() -> None:
    versions = tuple(range((1 << 63) - MAX_VERSIONS, 1 << 63))
    largest = replace(HELLO, address=bytes(128), versions=versions)
    assert len(largest.encode()) <= MAX_FRAME_BYTES
    assert decode_hello(largest.encode()) == largest


WRONG = {
    0: [1, b""],
    1: [[], [1] * (MAX_VERSIONS + 1), [b"1"], [[1]], 1],
    2: [bytes(31), bytes(33), 0],
    3: [bytes(31)],
    4: [bytes(31), bytes(33), b""],
    5: [bytes(31), 0],
    6: [bytes(129), []],
}
"""Invalid values for each field of a hello, by field index."""


@pytest.mark.parametrize(
    "frame",
    [
        *[
            encode([*FIELDS[:field], value, *FIELDS[field + 1 :]])
            for field, values in WRONG.items()
            for value in values
        ],
        *(b"", b"\x00", encode([]), encode([0, [1]]), encode([*range(7)]), encode([*FIELDS, b""])),
        *(HELLO.encode() + b"\x00", HELLO.encode()[:-1], bytes(MAX_FRAME_BYTES + 1)),
    ],
)
def test_malformed_hello_is_rejected(frame: bytes) -> None:
    assert decode_hello(encode(FIELDS)) == HELLO
    with pytest.raises(EncodingError):
        decode_hello(frame)


# ==================================================================== admission


def test_member_of_same_network_is_admitted() -> None:
    for genesis, key in ((OPEN, MALLORY), (CLOSED, ALICE), (CLOSED, BOB)):
        hello = Hello(genesis.network_id, key.peer_id, NONCE)
        check_hello(hello, genesis, is_admitted=genesis.is_member(hello.peer_id))
        assert refusal_of(hello, genesis, is_admitted=genesis.is_member(hello.peer_id)) is None


@pytest.mark.parametrize(
    ("hello", "reason", "error", "match"),
    [
        (
            Hello(OPEN.network_id, ALICE.peer_id, NONCE),
            WRONG_NETWORK,
            gb.WrongNetwork,
            f"{OPEN.network_id.hex()[:16]}.*{CLOSED.network_id.hex()[:16]}",
        ),
        (
            Hello(CLOSED.network_id, MALLORY.peer_id, NONCE),
            NOT_A_MEMBER,
            ProtocolViolation,
            f"{MALLORY.peer_id.hex()[:8]} is not a member of 'closed'",
        ),
        *[
            (
                Hello(CLOSED.network_id, ALICE.peer_id, NONCE, versions=versions),
                OTHER_VERSION,
                OtherRelease,
                "Stop the older one, install the other's release, and start it again",
            )
            for versions in [(1, 2, 3), (5,), (7,), (5, 6), (1_000,), (7, 1_000)]
        ],
    ],
)
def test_inadmissible_hello_gets_refusal_with_reason(
    hello: Hello, reason: int, error: type[RemoteError], match: str
) -> None:
    with pytest.raises(error, match=match):
        check_hello(hello, CLOSED, is_admitted=CLOSED.is_member(hello.peer_id))
    assert refusal_of(hello, CLOSED, is_admitted=CLOSED.is_member(hello.peer_id)) == encode_refusal(
        reason, CLOSED.network_id
    )


@pytest.mark.parametrize("versions", [(6,), (6, 1_000)])
def test_link_and_tunnel_of_this_version_are_accepted(versions: tuple[int, ...]) -> None:
    hello = Hello(CLOSED.network_id, ALICE.peer_id, NONCE, versions=versions)
    check_hello(hello, CLOSED, is_admitted=CLOSED.is_member(hello.peer_id))
    assert refusal_of(hello, CLOSED, is_admitted=CLOSED.is_member(hello.peer_id)) is None


# ==================================================================== refusals


@pytest.mark.parametrize(
    ("reason", "error", "match"),
    [
        (WRONG_NETWORK, gb.WrongNetwork, "open both with the same genesis"),
        (NOT_A_MEMBER, KeyRefused, "does not count this one as a member"),
        (OTHER_VERSION, OtherRelease, "Stop the older one"),
        (77, ProtocolViolation, "reason 77"),
    ],
)
def test_refusal_frame_maps_to_matching_error(
    reason: int, error: type[RemoteError], match: str
) -> None:
    refusal = refusal_in(encode_refusal(reason, CLOSED.network_id), OPEN)
    assert type(refusal) is error
    with pytest.raises(error, match=match):
        raise refusal


def test_wrong_network_refusal_from_the_same_network_is_a_violation() -> None:
    refusal = refusal_in(encode_refusal(WRONG_NETWORK, OPEN.network_id), OPEN)
    assert type(refusal) is ProtocolViolation


@pytest.mark.parametrize("frame", [HELLO.encode(), encode_proof(bytes(64)), encode([2, 0, b"x"])])
def test_other_frames_are_not_refusals(frame: bytes) -> None:
    assert refusal_in(frame, OPEN) is None


# ==================================================================== proofs


@pytest.mark.parametrize(
    "fields",
    [1, [1], [1, bytes(63)], [1, bytes(65)], [0, bytes(64)], [1, bytes(64), 0], [1, 64]],
)
def test_malformed_proof_is_rejected(fields: object) -> None:
    assert decode_proof(encode_proof(SIGNATURE)) == SIGNATURE
    with pytest.raises(EncodingError):
        decode_proof(encode(fields))  # type: ignore[arg-type]


TRANSCRIPT = Transcript(b"certificate", b"a hello", b"another hello")


def test_signed_transcript_matches_expected_bytes() -> None:
    for role, byte in ((DIALLER, b"\x00"), (LISTENER, b"\x01")):
        assert TRANSCRIPT.signed_by(role) == b"".join(
            (
                b"gossipbook/1 link\x00",
                byte,
                sha256(b"certificate").digest(),
                b"\x00\x00\x00\x07a hello",
                b"\x00\x00\x00\x0danother hello",
            )
        )


@pytest.mark.parametrize("role", [DIALLER, LISTENER])
@pytest.mark.parametrize(
    "other",
    [
        replace(TRANSCRIPT, certificate=b"certificatf"),
        replace(TRANSCRIPT, dialler_hello=b"a hellp"),
        replace(TRANSCRIPT, listener_hello=b"another hellp"),
        replace(TRANSCRIPT, dialler_hello=b"another hello", listener_hello=b"a hello"),
        # The same concatenated bytes, split elsewhere.
        replace(TRANSCRIPT, dialler_hello=b"a helloa", listener_hello=b"nother hello"),
    ],
)
def test_proof_is_invalid_for_any_other_transcript(role: bytes, other: Transcript) -> None:
    proof = TRANSCRIPT.prove(role, ALICE)
    with pytest.raises(BadSignature, match=f"signature for {ALICE.peer_id.hex()[:8]}"):
        other.check(role, ALICE.peer_id, proof)


def test_proof_is_valid_only_for_its_role_and_key() -> None:
    proof = TRANSCRIPT.prove(LISTENER, ALICE)
    TRANSCRIPT.check(LISTENER, ALICE.peer_id, proof)
    for role, key in ((DIALLER, ALICE), (LISTENER, BOB)):
        with pytest.raises(BadSignature):
            TRANSCRIPT.check(role, key.peer_id, proof)


def test_low_order_key_cannot_authenticate() -> None:
    """Some verifiers accept an all-zero signature under a point of low order."""
    for peer_id in (bytes(32), b"\x01" + bytes(31)):
        with pytest.raises(BadSignature):
            TRANSCRIPT.check(DIALLER, gb.PeerId(peer_id), bytes(64))
