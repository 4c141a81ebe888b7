"""The links' claims that our log is longer than we know, and how long each counts.

A true claim that is ignored forks the key, and a false one that counts for ever stops it. So claims
expire together, in *cohorts*. A peer whose claim has expired, or that has withdrawn it, cannot make
another. A further peer can, since it may be the honest holder of the entries. But its cohort
expires sooner, and the number of cohorts is limited because keys may be free.
"""

from collections.abc import Iterable

from gossipbook.gossip.framework.claims import CLAIM_TIMEOUT_US, ClaimTimer
from gossipbook.identity import PeerId
from gossipbook.util.limits import drop_oldest

LATER_TIMEOUT_US = 5_000_000
MAX_COHORTS = 4

MAX_CLAIMANTS = 1_024


class LengthClaims:
    """The claims of the current cohort, and the peers whose claims have ended."""

    def __init__(self) -> None:
        self.timer = ClaimTimer()
        self._lengths: dict[PeerId, int] = {}  # a claim outlasts its link
        self._refuted: dict[PeerId, None] = {}
        self._cohorts_expired = 0
        self._is_waiting = False

    @property
    def length(self) -> int:
        """The greatest length that is claimed."""
        return max(self._lengths.values(), default=0)

    @property
    def timeout_us(self) -> int:
        """How long the claims of this cohort may keep us waiting without progress."""
        return LATER_TIMEOUT_US if self._cohorts_expired else CLAIM_TIMEOUT_US

    def add(self, peer_id: PeerId, length: int, *, has_delivered: bool = False) -> bool:
        """Record a claim, and return whether it counts. It always does if the peer has just
        delivered entries of our log.
        """
        is_credible = peer_id not in self._refuted and self._cohorts_expired < MAX_COHORTS
        if not (is_credible or has_delivered):
            return False
        self._lengths[peer_id] = max(length, self._lengths.get(peer_id, 0))
        drop_oldest(self._lengths, MAX_CLAIMANTS)
        return True

    def withdraw(self, peer_id: PeerId, held: int) -> None:
        """Lower a peer's claim to the length that it admits to holding."""
        if held < self._lengths.get(peer_id, 0):
            self._lengths[peer_id] = held
            self._refute([peer_id])

    def wait(self, now_us: int, *, progress: int) -> int:
        """Record that claims keep us waiting, and return for how long their cohort has run.

        A cohort whose claims were withdrawn still ends at its deadline. A claim that arrives after
        that starts the next cohort.
        """
        if not self._is_waiting and self.timer.wait(now_us, progress=progress) >= self.timeout_us:
            self._start_next_cohort()
        self._is_waiting = True
        return self.timer.wait(now_us, progress=progress)

    def stop_waiting(self) -> None:
        """Record that no claim keeps us waiting any more."""
        self._is_waiting = False

    def expire(self) -> None:
        """Discard the claims of this cohort."""
        self._refute(self._lengths)
        self._lengths = {}
        self._start_next_cohort()

    def _start_next_cohort(self) -> None:
        self._cohorts_expired += 1
        self.timer.reset()

    def _refute(self, peer_ids: Iterable[PeerId]) -> None:
        self._refuted.update(dict.fromkeys(peer_ids))
        drop_oldest(self._refuted, MAX_CLAIMANTS)
