"""Matches a tape's entries as a peer would, in memory that does not grow with the tape."""

from collections.abc import Callable

from gossipbook.book.digest import MarketDigest
from gossipbook.book.events import Trade
from gossipbook.book.streaming import PastOrders, StreamingMarket
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.replica.market_table import MarketTable
from gossipbook.replica.sealed import Stretch
from gossipbook.replica.units import Units, converted
from gossipbook.storage.tape import TapeReader, TapeSeal


class TapeMarkets:
    """The markets of a tape, as far as it has been read.

    ``past_orders(index)`` keeps the closed orders of one market. ``on_trades`` receives all trades,
    in batches of one market each.
    """

    def __init__(
        self,
        tape: TapeReader,
        past_orders: Callable[[int], PastOrders],
        on_trades: Callable[[list[Trade]], None] | None = None,
    ) -> None:
        self._tape = tape
        self._past_orders = past_orders
        self._on_trades = on_trades
        self._table = MarketTable(tape.genesis, tape.checkpoint.extension)
        self.markets: list[StreamingMarket] = []
        for begin in tape.checkpoint.market_parts:
            self._open(begin)
        self._stretch = self._new_stretch()
        self._counts: list[int] = []  # of the commands in each entry that the next seal covers
        self._approvals: list[Entry] = []

    def apply(self, entry: Entry) -> None:
        """Match the entry that the tape has just yielded."""
        commands = self._table.commands_in(entry)
        if self._tape.genesis.witnesses:
            self._counts.append(sum(len(keyed) for _, keyed in commands))
            if entry.kind == KIND_APPROVAL:
                self._approvals.append(entry)
        for index, keyed in commands:
            for key, instruction in keyed:
                self.markets[index].apply(key, instruction, entry.time_ms, self._tape.not_before_ms)

    def seal(self, sealed: TapeSeal) -> None:
        """Take the seal that covers the entries since the last."""
        table, quorum = self._table, sealed.membership.quorum
        for market in self.markets if sealed.closed else ():
            market.close(sealed.closed, sealed.seal.time_ms)
        may_revise = table.advance(sealed.seal, self._approvals, sealed.membership)
        is_certain = self._stretch.add(self._counts) or sealed.has_new_witnesses
        self._counts, self._approvals = [], []
        self._open_listed()
        if may_revise or is_certain:
            is_revised = table.revise(quorum, lambda index: self.markets[index].carried())
            if is_revised or is_certain:
                self._checkpoint()

    def finish(self) -> list[MarketDigest]:
        """Deliver the last trades, and return the digest of each market."""
        return [market.finish() for market in self.markets]

    def _checkpoint(self) -> None:
        self._open_listed()
        for market, latest in zip(self.markets, self._table.genesis.markets, strict=True):
            market.forget()
            if latest != market.market:
                units = Units.between(market.market, latest)
                market.revise(latest, converted(market.carried(), units, latest))
        self._table.on_checkpoint()
        self._stretch = self._new_stretch()

    def _open_listed(self) -> None:
        while len(self.markets) < len(self._table.genesis.markets):
            self._open(b"")

    def _open(self, begin: bytes) -> None:
        index = len(self.markets)
        market, past = self._table.genesis.markets[index], self._past_orders(index)
        self.markets.append(StreamingMarket(market, past, self._on_trades, begin=begin))

    def _new_stretch(self) -> Stretch:
        resting = sum(market.resting_count for market in self.markets)
        return Stretch(self._tape.genesis.checkpoint_every, resting)
