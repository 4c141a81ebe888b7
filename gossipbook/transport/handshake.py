"""Two hellos and two signatures prove which peer is at the other end of a TLS connection.

TLS keeps out listeners, and proves nothing about the other end: certificates are made afresh at
every start and signed by nobody. So each side proves with its peer key who it is:

    dialler                                         listener
       | -- hello: network, id, nonce, address ------> |   network and membership checked
       | <------ hello: the same of the other side --- |   (or a refusal that says why)
       | <------------------- proof: a signature ----- |
       | -- proof: a signature ----------------------> |

Both sign the same things: the hash of the listener's certificate, both hellos as they went over the
wire, and which of the two they are. So a signature is good for this TLS connection, this pair of
peers and this pair of nonces only. An attacker in between has another certificate: what it relays,
reflects or replays was signed for another connection. Either side signs only when the other one
belongs to the network.

Source of the shape: the SIGMA protocols (Krawczyk, CRYPTO 2003), with the key exchange left to TLS.
This module sends nothing; ``tls.py`` does.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

from gossipbook.encoding import Item, decode, encode
from gossipbook.errors import (
    BadSignature,
    EncodingError,
    ProtocolViolation,
    RemoteError,
    WrongNetwork,
)
from gossipbook.genesis import Genesis
from gossipbook.gossip.interface import LINK_VERSIONS, MAX_ADDRESS_BYTES
from gossipbook.identity import Keypair, PeerId, short, verify
from gossipbook.transport.framing import framed

MAX_FRAME_BYTES: Final = 1_024
NONCE_BYTES: Final = 32
PROCESS_BYTES: Final = 8
"""The first bytes of a nonce, which are the same in all hellos of one process."""
MAX_VERSIONS: Final = 16
LEG: Final = (1_000,)
"""As the versions of a hello: the dialler wants no link, but a tunnel to the ``expected`` peer."""

DIALLER: Final = b"\x00"
LISTENER: Final = b"\x01"

_DOMAIN: Final = b"gossipbook/1 link\0"
_HELLO, _PROOF, _REFUSAL = 0, 1, 2

WRONG_NETWORK, NOT_A_MEMBER, NO_COMMON_VERSION = 0, 1, 2


@dataclass(frozen=True, slots=True)
class Hello:
    """The first frame of each side. ``expected`` is the peer that the dialler wants to reach;
    another may answer. ``address`` is where this side can be dialled (":7000" if it does not know
    its own host)."""

    network_id: bytes
    peer_id: PeerId
    nonce: bytes
    expected: PeerId | None = None
    address: bytes | None = None
    versions: tuple[int, ...] = LINK_VERSIONS

    @property
    def process(self) -> bytes:
        """Tells apart two processes with one key."""
        return self.nonce[:PROCESS_BYTES]

    @property
    def tunnel_target(self) -> PeerId | None:
        """The peer to which the dialler wants a tunnel; None if it wants a link."""
        return self.expected if self.versions == LEG else None

    def encode(self) -> bytes:
        """The hello as a frame."""
        who = self.network_id, self.peer_id, self.nonce
        return encode([_HELLO, self.versions, *who, self.expected or b"", self.address or b""])


def decode_hello(frame: bytes) -> Hello:
    """The hello in a frame. Raises EncodingError if it is anything else."""
    fields = _fields(frame)
    match fields:
        case [0, list(versions), bytes(network_id), bytes(peer_id), bytes(nonce), bytes(expected),
              bytes(address)] if (
            len(network_id) == len(peer_id) == 32
            and len(nonce) == NONCE_BYTES
            and len(expected) in (0, 32)
            and len(address) <= MAX_ADDRESS_BYTES
            and 0 < len(versions) <= MAX_VERSIONS
        ):  # fmt: skip
            numbers = tuple(version for version in versions if type(version) is int)
            if len(numbers) == len(versions):
                wanted = PeerId(expected) if expected else None
                who = network_id, PeerId(peer_id), nonce
                return Hello(*who, wanted, address or None, numbers)
    raise EncodingError("the first frame is not a hello")


def encode_proof(signature: bytes) -> bytes:
    """The frame that carries a signature."""
    return encode([_PROOF, signature])


def decode_proof(frame: bytes) -> bytes:
    """The signature in a frame. Raises EncodingError."""
    match _fields(frame):
        case [1, bytes(signature)] if len(signature) == 64:
            return signature
    raise EncodingError("the second frame is not a proof")


def encode_refusal(reason: int, network_id: bytes) -> bytes:
    """A listener's frame with the reason why it refuses the dialler."""
    return encode([_REFUSAL, reason, network_id])


