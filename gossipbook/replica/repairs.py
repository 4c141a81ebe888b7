"""Repairs a market whose memory is corrupt, by a replay and a swap.

A flipped bit can change a resting order, break a queue, or spoil packed history. Nothing tells us
how far the damage has spread, so a book cannot be patched. But a market follows from its signed
entries alone. A repair therefore replays them beside the corrupt state, and swaps the result in.
Subscribers get the difference as an ordinary update, with the reason "repaired".

The detectors differ only in where the replay can begin::

    what was detected                 the replay begins at           and replaces
    the engine raises an error        the engine's initial state     the engine
    packed history cannot be read     the first entry of each log    segments and engine
    a recheck finds another book      the end of the recheck         what the recheck has replayed

A recheck (``divergence/book_recheck.py``) has time to replay in slices, so its repair adds only the
entries since. After an error the caller cannot go on, so the whole replay takes one step.

With witnesses, an engine's initial state is a checkpoint. A wrong checkpoint is replayed and
replaced in turn, in ``finality/sync/checkpoint_recheck.py``. The trade totals before it have no
entries left to replay, so ``finality/sync/totals_scrub.py`` restores them from the checkpoint.
"""

from collections.abc import Callable

from gossipbook.replica.divergence.book_recheck import Recheck
from gossipbook.replica.market import CorruptHistory, MarketReplica, Update


class Repairs:
    """Repairs the markets of one replica. An error during the replay propagates: fresh state has
    failed too, so the cause is a bug rather than corrupt memory.
    """

    def __init__(self) -> None:
        self.count = 0
        """The number of repairs so far."""
        self.error_count = 0
        """The number of those that followed an error, and not a recheck."""
        self.rebuild_from_logs: Callable[[MarketReplica], Update | None] | None = None
        """Replaces a market's segments and engine. None unless history is packed."""
        self._errors: list[tuple[str, str]] = []

    def run[T](self, market: MarketReplica, action: Callable[[], T]) -> T:
        """Return the result of ``action``. If it fails, repair the market and retry."""
        try:
            return action()
        except Exception as error:
            self.after_engine_error(market, error, watched=False)
            return action()

    def after_engine_error(
        self, market: MarketReplica, error: Exception, *, watched: bool
    ) -> Update | None:
        self._record(market, error)
        return self._rebuild(market, watched=watched)

    def after_history_error(self, market: MarketReplica, error: Exception) -> Update | None:
        self._record(market, error)
        return self._rebuild_from_logs(market)

    def after_recheck(self, recheck: Recheck, *, watched: bool) -> Update | None:
        self.count += 1
        if recheck.can_swap:
            return recheck.swap(watched=watched)
        return self._rebuild(recheck.market, watched=watched)

    def take_errors(self) -> list[tuple[str, str]]:
        """Return (market, error) for each repair after an error since the last call."""
        errors, self._errors = self._errors, []
        return errors

    def _record(self, market: MarketReplica, error: Exception) -> None:
        self._errors.append((market.symbol, f"{type(error).__name__}: {error}"))
        self.count += 1
        self.error_count += 1

    def _rebuild(self, market: MarketReplica, *, watched: bool) -> Update | None:
        try:
            return market.rebuild(watched=watched)
        except CorruptHistory:  # the engine's initial state is a packed snapshot, and corrupt too
            return self._rebuild_from_logs(market)

    def _rebuild_from_logs(self, market: MarketReplica) -> Update | None:
        assert self.rebuild_from_logs is not None, "only packed history can be corrupt"
        return self.rebuild_from_logs(market)
