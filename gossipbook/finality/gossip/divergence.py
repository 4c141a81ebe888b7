"""Divergence detection with witnesses, where a recheck replays only from the latest checkpoint.

That checkpoint is in memory too, so it may be the corrupt part. And a cut covers only sealed
entries, so trades that a repair changes were final.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.divergence import Check, Divergences
from gossipbook.gossip.framework.events import CORRUPT_COPY, WRONG_FINAL_TRADES, Divergence
from gossipbook.replica.checkpoint import is_intact
from gossipbook.replica.divergence.book_recheck import Damage, Recheck


class SealedDivergences(Divergences, FinalityComponent):
    """Adopts a replay only if its checkpoint is intact."""

    def _heal(self, check: Check, recheck: Recheck, damage: Damage, detail: str = "") -> None:
        start = self._replica.checkpoints[-1]
        if is_intact(start):
            detail = "" if damage.has_same_trades else WRONG_FINAL_TRADES
            super()._heal(check, recheck, damage, detail)
            return
        self._outbox.emit(
            Divergence(status="unresolved", peer_id=None, cut=start.number, detail=CORRUPT_COPY)
        )
