"""The sizes at which history is packed. They affect a replica's cost, but never its results."""

from typing import NamedTuple


class Windows(NamedTuple):
    """Sizes in commands, unless their names say otherwise."""

    young: int = 8_192
    """A replica packs nothing until it has had more commands or entries than this."""
    in_place: int = 4_096
    """The most that one step rolls back and applies in the live engines of all markets. Short
    replays have this much room in a step too, and so has packing.
    """
    market: int = 128
    """The work of replaying or packing a market, besides its commands and resting orders."""
    kept: int = 1_024
    """What the live engine of a busy market keeps, so that slightly late orders stay cheap."""
    quiet_kept: int = 400
    least_kept: int = 16
    """Quiet markets share ``kept``, and each keeps a number between these two. Every live command
    is half a dozen objects, which lengthen the pauses of the garbage collector.
    """
    segment: int = 2_048
    """The size of the segments that a replay builds."""
    per_resting: int = 3
    per_kept: int = 5
    """A segment has this many commands for each resting order, and for each command that the live
    engine keeps. Snapshots, and applying the kept commands again, then cost little per command.
    """
    step: int = 1_024
    """The work of one step of a replay."""
    chunk: int = 128
    """The unit in which a backlog is packed. A replay holds one for each author in decoded form."""
    tidy: int = 1_024
    """The number of new commands and entries after which logs and waiting entries are packed."""
    recent_ms: int = 70_000
    """Entries stay decoded for as long as peers compare the cuts between them."""
    recent_bytes: int = 262_144
    """The most that stays decoded of one log, however recent it is."""
    in_flight_ms: int = 1_000
    """Orders in transit may precede the commands of this period. A live engine keeps them too, up
    to twice ``kept``.
    """
    block: int = 256
    """The most commands, or rows of a table, that a small read unpacks at once."""
    store_bytes: int = 1_048_576
    """A larger store is packed while it is read."""
    uncached: int = 1_024
    """A young replica has no summary until it has applied more commands than this."""
    stale: int = 256
    """A closing peer renews its summary if that spares a start this many commands."""


CURRENT = Windows()
"""The sizes for new replicas. Tests replace them, so that short histories are packed too."""
