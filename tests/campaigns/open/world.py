"""The circumstances of an open network's life: its regulars, witness, lines and limits."""

from dataclasses import dataclass

from campaigns.autopilot.world import weighted

import gossipbook as gb

LARGE = 10
"""With this many regulars, ``FEW_LINKS`` applies, so each half of them has enough links."""
SIZES = {2: 10, 3: 9, 4: 4, LARGE: 1}
"""The numbers of regulars, with their weights."""
WIDE = gb.Link((0.01, 0.03), tcp=True)
NARROW = gb.Link((0.02, 0.04), bandwidth=16_000, tcp=True)
LOSSY = gb.Link((0.03, 0.09), loss=0.01, tcp=True)

FEW_LINKS = {"link_target": 3}
FEW_ADDRESSES = {"forget_after_failures": 4, "address_book_limit": 24, "peers_sample": 8}
FEW_LOGS = {"small_frontier_limit": 8, "whole_frontier_limit": 24, "unknown_authors_limit": 48}


@dataclass(frozen=True, kw_only=True)
class World:
    size: int
    link: gb.Link = WIDE
    has_witness: bool = False
    """Whether the first peer is the sole witness."""
    names_all: bool = False
    """Whether each start of a regular names all others. Otherwise it keeps its first contact."""
    has_few_addresses: bool = True
    has_few_logs: bool = False
    has_names: bool = False
    """Whether every peer announces a name."""

    @property
    def config(self):
        return gb.GossipConfig(
            **(FEW_LINKS if self.size >= LARGE else {}),
            **(FEW_ADDRESSES if self.has_few_addresses else {}),
            **(FEW_LOGS if self.has_few_logs else {}),
        )


def draw_world(draw, size=None):
    drawn_size = weighted(draw, SIZES)
    return World(
        size=size or drawn_size,
        link=weighted(draw, {WIDE: 2, NARROW: 2, LOSSY: 1}),
        has_witness=draw.random() < 0.3,
        names_all=draw.random() < 0.25,
        has_few_addresses=draw.random() < 0.85,
        has_few_logs=draw.random() < 0.5,
    )
