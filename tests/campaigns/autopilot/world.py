"""The circumstances of a story: its members' number, network, clocks and processor."""

from dataclasses import dataclass

import gossipbook as gb

SIZES = {2: 30, 3: 60, 4: 45, 5: 35, 6: 20, 8: 6, 14: 3, 40: 1}
"""The numbers of first members, with their weights. The cost grows with their square."""
LINKS = (
    gb.Link((0.001, 0.003)),
    gb.Link((0.005, 0.05)),
    gb.Link((0.03, 0.09), loss=0.01, tcp=True),
)
BUSY = 8
"""The slowness of a busy machine, on which the members share an eighth of a core."""


@dataclass(frozen=True, kw_only=True)
class World:
    size: int
    link: gb.Link = LINKS[0]
    funds: gb.Funds | None = None
    has_nat: bool = False
    """Whether only the first two members have an open port."""
    max_clock_error_s: float = 0
    slowness: float = 1
    """The factor on the prices of ``processor.py``."""
    has_hosts: bool = False
    """Whether any volunteer invites, and makes the calls of ``hosting.py``."""


def draw_world(draw, size=None):
    size = size or weighted(draw, SIZES)
    has_good_machines = size > 2 and draw.random() < 0.2
    is_skewed = not has_good_machines and draw.random() < 0.35
    is_busy = not has_good_machines and draw.random() < 0.25
    return World(
        size=size,
        link=draw.choice(LINKS),
        funds=draw.choice([None, gb.Funds(quantity=3, cash=150)]),
        has_nat=draw.random() < 0.2,
        max_clock_error_s=8 if is_skewed else 0,
        slowness=(BUSY if is_busy else 1) * min(1, 5 / size) ** 2,  # the load of at most five
    )


def weighted(draw, weights):
    return draw.choices(list(weights), list(weights.values()))[0]
