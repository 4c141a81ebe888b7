"""Fork proofs: which pairs of headers prove equivocation, and how proofs are encoded."""

from itertools import product

import cbor2
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.authors import GENESIS, TestAuthor, at, buy, is_evidence

from gossipbook.errors import BadSignature, EncodingError, InvalidEntry, RemoteError
from gossipbook.log.entry import Entry, Header, SignedHeader, signed_header
from gossipbook.log.fork import MAX_PROOF_BYTES, ForkProof, fork_seq, prove_fork

NETWORK = GENESIS.network_id


def make_universe() -> list[Entry]:
    trunk = TestAuthor(1)
    for index in range(5):
        trunk.write(buy(10 + index), hlc=at(index))
    branch = trunk.branch(2)
    for index in range(3):
        branch.write(buy(20 + index), hlc=at(index))
    other_author = TestAuthor(2)
    for index in range(3):
        other_author.write(buy(10 + index), hlc=at(index))
    return trunk.entries + branch.entries[2:] + other_author.entries


UNIVERSE = make_universe()
TRUNK, BRANCH = UNIVERSE[:5], [*UNIVERSE[:2], *UNIVERSE[5:8]]


def test_fork_seq_matches_reference_rule_for_every_pair() -> None:
    found = 0
    for left, right in product(UNIVERSE, UNIVERSE):
        expected: int | None = None
        if left.author == right.author:
            earlier, later = (left, right) if left.seq <= right.seq else (right, left)
            expected = earlier.seq if is_evidence(earlier, later) else None
        assert fork_seq(NETWORK, left.header, right.header) == expected, (left, right)
        found += expected is not None
    assert found == 2 * (3 + 4)  # three pairs of one seq, four of neighbouring ones, either way


def test_proof_round_trips_and_verifies_without_payloads() -> None:
    proof = prove_fork(NETWORK, signed_header(BRANCH[3]), signed_header(TRUNK[2]))
    assert proof is not None and proof.seq == 2 and proof.author == TRUNK[0].author
    again = ForkProof.decode(proof.encode(), NETWORK)
    assert again == proof
    again.check(NETWORK)


def test_largest_proof_fits_size_limit() -> None:
    most = (1 << 63) - 1
    left, right = (
        SignedHeader(Header(b"a" * 32, most, b"p" * 32, most, 0, 65_536, h), b"s" * 64)  # type: ignore[arg-type]
        for h in (b"1" * 32, b"2" * 32)
    )
    proof = prove_fork(NETWORK, left, right)
    assert proof is not None and len(proof.encode()) <= MAX_PROOF_BYTES
    assert ForkProof.decode(proof.encode(), NETWORK) == proof


def test_consistent_headers_are_not_a_fork_proof() -> None:
    for left, right in ((TRUNK[1], TRUNK[2]), (TRUNK[0], TRUNK[3]), (TRUNK[1], TRUNK[1])):
        first, second = signed_header(left), signed_header(right)
        assert prove_fork(NETWORK, first, second) is None
        with pytest.raises(InvalidEntry, match="do not conflict"):
            ForkProof.decode(ForkProof(left.author, 0, first, second).encode(), NETWORK)


def test_two_signatures_on_one_header_are_not_a_fork() -> None:
    header = TRUNK[2].header
    left, right = SignedHeader(header, b"1" * 64), SignedHeader(header, b"2" * 64)
    assert prove_fork(NETWORK, left, right) is None


def test_proof_with_forged_signature_is_rejected() -> None:
    proof = prove_fork(NETWORK, signed_header(TRUNK[2]), signed_header(BRANCH[2]))
    assert proof is not None
    for forged in (
        ForkProof(proof.author, 2, SignedHeader(proof.first.header, bytes(64)), proof.second),
        ForkProof(proof.author, 2, proof.first, SignedHeader(proof.second.header, bytes(64))),
    ):
        with pytest.raises(BadSignature):
            ForkProof.decode(forged.encode(), NETWORK).check(NETWORK)


@pytest.mark.parametrize("wrong", [[], [b"", b"", b""], [1, b"", b"", b""], [b""] * 5, 3, b"x"])
def test_malformed_proof_is_rejected(wrong: object) -> None:
    with pytest.raises((InvalidEntry, EncodingError)):
        ForkProof.decode(cbor2.dumps(wrong), NETWORK)


@settings(max_examples=200)
@given(st.binary(max_size=MAX_PROOF_BYTES + 10))
def test_random_bytes_raise_remote_error(data: bytes) -> None:
    with pytest.raises(RemoteError):
        ForkProof.decode(data, NETWORK)
