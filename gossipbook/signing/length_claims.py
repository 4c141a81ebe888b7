"""Claims that our own log is longer than we know, and how long each may stay unbacked.

Claims expire together, in rounds. A peer whose claim has expired cannot make another. A further
peer can, since it may be the honest holder of the entries, but its round is shorter, and the number
of rounds is limited because keys may be free.
"""

from gossipbook.gossip.claims import CLAIM_TIMEOUT_US, ClaimTimer
from gossipbook.identity import PeerId
from gossipbook.util.limits import drop_oldest

LATER_TIMEOUT_US = 5_000_000
MAX_ROUNDS = 4

MAX_CLAIMANTS = 1_024


class LengthClaims:
    """The claims of the current round, and the peers whose claims have expired."""

    def __init__(self) -> None:
        self.length = 0
        """The greatest length that is claimed. A claim outlasts its link."""
        self.timer = ClaimTimer()
        self._rounds_expired = 0
        self._claimed_in: dict[PeerId, int] = {}  # the round of each peer's first claim

    @property
    def timeout_us(self) -> int:
        """How long the claims of this round may keep us waiting without progress."""
        return LATER_TIMEOUT_US if self._rounds_expired else CLAIM_TIMEOUT_US

    def add(self, peer_id: PeerId, length: int, *, has_delivered: bool = False) -> bool:
        """Record a claim, and return whether it counts. It always does if the peer has just
        delivered entries of our log.
        """
        is_fresh = (
            self._claimed_in.setdefault(peer_id, self._rounds_expired) == self._rounds_expired
        )
        drop_oldest(self._claimed_in, MAX_CLAIMANTS)
        counts = has_delivered or (is_fresh and self._rounds_expired < MAX_ROUNDS)
        if counts:
            self.length = max(length, self.length)
        return counts

    def expire(self) -> None:
        """Discard the claims of this round."""
        self.length = 0
        self._rounds_expired += 1
        self.timer.reset()
