"""In-band capabilities: how a peer announces the messages that it understands.

A transport need not report a version, and 0.3 bans a peer that sends an unknown message. So every
``Ping`` carries flags in the high bits of its token, which 0.3 merely echoes::

    token = flags << 44 | mesh digest << 28 | counter

A ping is among the first messages on a link and is repeated every second, so a lost announcement
needs no acknowledgement, and a ping without flags identifies 0.3. Unknown flags are ignored. Send a
message that 0.3 lacks only over a link that ``has`` its flag.
"""

from enum import IntFlag

from gossipbook.gossip.mesh import NO_MESH

_SHIFT = 44
_MESH_SHIFT = 28


class Capability(IntFlag):
    """The flags of a ping."""

    LEDGER = 1
    """The peer understands upgrade seals, extended checkpoints, ``GetBlock`` and ``Block``."""

    READY = 2
    """The peer is a witness, and would accept an upgrade seal now."""

    SEEKING = 4
    """The peer understands ``Seeking`` and ``TunnelCall``."""

    TUNNELS = 8
    """The peer's transport can open tunnels."""

    RELAY = 16
    """The peer relays tunnels between witnesses."""

    CROWDED = 32
    """This link exceeds the peer's ``link_limit``. The receiver closes it if it has others."""

    FULL = 64
    """The peer has reached its ``crowd_limit``, and closes this link."""

    NO_QUORUM = 128
    """The peer is a witness, and has been linked to less than a quorum for several seconds."""


def ping_token(capabilities: Capability, counter: int, *, mesh: int = NO_MESH) -> int:
    """Return the token that announces these capabilities and this mesh digest."""
    return int(capabilities) << _SHIFT | mesh << _MESH_SHIFT | counter % (1 << _MESH_SHIFT)


def mesh_in(token: int) -> int:
    """Return the mesh digest in a ping's token. In a token of 0.3 these bits are the counter's."""
    return token % (1 << _SHIFT) >> _MESH_SHIFT if flags_in(token) else NO_MESH


def flags_in(token: int) -> int:
    """Return the flags that a ping's token announces."""
    return token >> _SHIFT
