"""Order expiry across a replica's markets.

Every read first expires the orders that are due. So that its cost does not depend on the number of
markets, they are visited only after a change, a seal or a deadline, and only if they are timed.
"""

from gossipbook.replica.market import NEVER, MarketReplica, Update


class Expiries:
    """The markets that await expiries, and the period in which none is due."""

    def __init__(self) -> None:
        self._markets: dict[int, MarketReplica] = {}  # by index
        self._quiet_ms = range(0)  # from the latest visit to the next expiry
        self._final_ms = 0

    def on_change(self, market: MarketReplica) -> None:
        """Record that a market's orders may have changed."""
        if market.awaits_expiries:
            self._markets[market.index] = market
        elif market.index in self._markets:
            del self._markets[market.index]
        else:
            return
        self._quiet_ms = range(0)

    def expire_orders(self, *, local_ms: int, final_ms: int, watched: bool) -> list[Update]:
        """Advance the markets' clocks, and return their updates in the order of the markets."""
        if not self._markets or (local_ms in self._quiet_ms and final_ms == self._final_ms):
            return []
        markets = [self._markets[index] for index in sorted(self._markets)]
        updates = [
            market.expire_orders(local_ms=local_ms, final_ms=final_ms, watched=watched)
            for market in markets
        ]
        self._final_ms = final_ms
        self._quiet_ms = range(0)
        if not any(market.order.has_changed for market in markets):  # those were left out
            self._quiet_ms = range(local_ms, self.next_ms(local_ms) or NEVER)
        return [update for update in updates if update is not None]

    def next_ms(self, after_ms: int) -> int | None:
        """Return the earliest order expiry after ``after_ms``, or None."""
        if after_ms in self._quiet_ms:
            return None if self._quiet_ms.stop == NEVER else self._quiet_ms.stop
        ends = [market.engine.next_expiry(after_ms) for market in self._markets.values()]
        return min(filter(None, ends), default=None)
