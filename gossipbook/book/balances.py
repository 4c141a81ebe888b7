"""Funds: what each author may still sell and spend in a market that limits it.

    available = endowment + what trades brought - what trades took - what open orders reserve

An open sell order reserves its lots, and an open buy order its limit price times its lots. Amounts
are indexed by the side that gives them: cash, in ticks x lots, by ``BUY``, and lots by ``SELL``.

The balances follow the records of each command, forwards and backwards. So the matching loop and
its undo journal know nothing of funds, and a market without them pays nothing.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import final

from gossipbook.book.holdings import Holding, Holdings, cost, endowment_of
from gossipbook.book.level import RestingOrder
from gossipbook.book.order_book import OrderBook
from gossipbook.book.outcomes import ACCEPTED, REPLACED_TO, History, unpack_code
from gossipbook.book.payload import BUY, SELL, Placement, Replacement
from gossipbook.genesis import Market
from gossipbook.identity import PeerId


class _Available(dict[PeerId, int]):
    """The available amounts on one side, by author. A missing author has its endowment."""

    def __init__(self, market: Market, holdings: Holdings, side: int) -> None:
        self._market, self._holdings, self._side = market, holdings, side

    def endowment(self, author: PeerId) -> int:
        return endowment_of(author, self._market, self._holdings)[self._side]

    __missing__ = endowment

    def changes(self) -> Counter[PeerId]:
        """Return what is available, minus the endowments."""
        return Counter({author: left - self.endowment(author) for author, left in self.items()})


@final
class Balances:
    """The available funds of all authors, beside one book and its history."""

    def __init__(
        self, market: Market, holdings: Holdings, book: OrderBook, history: History
    ) -> None:
        """``holdings`` and ``book`` are the state with which the history begins."""
        self._market = market
        self._book = book
        self._history = history
        self._begin = holdings
        self._available = _Available(market, holdings, BUY), _Available(market, holdings, SELL)
        for author, holding in holdings.items():
            self._available[BUY][author] += holding.cash
            self._available[SELL][author] += holding.lots
        for author, side, amount in self._reserved():
            self._available[side][author] -= amount

    def available(self, author: PeerId, side: int, gone: Iterable[RestingOrder]) -> int:
        """Return what an author can still give on this side, once these orders have expired."""
        available = self._available[side][author]
        for order in gone:
            if order.key[0] == author and order.level.side == side:
                available += cost(side, order.price, order.remaining)
        return available

    def covers_placement(
        self, author: PeerId, placement: Placement, gone: Iterable[RestingOrder]
    ) -> bool:
        """Return whether the author can afford a new order. ``gone`` have just expired."""
        _, side, price, lots, _, _ = placement
        available = self.available(author, side, gone)
        if side == BUY and not price:
            return self._covers_market_buy(author, lots, available)
        return cost(side, price, lots) <= available

    def _covers_market_buy(self, author: PeerId, lots: int, cash: int) -> bool:
        """It costs at most the price of the cheapest lots that other authors offer."""
        asks = self._book.halves[SELL]
        for rank in reversed(asks.ranks):
            for maker in asks.levels[rank]:
                if maker.key[0] != author:
                    cash -= maker.price * min(lots, maker.remaining)
                    lots -= maker.remaining
                    if lots <= 0 or cash < 0:
                        return cash >= 0
        return True

    def covers_replacement(
        self, order: RestingOrder, replacement: Replacement, gone: Iterable[RestingOrder]
    ) -> bool:
        """Return whether the order's author can afford the increase of its reserve, if any."""
        side, lots = order.level.side, replacement.quantity
        after = cost(
            side, replacement.price or order.price, lots or order.remaining - replacement.reduce_by
        )
        increase = after - cost(side, order.price, order.remaining)
        return increase <= 0 or increase <= self.available(order.key[0], side, gone)

    def count(self, position: int, sign: int = 1) -> None:
        """Add what the command at this position did; with the sign -1, take it back."""
        history, available = self._history, self._available
        author = history.command_keys[position][0]
        if history.outcomes[position] == ACCEPTED:
            _, side, price, lots, _, _ = history.instructions[position]  # type: ignore[misc]
            available[side][author] -= sign * cost(side, price, lots)
        cash, goods = available
        limit = None
        for record in range(history.starts[position], history.end(position)):
            owner, code = history.keys[record][0], history.codes[record]
            lots = sign * history.lots[record]
            if code < 0:  # a reserve is released, or taken by a replacement
                kind, side, price = unpack_code(code)
                available[side][owner] += cost(side, price, -lots if kind == REPLACED_TO else lots)
                continue
            if limit is None:
                _, taker_side, limit = history.taker(position)
            # A trade at the price ``code``. What both sides give has been reserved, the taker's
            # cash at its limit.
            if taker_side == BUY:
                cash[author] += (limit - code) * lots
                goods[author] += lots
                cash[owner] += code * lots
            else:
                goods[owner] += lots
                cash[author] += code * lots

    def holdings(self) -> Holdings:
        """Return what trades have changed since the market got funds, for a checkpoint."""
        cash, lots = gained = [side.changes() for side in self._available]
        for author, side, amount in self._reserved():
            gained[side][author] += amount
        holdings = {
            author: self._begin.get(author, Holding(author))._replace(
                cash=cash[author], lots=lots[author]
            )
            for author in sorted({*cash, *lots})
        }
        return {author: of for author, of in holdings.items() if of != Holding(author)}

    def has_own_endowment(self, author: PeerId) -> bool:
        """Return whether funds were given to this key, or to one that it replaced, and have not
        been passed on. The answer changes only at checkpoints."""
        source = self._begin.get(author, Holding(author)).source
        return source is not None and (source != author or author in self._market.endowments)

    def _reserved(self) -> Iterator[tuple[PeerId, int, int]]:
        """Yield author, side and reserve of each resting order."""
        for side in (BUY, SELL):
            for order in self._book.orders(side):
                yield order.key[0], side, cost(side, order.price, order.remaining)
