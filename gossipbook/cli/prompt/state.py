"""The state of a prompt session, which its commands read and change."""

from collections.abc import Awaitable, Callable

import trio

import gossipbook as gb
from gossipbook.cli.common.output import Names
from gossipbook.cli.prompt.notifications import News, Notice
from gossipbook.cli.prompt.rounds import Selection
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection

CERTAIN_WITHIN_S = 30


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
        """The symbol of the current market. Raises UsageError if a script has selected none."""
        return self.selection.symbol

    @property
    def symbols(self) -> list[str]:
        """The symbols of the markets that are currently listed."""
        return [market.symbol for market in self.peer.genesis.markets]

    def is_current(self) -> bool:
        """Return whether reads are up to date. A sole witness that can seal needs no link."""
        return self.peer.caught_up or final_inspection.seals_without_links(self.peer)

    def trade_count(self, symbol: str) -> int:
        """Return the number of trades under a listed symbol. No peer counts them by suffix."""
        return inspection.market_totals(self.peer, symbol).trades

    def open_orders(
        self, market: str | None = None, last: int | None = None
    ) -> list[gb.OrderStatus]:
        """Return own open orders, oldest first; in all markets if ``market`` is None."""
        orders = inspection.held_orders(self.peer, market, last=last)
        now = inspection.local_time(self.peer)  # a deferred replay also defers expiries
        alive = [order for order in orders if order.expires is None or order.expires > now]
        return sorted(alive, key=lambda order: (order.time, order.order_id[2:]))


async def once_certain[T](read: Callable[[], Awaitable[T]], subject: str) -> T:
    """Return the result of a read that waits until it is certain. A script must not hang on it."""
    with trio.move_on_after(CERTAIN_WITHIN_S):
        return await read()
    raise gb.GossipbookError(
        f"{subject} still uncertain after {CERTAIN_WITHIN_S} s; `status` shows what this peer lacks"
    )
