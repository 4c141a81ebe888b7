"""The reads of one market of a family that are more than a selection: accounts and updates."""

from collections import defaultdict
from collections.abc import Sequence
from functools import reduce

from gossipbook.book.accounts import add_totals
from gossipbook.book.events import Event, Trade
from gossipbook.book.matching import MatchingEngine
from gossipbook.errors import HistoryForgotten, UsageError
from gossipbook.genesis import Funds, Market
from gossipbook.identity import PeerId
from gossipbook.market_data.bills import sum_of_fills
from gossipbook.market_data.exact import add
from gossipbook.market_data.positions import Position, position_of
from gossipbook.replica.market import Update
from gossipbook.replica.market_history import MarketHistory


def require_one_good(market: Market, read: str) -> None:
    """Raise UsageError if this listed market is a family of items, whose lots cannot be added.
    The slots of a family all trade the same good.
    """
    if market.family and not market.every:
        raise market._not_for_family(read)


def position_in(
    history: MarketHistory, suffix: bytes, keys: Sequence[PeerId], *, final: bool
) -> Position:
    """Return the position of a member's keys in one market of a family.

    Checkpoints must not grow with the number of symbols, so they have positions only in recent
    slots with funds. Any other is summed from the fills, unless witnesses let peers prune those.
    """
    live = history.live
    family = live.revision.market

    def from_accounts(engine: MatchingEngine) -> Position | None:
        if not engine.keeps_accounts_of(suffix):
            return None
        return position_of(family, reduce(add_totals, [engine.totals_in(suffix, k) for k in keys]))

    if family.funds:
        position = live.as_sealed(from_accounts) if final else from_accounts(live.engine)
        if position is not None:
            return position
    if history.retained.is_ever_pruned:
        symbol, error = (
            family._symbol_with(suffix),
            HistoryForgotten if family.funds else UsageError,
        )
        raise error(
            f"no account in {symbol}: in a family with witnesses, peers keep accounts only in "
            f"recent slots with funds; `await peer.bill({symbol!r})` sums its final trades"
        )
    return sum_of_fills(fill for key in keys for fill in history.retained.fills(key, suffix=suffix))


def available_in(
    history: MarketHistory, suffix: bytes, author: PeerId, *, final: bool
) -> Funds | None:
    """Return an author's available funds in one market of a family; None without funds."""
    engine = history.live.engine
    if engine.keeps_accounts_of(suffix):
        return history.available(author, final=final, suffix=suffix)
    if (endowment := engine.available(author)) is None:
        return None
    # Such a slot has closed, so no order reserves anything.
    traded = position_in(history, suffix, [author], final=final)
    return Funds(add(endowment.quantity, traded.quantity), add(endowment.cash, traded.cash))


class SplitUpdate:
    """An update of a family, by market. Splitting it once serves any number of subscribers."""

    def __init__(self, update: Update) -> None:
        self._update = update
        self._undone, self._events, self._final = map(
            _by_symbol, (update.undone, update.events, update.final)
        )
        self.symbols = [*(self._undone | self._events | self._final)]
        """The markets with events."""

    def part(self, symbol: str) -> Update:
        """Return the update of one market. Its position and cursor are the family's."""
        update, undone = self._update, tuple(self._undone.get(symbol, ()))
        busted = [event.id for event in undone if isinstance(event, Trade)]
        return Update(
            symbol,
            update.position,
            undone=undone,
            events=tuple(self._events.get(symbol, ())),
            final=tuple(self._final.get(symbol, ())),
            final_position=update.final_position,
            forgotten=update.forgotten and update.forgotten._without_sums(),
            reasons={trade: update.reasons[trade] for trade in busted if trade in update.reasons},
        )


def _by_symbol(events: Sequence[Event]) -> dict[str, list[Event]]:
    grouped = defaultdict(list)
    for event in events:
        grouped[event.command_id.market].append(event)
    return grouped
