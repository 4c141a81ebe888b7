"""The list of markets in a peer's status.

The status is polled every second, and most markets of a long-running network are closed for good.
So a market is summarized again only when it is revised, opens or closes, or one of its slots does.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from gossipbook.genesis import EPOCH, Market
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
        self._by_key: dict[tuple[Market, str, str | None], Fields] = {}
        self._summaries: list[Fields] = []
        self._since: datetime | None = None
        self.next_change: datetime | None = None
        """The next time at which a market or slot opens or closes, as of the latest ``at``."""

    def at(self, markets: Sequence[Market], now: datetime) -> list[Fields]:
        """Return the summary of each market at this time."""
        is_set_back = self._since is None or now < self._since
        is_due = self.next_change is not None and now >= self.next_change
        if markets is not self._markets or is_set_back or is_due:
            self._update(markets, now)
        return self._summaries

    def _update(self, markets: Sequence[Market], now: datetime) -> None:
        keys = [(market, market_state(market, now), _next_slot(market, now)) for market in markets]
        self._by_key = {key: self._by_key.get(key) or _summary(key[0], now) for key in keys}
        self._markets, self._summaries, self._since = markets, [*self._by_key.values()], now
        hours = [time for market in markets for time in (market.opens, market.closes) if time]
        hours += [_next_close(market, now) for market, _, slot in keys if slot]
        self.next_change = min([time for time in hours if time > now], default=None)


def status_fields(market: Market, now: datetime) -> Fields:
    """Return a market's state and terms. Of its funds, say only whether it has any."""
    status = {"state": market_state(market, now), "has_funds": market.funds is not None}
    slot = {"next_slot": _next_slot(market, now)} if market.every else {}
    return status | pick(market, "opens", "closes") | optional_terms_fields(market) | slot


def _next_slot(market: Market, now: datetime) -> str | None:
    """Return the slot that closes next; None if the market has no slots, or is over."""
    is_running = market.every and market_state(market, now) in ("pre-open", "open")
    return market.slot(now) if is_running else None


def _next_close(family: Market, now: datetime) -> datetime:
    assert family.every is not None, f"{family.symbol} has no slots"
    first_close = EPOCH + (family.offset or timedelta())
    return now + family.every - (now - first_close) % family.every


def _summary(market: Market, now: datetime) -> Fields:
    """Return a market's JSON fields without its table of funds. The table is too large to send
    every second.
    """
    fields = market_fields(market.without_terms())
    return fields | status_fields(market, now) if market.has_terms or market.family else fields