def refusal_in(frame: bytes, genesis: Genesis) -> RemoteError | None:
    """The refusal in a frame, as an error for the dialler; None if it is none. Its sender has
    proven nothing."""
    match _fields(frame):
        case [2, int(reason), bytes(network_id)] if len(network_id) == 32:
            if reason == WRONG_NETWORK and network_id != genesis.network_id:
                return wrong_network(genesis, network_id)
            if reason == NOT_A_MEMBER:
                return ProtocolViolation("the peer there does not count this one as a member")
            if reason == NO_COMMON_VERSION:
                return ProtocolViolation(
                    "the peer there runs another release of gossipbook, which cannot speak with "
                    "this one: update the older of the two"
                )
            return ProtocolViolation(f"the peer there refuses this one (reason {reason})")
    return None


def check_hello(hello: Hello, genesis: Genesis, *, is_welcome: bool) -> None:
    """Check that the other side may be linked. ``is_welcome``: whether our peer admits it. Raises
    WrongNetwork or ProtocolViolation."""
    reason = _why_not(hello, genesis, is_welcome=is_welcome)
    if reason == WRONG_NETWORK:
        raise wrong_network(genesis, hello.network_id)
    if reason == NO_COMMON_VERSION:
        is_older = max(hello.versions) < min(LINK_VERSIONS)
        raise ProtocolViolation(
            "it runs an older release of gossipbook, and has to be updated"
            if is_older
            else "it runs a later release of gossipbook: update this peer"
        )
    if reason == NOT_A_MEMBER:
        raise ProtocolViolation(f"{short(hello.peer_id)} is not a member of {genesis.name!r}")


def refusal_of(hello: Hello, genesis: Genesis, *, is_welcome: bool) -> bytes | None:
    """The refusal to send if `check_hello` raises; None if it does not."""
    reason = _why_not(hello, genesis, is_welcome=is_welcome)
    return None if reason is None else encode_refusal(reason, genesis.network_id)


def _why_not(hello: Hello, genesis: Genesis, *, is_welcome: bool) -> int | None:
    """The reason for which the other side may not be linked; None if it may."""
    if hello.network_id != genesis.network_id:
        return WRONG_NETWORK
    if not {*hello.versions} & {*LINK_VERSIONS} and hello.tunnel_target is None:
        return NO_COMMON_VERSION
    return None if is_welcome else NOT_A_MEMBER


def wrong_network(genesis: Genesis, other_id: bytes) -> WrongNetwork:
    """The error that names both networks."""
    return WrongNetwork(
        f"the peer at the other end is in network {other_id.hex()[:16]}, this one in "
        f"{genesis.name!r} ({genesis.network_id.hex()[:16]}): open both with the same genesis. If "
        "the network was continued, `network FILE` at the prompt of a peer that trades writes the "
        "network file of today"
    )


@dataclass(frozen=True, slots=True)
class Transcript:
    """The content that both sides sign: the frames of the hellos, and the listener's
    certificate."""

    certificate: bytes
    dialler_hello: bytes
    listener_hello: bytes

    def signed_by(self, role: bytes) -> bytes:
        """The bytes that the side with this role signs."""
        hellos = framed([self.dialler_hello, self.listener_hello])
        return _DOMAIN + role + sha256(self.certificate).digest() + hellos

    def prove(self, role: bytes, keypair: Keypair) -> bytes:
        """Our signature, for the other side to `check`."""
        return keypair.sign(self.signed_by(role))

    def check(self, role: bytes, peer_id: PeerId, signature: bytes) -> None:
        """Check that the other side, in this role, has the key that it claims. Raises
        BadSignature."""
        if not verify(peer_id, self.signed_by(role), signature):
            raise BadSignature(
                f"it does not prove that it is {short(peer_id)}: its signature is not for this "
                "connection; an attacker in between may be relaying it"
            )


def _fields(frame: bytes) -> Sequence[Item]:
    item = decode(frame, max_size=MAX_FRAME_BYTES)
    if not isinstance(item, list):
        raise EncodingError("a frame is an array")
    return item
