"""Status flags: what a peer is doing or needs at present, as it announces in every ``Ping``::

    token = flags << 44 | mesh digest << 28 | counter

A ping is among the first messages on a link and is repeated until answered, so a lost announcement
needs no acknowledgement. A flag is an unsigned claim, and holds until the link's next ping. Unknown
flags are ignored.
"""

from enum import IntFlag, unique

_SHIFT = 44
_MESH_SHIFT = 28
_DISTANCE_SHIFT = 9

MAX_FETCH_DISTANCE = 3

NO_MESH = 0
"""The mesh digest of a peer that has no fellows (``policy.py``), or has not sent a ping yet."""


@unique
class StatusFlag(IntFlag):
    """The flags of a ping. All are clear until a link's first ping."""

    TUNNELS = 8
    """The peer's transport can open tunnels."""

    RELAY = 16
    """The peer relays tunnels between witnesses."""

    CROWDED = 32
    """The sender has more links than its ``link_limit``. The receiver should close this link if it
    has enough other links.
    """

    FULL = 64
    """The sender has its maximum number of links (``crowd_limit``), and is closing this link."""

    NO_QUORUM = 128
    """The sender is a witness that has been linked to too few witnesses for a quorum for several
    seconds.
    """

    LOST_VOTES = 256
    """The sender has no complete record of its votes. It may once have had later seals than it
    reports, so a recovering witness must not count its report.
    """

    FETCHING = 512
    """The sender is catching up, and awaits entries or seals that the receiver has not reported."""

    BEHIND_FETCHER = 1024
    """The sender waits for a link that is ``FETCHING``. Together, the two flags are a number from 1
    to 3: the distance in links to the peer that is fetching (``gossip/catch_up.py``).
    """

    ONE_LINK = 4096
    """The sender has too few links to outvote its own clock, and asks for the corrected time."""

    CORRECTED_CLOCK = 8192
    """Only in a pong: it has the sender's corrected time. The flag counts if the ping had
    ``ONE_LINK``, or if the sender is a witness.
    """

    IDLE = 16384
    """The sender wants no regular pings on this link, and tolerates silence except after its own
    pings.
    """

    DIRECT_SEALS = 32768
    """The sender receives the seals from a witness in good time, and needs no forwarded copies."""

    SLOW_DOWN = 65536
    """The sender is the sole witness, and the receiver's orders are delaying other members."""

    VOLUNTEER = 131072
    """The sender runs the autopilot, has caught up, could vote, and is not stopping."""


def ping_token(flags: int, counter: int, *, mesh: int = NO_MESH) -> int:
    """Return the ``token`` field of a ``Ping``, which packs the status flags, the digest of the
    witness mesh, and a counter.
    """
    return int(flags) << _SHIFT | mesh << _MESH_SHIFT | counter % (1 << _MESH_SHIFT)


def fetch_flags(distance: int) -> int:
    """Return the flags that announce this distance to a fetching peer; 0 means none."""
    return distance << _DISTANCE_SHIFT


def fetch_distance_in(flags: int) -> int:
    return flags >> _DISTANCE_SHIFT & MAX_FETCH_DISTANCE


def mesh_in(token: int) -> int:
    """Return the digest of the witness mesh in a ping's ``token`` field."""
    return token % (1 << _SHIFT) >> _MESH_SHIFT


def flags_in(token: int) -> int:
    """Return the status flags in a ping's ``token`` field."""
    return token >> _SHIFT
