"""Signatures about which libraries disagree, made anew by slow arithmetic.

A library that judges one of them differently is refused."""

from __future__ import annotations

from itertools import count

import pytest
from nacl import bindings
from reference.ed25519 import BASE, IDENTITY, ORDER, TORSION, Point, decode, digest, holds

from gossipbook.identity import check_library
from gossipbook.util.ed25519_vectors import MESSAGE, SIGNATURES, HostileSignature

SECRET = 7_919
OF_ORDER_TWO = TORSION[4]
MIXED_KEY = BASE.times(SECRET).plus(OF_ORDER_TWO)


def factor(nonce: int, key: Point) -> int:
    """What the key is multiplied by in the equation."""
    return digest(BASE.times(nonce).encode(), key.encode(), MESSAGE)


EVEN, ODD = (next(n for n in count(1) if factor(n, MIXED_KEY) % 2 == odd) for odd in (0, 1))


def made(
    shows: str,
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
) -> HostileSignature:
    """Signed with these secrets, and with a point of small order added to the key or to the
    commitment. ``above``: a second spelling of the number."""
    key = BASE.times(secret).plus(in_key).encode(above=key_above)
    commitment = BASE.times(nonce).plus(in_commitment).encode(above=commitment_above)
    scalar = (nonce + digest(commitment, key, MESSAGE) * secret) % ORDER + scalar_above * ORDER
    signature = commitment + scalar.to_bytes(32, "little")
    return HostileSignature(shows, key, signature, is_peer_id=is_peer_id, is_accepted=accepted)


EXPECTED = [
    made("an honest signature", is_peer_id=True, accepted=True),
    made("a scalar that is not reduced", scalar_above=True, is_peer_id=True),
    made("a commitment with a part of order two", in_commitment=OF_ORDER_TWO, is_peer_id=True),
    made("a key with a part of order two that cancels out", in_key=OF_ORDER_TWO, accepted=True),
    made("a key with a part of order two that does not", in_key=OF_ORDER_TWO, nonce=ODD),
    made("a commitment of order one", nonce=0, is_peer_id=True),
    made("a commitment in a second spelling", nonce=0, commitment_above=True, is_peer_id=True),
    made("a key of order one", secret=0),
    made("a key in a second spelling", secret=0, key_above=True),
    made("a key of order two", secret=0, in_key=OF_ORDER_TWO),
]


def test_the_signatures_are_those_that_slow_arithmetic_gives() -> None:
    assert list(SIGNATURES) == EXPECTED


@pytest.mark.parametrize("case", EXPECTED, ids=lambda case: case.shows)
def test_each_fulfils_the_equation_at_least_times_eight(case: HostileSignature) -> None:
    """So a library that refuses one does so for its form, or because it does not multiply."""
    assert holds(case.key, MESSAGE, case.signature, cofactor=8)


def test_a_library_that_takes_keys_with_a_part_of_order_two_does_not_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As libsodium did up to 1.0.20."""
    valid = bindings.crypto_core_ed25519_is_valid_point

    def lenient(key: bytes) -> bool:
        return bool(valid(key)) or decode(key).times(ORDER) == OF_ORDER_TWO != decode(key)

    monkeypatch.setattr(bindings, "crypto_core_ed25519_is_valid_point", lenient)
    with pytest.raises(ImportError, match=r"PyNaCl \(1\..*that cancels out.*'PyNaCl==1\.6\.2'"):
        check_library()


def test_a_library_that_multiplies_the_equation_does_not_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As libsodium's development version does."""
    strict = bindings.crypto_sign_open

    def lenient(signed: bytes, key: bytes) -> bytes:
        if signed[:32] == SIGNATURES[2].signature[:32]:
            assert holds(key, signed[64:], signed[:64], cofactor=8)
            return signed[64:]
        return bytes(strict(signed, key))

    monkeypatch.setattr(bindings, "crypto_sign_open", lenient)
    with pytest.raises(ImportError, match="a commitment with a part of order two"):
        check_library()
