"""One market's history read once from front to back, in memory that does not grow with it.

A `StreamingMarket` gives the same trades, sums and digest as a `MatchingEngine` that was given the
same commands, and can neither go back nor be asked about the past. Every so many commands the
engine is replaced by one that knows the resting orders only; how the others ended goes to
`PastOrders`, which may keep them on a disk. What stays in memory is the book, one byte a command,
and the latest stretch.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

from gossipbook.book.digest import MarketDigest, market_digest, outcomes_digest
from gossipbook.book.events import Trade
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.outcomes import Totals
from gossipbook.book.payload import Instruction
from gossipbook.genesis import Market
from gossipbook.identity import PeerId

STRETCH_COMMANDS = 16_384
"""Commands between two engines: replacing one costs about as much as the book has orders."""


class PastOrders(Protocol):
    """The ends of orders, by key: a number to keep and to give back."""

    def put(self, ended: Iterable[tuple[Key, int]]) -> None: ...

    def get(self, key: Key) -> int | None: ...

    def clear(self) -> None: ...


class StreamingMarket:
    """The market as far as it has been read, from `begin` on, which is what a checkpoint says of
    it. `on_trades` gets the trades of each stretch."""

    def __init__(
        self,
        market: Market,
        past: PastOrders,
        on_trades: Callable[[list[Trade]], None] | None = None,
        *,
        stretch: int = STRETCH_COMMANDS,
        begin: bytes = b"",
    ) -> None:
        self._market = market
        self._past = past
        self._on_trades = on_trades
        self._stretch = stretch
        self._engine = MatchingEngine(market, begin=begin)
        self._outcomes = bytearray()

    def apply(
        self, key: Key, instruction: Instruction, time_ms: int, not_before_ms: int = 0
    ) -> None:
        """Apply the next command in merge order, as an engine does."""
        self._engine.apply(key, instruction, time_ms, not_before_ms)
        if self._engine.position - self._engine.first_position >= self._stretch:
            self._turn_over()

    def close(self, authors: Iterable[PeerId], time_ms: int) -> None:
        """Cancel what rests of these authors' orders: a seal of this time closes their logs."""
        closing = [self._engine.closing(author) for author in sorted(authors)]
        for cancels in closing:
            for key, cancel in cancels:
                self.apply(key, cancel, time_ms)

    def forget(self) -> None:
        """There is a checkpoint here: from now on nobody knows the orders that have ended."""
        self._turn_over()
        self._past.clear()
        self._outcomes.clear()

    def carried(self) -> bytes:
        """Return the market as a checkpoint would hold it."""
        return self._engine.carried()

    def revise(self, market: Market, begin: bytes) -> None:
        """After `forget`: resume under other terms, with what `carried` gave adapted to them."""
        self._market, self._engine = market, MatchingEngine(market, begin=begin)

    def has_own_endowment(self, author: PeerId) -> bool:
        return self._engine.has_own_endowment(author)

    @property
    def market(self) -> Market:
        return self._market

    @property
    def resting_count(self) -> int:
        return self._engine.resting_count

    @property
    def totals(self) -> Totals:
        return self._engine.totals

    def finish(self) -> MarketDigest:
        """Hand out the last trades; what the market holds and has seen."""
        self._turn_over()
        digest = self._engine.digest()
        outcomes = outcomes_digest(self._outcomes)
        return market_digest(self._market.symbol, digest.bids, digest.asks, self.totals, outcomes)

    def _turn_over(self) -> None:
        engine = self._engine
        if self._on_trades is not None:
            self._on_trades(engine.trades())
        self._past.put(engine.closed_orders())
        self._outcomes += engine.outcome_codes()
        self._engine = engine.successor(self._past.get)
        engine.retire()
