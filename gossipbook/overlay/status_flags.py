"""In-band capabilities: how a peer announces the messages that it understands.

A transport need not report a version, and a peer bans the sender of an unknown message. So every
``Ping`` carries flags in the high bits of its ``token`` field::

    token = flags << 44 | mesh digest << 28 | counter

A ping is among the first messages on a link and is repeated until answered, so a lost announcement
needs no acknowledgement. Unknown flags are ignored. Send a message that the previous release lacks
only over a link that ``has`` its flag.
"""

from enum import IntFlag, unique

from gossipbook.overlay.mesh import NO_MESH

TOO_OLD = (
    "it runs gossipbook 0.5 or older, and this release links only to 0.6 or newer. Upgrade that "
    "peer, which keeps its data (docs/operations/upgrades.md)"
)
"""The reason for closing a link whose pings lack ``StatusFlag.KNOWS_LEVEL``."""

_SHIFT = 44
_MESH_SHIFT = 28


@unique
class StatusFlag(IntFlag):
    """The feature and status flags that a peer announces in its pings."""

    LEDGER = 1
    """The peer understands the upgrade seal, the checkpoint format after it, and the ``GetBlock``
    and ``Block`` messages.
    """

    SEEKING = 4
    """The peer understands the NAT traversal messages ``Seeking`` and ``TunnelCall``."""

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

    FAST_SEALS = 512
    """The peer's rate limit on votes does not cap the rate of seals."""

    KNOWS_LEVEL = 1024
    """The peer implements protocol level 2. Every link requires this flag. A later level is
    announced separately (docs/design/changing_rules.md#changing-the-replicated-rules).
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


ALWAYS_SENT = (
    StatusFlag.LEDGER | StatusFlag.SEEKING | StatusFlag.FAST_SEALS | StatusFlag.KNOWS_LEVEL
)
"""The flags of every ping. Release 0.6 tests all of them."""


def ping_token(flags: int, counter: int, *, mesh: int = NO_MESH) -> int:
    """Return the ``token`` field of a ``Ping``, which packs the status flags, the digest of the
    witness mesh, and a counter.
    """
    return int(flags) << _SHIFT | mesh << _MESH_SHIFT | counter % (1 << _MESH_SHIFT)


def mesh_in(token: int) -> int:
    """Return the digest of the witness mesh in a ping's ``token`` field."""
    return token % (1 << _SHIFT) >> _MESH_SHIFT


def flags_in(token: int) -> int:
    """Return the status flags in a ping's ``token`` field."""
    return token >> _SHIFT
