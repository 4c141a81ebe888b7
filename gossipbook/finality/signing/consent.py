"""The operator's consent: what a recovery may risk, because no peer can know that it is safe.

The command ``rejoin`` or its option gives it. It is not stored, so each run needs it anew.
"""

from dataclasses import dataclass

REJOIN = "type `rejoin` (`gossipbook ask STORE rejoin`, or peer.rejoin())"
ACCEPT_LOSS = "type `rejoin accept-loss` (accept_loss=True)"


@dataclass(slots=True)
class Consent:
    allows_recovery: bool
    """Whether a witness may go on from what the peers that it knows of return."""
    accepts_loss: bool
    """Whether any peer may go on without absent members, and with less than its watermark."""

    def give(self, *, accepts_loss: bool) -> None:
        """Add the command's consent. A later command takes nothing back."""
        self.allows_recovery = True
        self.accepts_loss |= accepts_loss
