"""Every kind of message between peers, with its number on the wire.

A message is one CBOR array ``[kind, ...]`` of integers and byte strings. If a message carries
many like records (heads, ids, cuts) they stand packed, fixed width and big endian, in one byte
string. What is not exactly a message raises a RemoteError, which ends the link that it came from.
``docs/reference/wire.md`` shows every byte.

The kinds are defined with the part of the protocol that they belong to: ``fields`` says what goes
into the array, and ``read`` makes a message of that. One of integers alone needs neither.
"""

from struct import error as StructError
from typing import Any

from gossipbook.consensus.messages import GetSeals, Seals, Votes
from gossipbook.consensus.witness_status import CannotVote
from gossipbook.encoding import decode, encode
from gossipbook.errors import ProtocolViolation
from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.decoding import read_int
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import ForkProofs, GetIds, Ids
from gossipbook.gossip.outbox import Message
from gossipbook.gossip.peering import Goodbye, KeyInUse, Peers, Ping, Pong
from gossipbook.gossip.tunnels import Seeking, TunnelCall
from gossipbook.signing.head_check import YourHead
from gossipbook.sync.block_exchange import Block, GetBlock
from gossipbook.sync.checkpoints import StateVotes
from gossipbook.sync.state_sync import Chunk, GetChunk, GetHandovers, Handovers
from gossipbook.sync.trade_totals import GetSums, GetSumVotes, SumsPart, SumVotes

KINDS: tuple[Any, ...] = (
    News,
    GetEntries,
    Compare,
    AllHeads,
    GetHeads,
    GetIds,
    Ids,
    ForkProofs,
    Ping,
    Pong,
    Peers,
    Goodbye,
    YourHead,
    Votes,
    Seals,
    GetSeals,
    StateVotes,
    GetHandovers,
    Handovers,
    GetChunk,
    Chunk,
    GetSumVotes,
    SumVotes,
    GetSums,
    SumsPart,
    KeyInUse,
    CannotVote,
    GetBlock,
    Block,
    Seeking,
    TunnelCall,
)
"""A kind's place here is its number: another order is another version of the links. `Rule` in
``protocol`` says how each is taken. The kinds from ``GetBlock`` on need a capability."""

_NUMBERS = {kind: number for number, kind in enumerate(KINDS)}


def encode_message(message: Message) -> bytes:
    """The frame that carries ``message``."""
    fields = getattr(message, "fields", lambda: message)
    return encode([_NUMBERS[type(message)], *fields()])


def decode_message(data: bytes, *, max_size: int) -> Message:
    """The message in a frame. Raises EncodingError or ProtocolViolation."""
    fields = decode(data, max_size=max_size)
    if not isinstance(fields, list) or not fields or not isinstance(fields[0], int):
        raise ProtocolViolation("a message is an array that starts with its kind")
    number = fields[0]
    if not 0 <= number < len(KINDS):
        raise ProtocolViolation(f"no message is of kind {number}")
    try:
        read = getattr(
            KINDS[number], "read", lambda *numbers: KINDS[number](*map(read_int, numbers))
        )
        message: Message = read(*fields[1:])
    except (TypeError, ValueError, AttributeError, StructError, OverflowError):
        raise ProtocolViolation(f"a message of kind {number} has the wrong fields") from None
    return message
