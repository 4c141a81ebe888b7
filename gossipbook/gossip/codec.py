"""The wire encoding of messages, and the numbers of a market's kinds of message.

A message is one CBOR array ``[kind, ...]`` of integers and byte strings. Repeated records (heads,
ids, cuts) are packed into one byte string, fixed-width and big-endian. A malformed frame raises a
``RemoteError``, which closes its link. ``docs/reference/wire.md`` specifies the format.

Each kind is defined next to the component that handles it. A message's ``fields`` method returns
the array's items, and ``read`` parses them. A message with only integer fields needs neither
method.
"""

from collections.abc import Callable, Mapping
from struct import error as StructError
from typing import Any, NamedTuple

from gossipbook.errors import EncodingError, ProtocolViolation, RemoteError
from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import ForkProofs, GetIds, Ids
from gossipbook.gossip.framework.decoding import in_message, read_int
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.names import GetNames, Names, NameSummary
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.peering import Goodbye, KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.identity import PeerId
from gossipbook.util.encoding import decode, encode, leading_integer

MARKET_KINDS: dict[int, Any] = {
    0: News,
    1: GetEntries,
    2: Compare,
    3: AllHeads,
    4: GetHeads,
    5: GetIds,
    6: Ids,
    7: ForkProofs,
    8: Ping,
    9: Pong,
    10: Peers,
    11: Goodbye,
    12: YourHead,
    25: KeyInUse,
    31: NameSummary,
    32: GetNames,
    33: Names,
}
"""The message classes by their numbers on the wire, which a version of the link protocol fixes."""


class Rule(NamedTuple):
    """The handler, rate limit and access check for one kind of message.

    A handler raises ``RemoteError`` for a protocol violation. The link is then closed, and the
    sender is banned for a minute. It can skip the hooks (``gossip/framework/component.py``).
    """

    handle: Callable[[Link, Any], object]
    tokens: Callable[[Any], int] | None = None
    """Returns a message's cost in rate limit tokens. A message is ignored if its link has too few
    tokens left. Without this, the handler may charge a cost itself.
    """
    sender: Callable[[PeerId], bool] | None = None
    """Returns whether a peer may send this kind of message. If not, the message is ignored."""


def one_token(_: Any) -> int:
    """Return the rate limit cost of a request that is cheap to answer."""
    return 1


class Codec:
    """Encodes and decodes the messages of one network. Any other kind is a protocol violation."""

    def __init__(self, kinds: Mapping[int, Any]) -> None:
        self._kinds = kinds
        self.numbers = {kind: number for number, kind in kinds.items()}

    def encode(self, message: Message) -> bytes:
        """Return the frame for ``message``."""
        fields = message.fields() if hasattr(message, "fields") else message
        return encode([self.numbers[type(message)], *fields])

    def kind_of(self, data: bytes) -> type | None:
        """Return the message class that a frame claims, if any, without decoding its fields."""
        number = leading_integer(data)
        return None if number is None else self._kinds.get(number)

    def decode(self, data: bytes, *, max_size: int) -> Message:
        """Parse a frame. Raise ``EncodingError`` or ``ProtocolViolation`` if it is malformed.
        The error names the kind of message, if the frame begins with one.
        """
        try:
            fields = decode(data, max_size=max_size)
        except EncodingError as error:
            if claimed := self.kind_of(data):
                raise EncodingError(in_message(claimed, error)) from None
            raise
        if not isinstance(fields, list) or not fields or not isinstance(fields[0], int):
            raise ProtocolViolation("expected a message: an array that starts with its kind")
        number = fields[0]
        if number not in self._kinds:
            raise ProtocolViolation(f"unknown message kind {number}")
        kind, items = self._kinds[number], fields[1:]
        try:
            message: Message = (
                kind.read(*items) if hasattr(kind, "read") else kind(*map(read_int, items))
            )
        except TypeError, ValueError, AttributeError, StructError, OverflowError:
            raise ProtocolViolation(in_message(kind, "malformed fields")) from None
        except RemoteError as error:
            raise type(error)(in_message(kind, error)) from None
        return message


MARKET_CODEC = Codec(MARKET_KINDS)
