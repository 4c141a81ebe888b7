"""What the simulated and the real side of the scenario ``tcp`` have in common."""

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

import gossipbook as gb

WARM_S = 6.0
"""Long enough for the links to form, and to end the frequent pings of a new link."""
DRAIN_S = 4.0

ORDER = gb.LimitOrder("KWH", "buy", price=1, quantity=1)


class Outcome(NamedTuple):
    """What one copy of the network has seen."""

    delays_s: list[float]
    """For each order, the time from its author's disk until the last peer has it."""
    has_closed: bool
    """Whether any link has closed."""


def genesis_of(plan: dict[str, Any], keys: Sequence[gb.Keypair]) -> gb.Genesis:
    members = [key.peer_id for key in keys]
    witnesses = members[: plan["witnesses"]]
    return gb.Genesis("tcp", [gb.Market("KWH")], members=members, witnesses=witnesses)


def orders_of(plan: dict[str, Any], random: Random) -> Iterator[tuple[float, int]]:
    """Yield the pause before each order, in seconds, and the index of its author."""
    for _ in range(round(plan["seconds"] * plan["orders_per_s"])):
        gap_s = random.uniform(0.5, 1.5) / plan["orders_per_s"]
        yield gap_s, plan["peers"] - 1 - random.randrange(plan["authors"])
