"""The trades from which candles were first made, kept by window in bare form.

An old market has too many trades to build an event for each, and to add them one by one. But a late
order may still change any of them. So they stay in sorted lists, which built-in functions sum up::

    bare trades | trades that were added as events (``windows.py``)
              ^ the last command with a bare trade

A change up to that command is made in these lists. Only networks without witnesses have bare
trades, so merge order is that of timestamps and command keys.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from datetime import datetime
from decimal import Decimal
from operator import itemgetter
from typing import TypeAlias

from gossipbook.book.events import Trade
from gossipbook.book.reports import BareTrade
from gossipbook.genesis import ms_at, time_at
from gossipbook.log.clock import hlc_at, hlc_milliseconds
from gossipbook.market_data.exact import ZERO, exact_sums

Ohlcv: TypeAlias = tuple[Decimal, Decimal, Decimal, Decimal, Decimal]
"""(open, high, low, close, volume)"""


class BareWindows:
    """At least one trade, in merge order. ``begin`` returns the start of a time's window, which
    must never be earlier for a later time.
    """

    def __init__(self, trades: list[BareTrade], begin: Callable[[datetime], datetime]) -> None:
        self._begin = begin
        self._last_command = trades[-1][:2]
        self._trades: dict[datetime, list[BareTrade]] = {}
        self._sums: dict[datetime, Ohlcv] = {}
        self._forgotten: datetime | None = None
        start = 0
        while start < len(trades):
            window, end = self._window_from(trades, start)
            self._trades[window], start = trades[start:end], end
        self.changed = set(self._trades)

    def _window_from(self, trades: Sequence[BareTrade], start: int) -> tuple[datetime, int]:
        """Return the window of the trade at ``start``, and the index after its last trade."""
        window, step = self._window_of(trades[start]), 1
        while start + step < len(trades) and self._window_of(trades[start + step]) == window:
            step *= 2
        low, high = start + step // 2 + 1, min(start + step, len(trades))
        return window, bisect_right(trades, window, low, high, key=self._window_of)

    def _window_of(self, trade: BareTrade) -> datetime:
        return self._begin(time_at(hlc_milliseconds(trade[0])))

    def windows(self) -> list[datetime]:
        """Return the start of each window that has trades."""
        return [window for window, trades in self._trades.items() if trades]

    def summed(self, window: datetime) -> Ohlcv | None:
        """Return the summary of a window; None if it has no trades."""
        if window not in self._sums and (trades := self._trades.get(window)):
            prices = [*map(itemgetter(2), trades)]
            with exact_sums():
                volume = sum(map(itemgetter(4), trades), ZERO)
            self._sums[window] = prices[0], max(prices), min(prices), prices[-1], volume
        return self._sums.get(window)

    def forget(self, latest: datetime) -> None:
        """Drop the window that contains this time, and all earlier ones."""
        forgotten = self._begin(latest)
        self._forgotten = max(forgotten, self._forgotten or forgotten)
        for window in [window for window in self._trades if window <= forgotten]:
            del self._trades[window]
            self._sums.pop(window, None)
            self.changed.discard(window)

    def covers(self, trade: Trade) -> bool:
        """Return whether a trade belongs here. The other methods take only such trades."""
        return _bare(trade)[:2] <= self._last_command

    def __contains__(self, trade: Trade) -> bool:
        return _index_of(trade, self._trades.get(self._begin(trade.time), [])) is not None

    def add(self, trade: Trade) -> None:
        if (trades := self._trades_to_change(trade)) is not None:
            trades.insert(_at_same_price(trade, trades).stop, _bare(trade))

    def take_back(self, trade: Trade) -> None:
        if (trades := self._trades_to_change(trade)) is not None:
            if (index := _index_of(trade, trades)) is None:
                raise KeyError(f"this trade was never added: {trade}")
            del trades[index]

    def _trades_to_change(self, trade: Trade) -> list[BareTrade] | None:
        """Return the trades of a trade's window, and mark that as changed; None if it is gone."""
        window = self._begin(trade.time)
        if self._forgotten is not None and window <= self._forgotten:
            return None
        self.changed.add(window)
        self._sums.pop(window, None)
        return self._trades.setdefault(window, [])


def _bare(trade: Trade) -> BareTrade:
    hlc = hlc_at(ms_at(trade.time)) + trade._rank
    return hlc, trade.command_id[1:], trade.price, trade.maker[1:], trade.quantity


def _index_of(trade: Trade, trades: Sequence[BareTrade]) -> int | None:
    maker = trade.maker[1:]
    return next((at for at in _at_same_price(trade, trades) if trades[at][3] == maker), None)


def _at_same_price(trade: Trade, trades: Sequence[BareTrade]) -> range:
    """Return the place of the trades with this one's command and price. A command trades at the
    best price first.
    """

    def place_of(other: BareTrade) -> tuple[object, ...]:
        hlc, command, price, _, _ = other
        return hlc, command, price if trade.taker_side == "buy" else price.copy_negate()

    place = place_of(_bare(trade))
    start = bisect_left(trades, place, key=place_of)
    return range(start, bisect_right(trades, place, start, key=place_of))
