"""The frames of the join exchange, in which a guest presents an invitation to its inviter.

It runs at the inviter's usual port. The first frame tells it from the handshake of a link::

    guest                                           inviter
      | -- Knock: pin, nonce -------------------------> |   a wrong pin gets WRONG_PIN
      | <------------- Identity: key, nonce, signature  |   the guest checks the key against the pin
      | -- Request: key, secret, name, signature -----> |   so only the pinned key sees the secret
      | <----------------- Welcome, Waiting or Refusal  |

Both sides sign a ``Transcript`` as for a link, but in roles of their own. So no signature is valid
for a link, or for another connection. This module does no I/O; ``join_exchange.py`` does.
"""

from dataclasses import astuple, dataclass, field
from typing import Final, TypeAlias

from gossipbook.errors import EncodingError
from gossipbook.genesis.file import MAX_FILE_BYTES
from gossipbook.gossip.framework.interface import LINK_VERSION
from gossipbook.identity import PeerId, is_valid_peer_id
from gossipbook.transport.address import PIN_BYTES
from gossipbook.transport.handshake import KNOCK, MAX_FRAME_BYTES, NONCE_BYTES
from gossipbook.util.encoding import decode, encode

SECRET_BYTES: Final = 8
"""The length of a secret. It can be guessed only online, one connection per guess."""
SIGNATURE_BYTES: Final = 64
MAX_REPLY_BYTES: Final = MAX_FILE_BYTES + MAX_FRAME_BYTES

GUEST: Final = b"\x02"
INVITER: Final = b"\x03"

WRONG_PIN: Final = encode([4])

NONCE_PREFIX: Final = f"link {LINK_VERSION}:".encode()
"""The beginning of both nonces, so that nobody is admitted who could not link afterwards. It is no
field of its own, because every release must be able to decode the first two frames.
"""


@dataclass(frozen=True, slots=True)
class Knock:
    """The guest's first frame."""

    pin: bytes
    nonce: bytes


@dataclass(frozen=True, slots=True)
class Identity:
    """The inviter's proof of its key."""

    key: PeerId
    nonce: bytes
    signature: bytes


@dataclass(frozen=True, slots=True)
class Request:
    """A guest's request. ``network_id`` is empty, unless the guest has joined before."""

    key: PeerId
    secret: bytes = field(repr=False)
    name: str
    network_id: bytes
    signature: bytes


@dataclass(frozen=True, slots=True)
class Welcome:
    """The reply to a member: the network file, and the latest checkpoint or ""."""

    network_file: str
    checkpoint: str


@dataclass(frozen=True, slots=True)
class Waiting:
    """The reply to a guest that should ask again."""

    reason: str


@dataclass(frozen=True, slots=True)
class Refusal:
    """The reply to a guest that is not admitted."""

    reason: str


Reply: TypeAlias = Welcome | Waiting | Refusal
Frame: TypeAlias = Knock | Identity | Request | Reply

_NUMBERS: Final = {Knock: KNOCK, Identity: 4, Request: 5, Welcome: 6, Waiting: 7, Refusal: 8}


def encode_frame(frame: Frame) -> bytes:
    fields = [value.encode() if isinstance(value, str) else value for value in astuple(frame)]
    return encode([_NUMBERS[type(frame)], *fields])


def decode_frame(data: bytes) -> Frame:
    """Decode the output of ``encode_frame``. Raises EncodingError for any other bytes."""
    match decode(data, max_size=MAX_REPLY_BYTES):
        case [3, bytes(pin), bytes(nonce)] if (len(pin), len(nonce)) == (PIN_BYTES, NONCE_BYTES):
            return Knock(pin, nonce)
        case [4, bytes(key), bytes(nonce), bytes(signature)] if (
            is_valid_peer_id(key)
            and len(nonce) == NONCE_BYTES
            and len(signature) == SIGNATURE_BYTES
        ):
            return Identity(PeerId(key), nonce, signature)
        case [5, bytes(key), bytes(secret), bytes(name), bytes(network_id), bytes(signature)] if (
            is_valid_peer_id(key)
            and len(secret) == SECRET_BYTES
            and len(network_id) in (0, 32)
            and len(signature) == SIGNATURE_BYTES
        ):
            return Request(PeerId(key), secret, _text(name), network_id, signature)
        case [6, bytes(network_file), bytes(checkpoint)]:
            return Welcome(_text(network_file), _text(checkpoint))
        case [7, bytes(reason)]:
            return Waiting(_text(reason))
        case [8, bytes(reason)]:
            return Refusal(_text(reason))
    raise EncodingError("a malformed frame in the join exchange")


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise EncodingError("a text in the join exchange is not UTF-8") from None
