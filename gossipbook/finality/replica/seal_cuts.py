"""Divergence detection with witnesses: peers compare their books at seals."""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain

from gossipbook.book.digest import MarketDigest
from gossipbook.book.matching import MatchingEngine
from gossipbook.finality.replica.sealed import SealedHistory
from gossipbook.replica.divergence.cuts import Cuts
from gossipbook.replica.market import (
    REPLAY_COST_US,
    REPLAY_PAUSE_FACTOR,
    MarketReplica,
)


@dataclass(eq=False, kw_only=True)
class SealCuts(Cuts):
    """Cuts for a network with witnesses: at the first seal of each second, and at the latest seal
    if all markets are idle after its second has ended.

    A cut reads only the markets that have changed or were scrubbed since the previous one.

    It rolls back their tails. If that is expensive, the pause of an expensive replay must pass
    first, and the cuts that are due meanwhile are omitted. So a burst of missed seals causes no
    rollbacks, and a steady load still has cuts. The pause is not shared with the markets, whose
    replays would leave no turn for a cut.
    """

    _sealed: SealedHistory
    _has_tail: Callable[[], bool]  # whether entries wait for their seals

    def __post_init__(self) -> None:
        self._recorded_ms = self._sealed.time_ms
        self._paused_us: int | None = None  # when the pause began; None while cuts are cheap
        # By market index, as of the latest cut.
        self._digests: dict[int, MarketDigest] = {}
        self._counts: dict[int, int] = {}
        self._unread: set[int] = set()  # markets that have changed since, or were not all final

    def on_market_change(self, market: MarketReplica) -> None:
        self._unread.add(market.index)

    @property
    def is_due(self) -> bool:
        return self._sealed.time_ms // 1000 > self._recorded_ms // 1000

    def on_all_applied(self, now_us: int) -> None:
        if not self.is_due:
            return
        if self._take_turn(now_us):
            self._retain_seal()
        else:  # other peers have no cut at a later seal of this second
            self._recorded_ms = self._sealed.time_ms

    def _take_turn(self, now_us: int) -> bool:
        """Return whether pacing allows the cut that is due, and begin the next pause if needed."""
        cost = sum(self._markets[index].tail_cost for index in self._unread)
        if cost <= self._settings.free_undo:
            self._paused_us = None
            return True
        if self._paused_us is None:
            self._paused_us = now_us
        rollback_and_replay_us = 2 * cost * REPLAY_COST_US
        if now_us < self._paused_us + REPLAY_PAUSE_FACTOR * rollback_and_replay_us:
            return False
        self._paused_us = now_us
        return True

    def _record(self, newest_second: int, count: int) -> None:
        local_second = newest_second + self._settings.cut_delay_s
        if (
            self._sealed.number
            and self._sealed.time_ms // 1000 != local_second  # or each pause would add a cut
            and self._sealed.number not in self._recorded
            and not self._sealed.checkpoint_is_due
            and not self._has_tail()
            and all(self._markets[index].is_all_final for index in chain(self._dirty, self._unread))
        ):
            self._retain_seal()

    def _on_scrubbed(self, market: MarketReplica) -> None:
        """Update the latest cut with the market's rehashed digest, so that peers detect corruption
        even while there are no new seals.
        """
        self._unread.add(market.index)
        recorded = self._recorded.get(self._sealed.number)
        if recorded is None or self._sealed.checkpoint_is_due or not market.is_all_final:
            return
        if (digest := market.engine.digest()).root != recorded.digests[market.index].root:
            digests = list(recorded.digests)
            digests[market.index] = digest
            self._retain(self._sealed.number, self._sealed.id, digests, recorded.counts)

    def _retain_seal(self) -> None:
        self._recorded_ms = self._sealed.time_ms
        for index in sorted(self._unread):  # so that new markets are appended in order
            market = self._markets[index]
            self._digests[index] = market.as_sealed(MatchingEngine.digest)
            self._counts[index] = market.order.sealed_count
            if market.is_all_final:
                self._unread.remove(index)
        digests, counts = [*self._digests.values()], [*self._counts.values()]
        self._retain(self._sealed.number, self._sealed.id, digests, counts)
