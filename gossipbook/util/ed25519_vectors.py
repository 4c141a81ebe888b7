"""Edge-case test vectors: crafted keys and signatures on which Ed25519 libraries disagree.

Peers that evaluated a vector differently would diverge, so ``identity`` checks all vectors on
import.

Besides its prime-order group, the curve has points of small order. A key or a commitment (the first
half of a signature) can have such a point as a component, and libsodium releases treat these cases
differently. Releases up to 1.0.20 accept keys with a component of order two. The development
version accepts commitments with such a component.
"""

from typing import Final, NamedTuple

MESSAGE: Final = b"gossipbook"


class SignatureVector(NamedTuple):
    """A signature of `MESSAGE`, and the results that all peers must compute for it."""

    description: str
    key: bytes
    signature: bytes
    is_peer_id: bool
    """Whether the key is a valid peer id."""
    is_accepted: bool


_KEY: Final = bytes.fromhex("1df504fdb5b4b1eade34336d07513c1fc123ce83eda7394d4fb30c41426424cc")
_MIXED_KEY: Final = bytes.fromhex(
    "d00afb024a4b4e1521cbcc92f8aec3e03edc317c1258c6b2b04cf3bebd9bdb33"
)
"""`_KEY` plus the curve point of order two."""
_COMMITMENT: Final = bytes.fromhex(
    "5866666666666666666666666666666666666666666666666666666666666666"
)
"""A valid commitment (a signature's R value) for several vectors: the curve's base point."""

SIGNATURES: Final = (
    SignatureVector(
        "an honest signature",
        _KEY,
        _COMMITMENT
        + bytes.fromhex("48b5b9086431fd26ef043014774452fbe888005ef90caf5a9f4191e066c1f602"),
        is_peer_id=True,
        is_accepted=True,
    ),
    SignatureVector(
        "a scalar that is not reduced",
        _KEY,
        _COMMITMENT
        + bytes.fromhex("3589af657e940f7fc5a127b7553e3110e988005ef90caf5a9f4191e066c1f612"),
        is_peer_id=True,
        is_accepted=False,
    ),
    SignatureVector(
        "a commitment with a component of order two",
        _KEY,
        bytes.fromhex(
            "9599999999999999999999999999999999999999999999999999999999999999"
            "8f451e503e024f7b6ae08f5bfb8d2d7aa89cd0567f6e7ce3a6409a071d7b5203"
        ),
        is_peer_id=True,
        is_accepted=False,
    ),
    SignatureVector(
        "a key with a component of order two that cancels out",
        _MIXED_KEY,
        _COMMITMENT
        + bytes.fromhex("8040095968e77207fbd180c60cf1fe2d281b54d57232fec2f954bfb8d1001f0e"),
        is_peer_id=False,
        is_accepted=True,
    ),
    SignatureVector(
        "a key with a component of order two that does not cancel out",
        _MIXED_KEY,
        bytes.fromhex(
            "c9a3f86aae465f0e56513864510f3997561fa2c9e85ea21dc2292309f3cd6022"
            "a8eab2a3f74f9fc4f89c20c267622cbf1011a408c7012ad0ee4a09a21596e700"
        ),
        is_peer_id=False,
        is_accepted=False,
    ),
    SignatureVector(
        "a commitment of order one",
        _KEY,
        bytes.fromhex(
            "0100000000000000000000000000000000000000000000000000000000000000"
            "767d9e921a0a35b8712c4d2c54b6442b9050bb048dae1d0e560edf01dc9adb0b"
        ),
        is_peer_id=True,
        is_accepted=False,
    ),
    SignatureVector(
        "a commitment in a non-canonical encoding",
        _KEY,
        bytes.fromhex(
            "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"
            "f24861899ea37b00c07e19bbc6871d8ebfcc7ecff584288f2d4ffa2cd391f907"
        ),
        is_peer_id=True,
        is_accepted=False,
    ),
    SignatureVector(
        "a key of order one",
        bytes.fromhex("0100000000000000000000000000000000000000000000000000000000000000"),
        _COMMITMENT
        + bytes.fromhex("0100000000000000000000000000000000000000000000000000000000000000"),
        is_peer_id=False,
        is_accepted=False,
    ),
    SignatureVector(
        "a key in a non-canonical encoding",
        bytes.fromhex("eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
        _COMMITMENT
        + bytes.fromhex("0100000000000000000000000000000000000000000000000000000000000000"),
        is_peer_id=False,
        is_accepted=False,
    ),
    SignatureVector(
        "a key of order two",
        bytes.fromhex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
        _COMMITMENT
        + bytes.fromhex("0100000000000000000000000000000000000000000000000000000000000000"),
        is_peer_id=False,
        is_accepted=False,
    ),
)
