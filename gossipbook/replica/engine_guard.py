"""Fault recovery: replaces a matching engine that raises an error, as after memory corruption."""

from collections.abc import Callable

from gossipbook.replica.market import CorruptHistory, MarketReplica, Update


class EngineGuard:
    """Rebuilds the failed matching engines of a replica, and records the failures."""

    def __init__(self) -> None:
        self.rebuilt_count = 0
        """The number of engines rebuilt after a failure."""
        self.rebuild_from_logs: Callable[[MarketReplica], Update | None] | None = None
        """Rebuilds a market whose packed history is corrupt too."""
        self._faults: list[tuple[str, str]] = []

    def run[T](self, market: MarketReplica, action: Callable[[], T]) -> T:
        """Return the result of ``action``. If it fails, rebuild the market's engine and retry."""
        try:
            return action()
        except Exception as error:
            self.recover(market, error, watched=False)
            return action()

    def recover(self, market: MarketReplica, error: Exception, *, watched: bool) -> Update | None:
        """Replace a failed matching engine with a fresh one. If that fails too, the cause is a bug
        rather than corrupt memory, and its error propagates.
        """
        update = self.rebuild(market, watched=watched)
        self.record(market, error)
        return update

    def rebuild(self, market: MarketReplica, *, watched: bool) -> Update | None:
        """Replay a market's entries in a fresh engine."""
        try:
            return market.rebuild(watched=watched)
        except CorruptHistory:
            assert self.rebuild_from_logs is not None, "only packed history can be corrupt"
            return self.rebuild_from_logs(market)

    def record(self, market: MarketReplica, error: Exception) -> None:
        """Record a failure for which a market is rebuilt."""
        self._faults.append((market.symbol, f"{type(error).__name__}: {error}"))
        self.rebuilt_count += 1

    def take_faults(self) -> list[tuple[str, str]]:
        """Return (market, error) for each engine rebuilt after a failure since the last call."""
        faults, self._faults = self._faults, []
        return faults
