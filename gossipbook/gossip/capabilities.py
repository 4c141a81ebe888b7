"""In-band capabilities: how a peer announces the messages that it understands.

A transport need not report a version, and 0.3 bans a peer that sends an unknown message. So every
``Ping`` carries flags in the high bits of its token, which 0.3 merely echoes::

    token = flags << 44 | counter

A ping is among the first messages on a link and is repeated every second, so a lost announcement
needs no acknowledgement, and a ping without flags identifies 0.3. Unknown flags are ignored. Send a
message that 0.3 lacks only over a link that ``has`` its flag.
"""

from enum import IntFlag

_SHIFT = 44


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
    """This link is beyond the peer's ``link_limit``: give it up if you have others."""

    FULL = 64
    """The peer has reached its ``crowd_limit``, and closes this link."""

    NO_QUORUM = 128
    """The peer is a witness, and has been linked to too few witnesses for seconds."""


def ping_token(capabilities: Capability, counter: int) -> int:
    """Return the token that announces these capabilities."""
    return int(capabilities) << _SHIFT | counter % (1 << _SHIFT)


def flags_in(token: int) -> int:
    """Return the flags that a ping's token announces."""
    return token >> _SHIFT
