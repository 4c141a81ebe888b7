"""The state of a prompt session, which its commands read and change."""

from collections.abc import Callable

import gossipbook as gb
from gossipbook.cli.common.output import Names
from gossipbook.cli.prompt.notifications import News, Notice
from gossipbook.cli.prompt.rounds import Selection
from gossipbook.peer import inspection


class SessionState:
    """One user's state at one peer: the current market, display names and notifications."""

    def __init__(
        self,
        peer: gb.Peer,
        store: str = "",
        notify: Callable[[Notice], None] = lambda notice: None,
        *,
        market: str | None = None,
    ) -> None:
        self.peer = peer
        self.store = store
        self.selection = Selection(peer, market)
        self.names = Names(peer)
        self.news = News(peer, self.names, notify)
        self.verb = ""  # the name of the running command

    @property
    def market(self) -> str:
        """The symbol of the current market."""
        return self.selection.symbol

    @property
    def symbols(self) -> list[str]:
        """The symbols of the markets that are currently listed."""
        return [market.symbol for market in self.peer.genesis.markets]

    def best_prices(self, symbol: str) -> list[str | None]:
        return [f"{side[0].price:f}" if side else None for side in self.peer.depth(symbol, 1)]

    def trade_count(self, symbol: str) -> int:
        return inspection.market_totals(self.peer, symbol).trades

    def open_orders(self, market: str | None = None) -> list[gb.OrderStatus]:
        """Return own open orders, oldest first; in all markets if ``market`` is None."""
        orders = self.peer.orders(market)
        now = inspection.local_time(self.peer)  # a deferred replay also defers expiries
        alive = [order for order in orders if order.expires is None or order.expires > now]
        return sorted(alive, key=lambda order: (order.time, order.order_id[2:]))
