"""The list of markets in a peer's status.

The status is polled every second, and most markets of a long-running network are closed for good.
So a market is summarized again only when it is revised, opens or closes.
"""

from collections.abc import Sequence
from datetime import datetime

from gossipbook.genesis import Market
from gossipbook.services.json_fields import (
    Fields,
    market_fields,
    market_state,
    optional_terms_fields,
    pick,
)


class MarketSummaries:
    """The JSON fields of one peer's markets. Callers must not change the results."""

    def __init__(self) -> None:
        self._markets: Sequence[Market] = ()
        self._by_key: dict[tuple[Market, str], Fields] = {}  # by market and state
        self._summaries: list[Fields] = []
        self._since: datetime | None = None
        self.next_change: datetime | None = None
        """The next time at which a market opens or closes, as of the latest call of ``at``."""

    def at(self, markets: Sequence[Market], now: datetime) -> list[Fields]:
        """Return the summary of each market at this time."""
        is_set_back = self._since is None or now < self._since
        is_due = self.next_change is not None and now >= self.next_change
        if markets is not self._markets or is_set_back or is_due:
            self._update(markets, now)
        return self._summaries

    def _update(self, markets: Sequence[Market], now: datetime) -> None:
        keys = [(market, market_state(market, now)) for market in markets]
        self._by_key = {key: self._by_key.get(key) or _summary(key[0], now) for key in keys}
        self._markets, self._summaries, self._since = markets, [*self._by_key.values()], now
        hours = [time for market in markets for time in (market.opens, market.closes) if time]
        self.next_change = min([time for time in hours if time > now], default=None)


def status_fields(market: Market, now: datetime) -> Fields:
    """Return a market's state and terms. Of its funds, say only whether it has any."""
    status = {"state": market_state(market, now), "has_funds": market.funds is not None}
    return status | pick(market, "opens", "closes") | optional_terms_fields(market)


def _summary(market: Market, now: datetime) -> Fields:
    """Return a market's JSON fields without its table of funds. The table is too large to send
    every second.
    """
    fields = market_fields(market.without_terms())
    return fields | status_fields(market, now) if market.has_terms else fields
