"""The Ed25519 edge-case vectors, regenerated with the reference implementation.

A library that gives a different result for one of them is refused.
"""

from itertools import count

import pytest
from nacl import bindings
from reference.ed25519 import BASE, IDENTITY, ORDER, TORSION, Point, decode, digest, holds

from gossipbook.identity import check_library
from gossipbook.util.ed25519_vectors import MESSAGE, SIGNATURES, SignatureVector

SECRET = 7_919
OF_ORDER_TWO = TORSION[4]
MIXED_KEY = BASE.times(SECRET).plus(OF_ORDER_TWO)


def factor(nonce: int, key: Point) -> int:
    """Return the hash by which the verification equation multiplies the key."""
    return digest(BASE.times(nonce).encode(), key.encode(), MESSAGE)


EVEN, ODD = (next(n for n in count(1) if factor(n, MIXED_KEY) % 2 == odd) for odd in (0, 1))


def make_vector(
    description: str,
    *,
    secret: int = SECRET,
    nonce: int = EVEN,
    in_key: Point = IDENTITY,
    in_commitment: Point = IDENTITY,
    key_above: bool = False,
    commitment_above: bool = False,
    scalar_above: bool = False,
    is_peer_id: bool = False,
    accepted: bool = False,
) -> SignatureVector:
    """Sign with these secrets, and add a small-order point to the key or the commitment.

    The ``*_above`` arguments select a non-canonical encoding.
    """
    key = BASE.times(secret).plus(in_key).encode(above=key_above)
    commitment = BASE.times(nonce).plus(in_commitment).encode(above=commitment_above)
    scalar = (nonce + digest(commitment, key, MESSAGE) * secret) % ORDER + scalar_above * ORDER
    signature = commitment + scalar.to_bytes(32, "little")
    return SignatureVector(description, key, signature, is_peer_id=is_peer_id, is_accepted=accepted)


EXPECTED = [
    make_vector("an honest signature", is_peer_id=True, accepted=True),
    make_vector("a scalar that is not reduced", scalar_above=True, is_peer_id=True),
    make_vector(
        "a commitment with a component of order two", in_commitment=OF_ORDER_TWO, is_peer_id=True
    ),
    make_vector(
        "a key with a component of order two that cancels out", in_key=OF_ORDER_TWO, accepted=True
    ),
    make_vector(
        "a key with a component of order two that does not cancel out",
        in_key=OF_ORDER_TWO,
        nonce=ODD,
    ),
    make_vector("a commitment of order one", nonce=0, is_peer_id=True),
    make_vector(
        "a commitment in a non-canonical encoding", nonce=0, commitment_above=True, is_peer_id=True
    ),
    make_vector("a key of order one", secret=0),
    make_vector("a key in a non-canonical encoding", secret=0, key_above=True),
    make_vector("a key of order two", secret=0, in_key=OF_ORDER_TWO),
]


def test_vectors_match_reference_implementation() -> None:
    assert list(SIGNATURES) == EXPECTED


@pytest.mark.long
@pytest.mark.parametrize("case", EXPECTED, ids=lambda case: case.description)
def test_each_vector_satisfies_cofactored_equation(case: SignatureVector) -> None:
    """Every vector satisfies the cofactored equation. A library can therefore reject a vector only
    for its encoding or point order, or by verifying without the cofactor.
    """
    assert holds(case.key, MESSAGE, case.signature, cofactor=8)


def test_library_accepting_mixed_order_keys_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """libsodium accepted such keys up to 1.0.20."""
    valid = bindings.crypto_core_ed25519_is_valid_point

    def lenient(key: bytes) -> bool:
        return bool(valid(key)) or decode(key).times(ORDER) == OF_ORDER_TWO != decode(key)

    monkeypatch.setattr(bindings, "crypto_core_ed25519_is_valid_point", lenient)
    with pytest.raises(ImportError, match=r"PyNaCl \(1\..*that cancels out.*'PyNaCl==1\.6\.2'"):
        check_library()


def test_library_with_cofactored_verification_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The development version of libsodium verifies in this way."""
    strict = bindings.crypto_sign_open

    def lenient(signed: bytes, key: bytes) -> bytes:
        if signed[:32] == SIGNATURES[2].signature[:32]:
            assert holds(key, signed[64:], signed[:64], cofactor=8)
            return signed[64:]
        return bytes(strict(signed, key))

    monkeypatch.setattr(bindings, "crypto_sign_open", lenient)
    with pytest.raises(ImportError, match="a commitment with a component of order two"):
        check_library()
