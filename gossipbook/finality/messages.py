"""The messages of a network with witnesses: those of a market, and those of finality.

Tools that look at the frames of any network use this codec too.
"""

from typing import Any

from gossipbook.finality.consensus.messages import GetSeals, Seals, Votes
from gossipbook.finality.consensus.witness_status import CannotVote
from gossipbook.finality.overlay.tunnels import Seeking, TunnelCall
from gossipbook.finality.sync.block_exchange import Block, GetBlock
from gossipbook.finality.sync.checkpoints import StateVotes
from gossipbook.finality.sync.state_sync import Chunk, GetChunk, GetHandovers, Handovers
from gossipbook.finality.sync.totals_download import GetSums, SumsPart
from gossipbook.gossip.codec import MARKET_KINDS, Codec

FINALITY_KINDS: dict[int, Any] = {
    13: Votes,
    14: Seals,
    15: GetSeals,
    16: StateVotes,
    17: GetHandovers,
    18: Handovers,
    19: GetChunk,
    20: Chunk,
    23: GetSums,
    24: SumsPart,
    26: CannotVote,
    27: GetBlock,
    28: Block,
    29: Seeking,
    30: TunnelCall,
}

KINDS = dict(sorted((MARKET_KINDS | FINALITY_KINDS).items()))
"""All message classes, by their numbers on the wire."""

CODEC = Codec(KINDS)

NUMBERS = CODEC.numbers
encode_message = CODEC.encode
decode_message = CODEC.decode
kind_of = CODEC.kind_of
