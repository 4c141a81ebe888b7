"""The scrub of the trade totals: finds and repairs corrupt positions in a network with witnesses.

Peers compare their books (``gossip/divergence.py``), but not the totals of the trades up to the
latest checkpoint. So each peer checks those against its own checkpoint, whenever a link reports its
books.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.events import Divergence

SCRUB_US = 1_000_000
SCRUB_US_PER_BYTE = 30
"""The pause between two checks of the trade totals up to the latest checkpoint: a base, and a share
for their encoded size. That is 256 accounts a second, as in the scrub of the books.
"""


class TotalsScrub(FinalityComponent):
    """Checks and repairs the part of the positions that precedes the latest checkpoint."""

    def __init__(self, context: Context, *, divergences: Divergences) -> None:
        super().__init__(context)
        self._next_scrub_us = 0
        divergences.compare_callbacks.append(self._scrub)

    def _scrub(self) -> None:
        replica, outbox = self._replica, self._outbox
        if outbox.now_us < self._next_scrub_us:
            return
        size_bytes = len(replica.pruned_history.encoded_totals)
        self._next_scrub_us = outbox.now_us + SCRUB_US + SCRUB_US_PER_BYTE * size_bytes
        for symbol in replica.repair_pruned_totals():
            outbox.emit(
                Divergence(
                    status="healed",
                    peer_id=None,
                    cut=replica.checkpoints[-1].number,
                    market=symbol,
                    detail="a position differed from the checkpoint",
                )
            )
