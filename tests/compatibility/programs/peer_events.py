"""An example of every ``PeerEvent``, with all optional fields set.

They are constructed, because several occur only with corrupt memory or Byzantine peers.
"""

from __future__ import annotations

from datetime import UTC, datetime

import gossipbook as gb
from gossipbook.log.entry import Header, SignedHeader


def peer_events(genesis: gb.Genesis) -> list[gb.PeerEvent]:
    """Return one event of each class, about the members of this network."""
    first, second, *_ = genesis.members
    market = genesis.markets[0].symbol
    witnesses = (
        gb.WitnessStatus(first),
        gb.WitnessStatus(second, "away", datetime(2026, 1, 1, 12, tzinfo=UTC)),
    )
    return [
        gb.PeerUp(second),
        gb.PeerDown(second, "it said goodbye"),
        gb.CaughtUp(),
        gb.FellBehind("no peer is linked"),
        gb.ForkProven(gb.ForkProof(second, 3, _header(second, b"a"), _header(second, b"b"))),
        gb.ClockSkew(offset_us=7_500_000, beyond_bound=True),
        gb.Divergence("healed", second, 12, market, "buy", 500, b"o" * 32, b"t" * 32, "detail"),
        gb.DialRefused("carol", "it is in another network"),
        gb.FinalityStalled(present=1, needed=2, witnesses=witnesses),
        gb.FinalityResumed(),
        gb.MembersChanged(members=genesis.members, witnesses=(first,)),
        gb.NetworkContinued(genesis),
        gb.ApprovalRequested(gb.Remove(first), approved_by=(second,), missing=1),
        gb.ListingOverruled(genesis.markets[0], "another tick size took effect"),
        gb.FloodDetected(second, throttled=True),
    ]


def _header(author: gb.PeerId, filler: bytes) -> SignedHeader:
    """Return a header with a placeholder for its signature."""
    header = Header(author, 3, bytes(32), hlc=1, kind=0, payload_size=9, payload_hash=filler * 32)
    return SignedHeader(header, filler * 64)
