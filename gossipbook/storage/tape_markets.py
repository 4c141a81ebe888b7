"""Tape replay: runs a tape's entries through the matching engine as a peer would, in bounded
memory.
"""

from collections.abc import Callable
from functools import partial

from gossipbook.book.digest import MarketDigest
from gossipbook.book.events import Trade
from gossipbook.book.streaming import ClosedOrderStore, StreamingMarket
from gossipbook.finality.replica.revisions.market_table import MarketTable
from gossipbook.finality.replica.sealed import CheckpointInterval
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.storage.legacy_tapes import with_legacy_root
from gossipbook.storage.tape import TapeReader, TapeSeal


class TapeMarkets:
    """The state of all markets at the current position of a tape.

    ``closed_orders(index)`` returns the storage for one market's closed orders. ``on_trades``
    receives the trades in batches, each from one market. With ``final_only``, it receives only
    final trades.
    """

    def __init__(
        self,
        tape: TapeReader,
        closed_orders: Callable[[int], ClosedOrderStore],
        on_trades: Callable[[list[Trade]], None] | None = None,
        *,
        final_only: bool = False,
    ) -> None:
        self._tape = tape
        self._closed_orders = closed_orders
        self._on_trades = on_trades
        self._final_only = final_only
        self._table = MarketTable(tape.genesis, tape.checkpoint.extension)
        self.markets: list[StreamingMarket] = []
        self._final_counts: list[int] | None = None  # by market, once the unsealed tail has begun
        for begin in tape.checkpoint.market_parts:
            self._open(begin)
        self._interval = self._new_interval()
        self._length = 0  # the weight of the next seal's entries in the checkpoint interval
        self._approvals: list[Entry] = []
        tape.has_endowment = lambda key: any(
            market.has_own_endowment(key) for market in self.markets
        )

    def apply(self, entry: Entry) -> None:
        """Apply the entry that was just read from the tape to the order books."""
        commands = self._table.commands_in(entry)
        if self._tape.is_sealed:
            self._length += max(1, sum(len(keyed) for _, keyed in commands))
            if entry.kind == KIND_APPROVAL:
                self._approvals.append(entry)
        elif self._final_counts is None:
            self._final_counts = [market.totals.trades for market in self.markets]
        times = self._table.order_times
        for index, keyed in commands:
            not_before_ms = 0
            if self._tape.is_sealed:
                not_before_ms = times.not_before_ms(index, self._tape.not_before_ms)
                times.add(index, self._table.latest[index].market, entry.time_ms, keyed)
            for key, instruction in keyed:
                self.markets[index].apply(key, instruction, entry.time_ms, not_before_ms)

    def seal(self, sealed: TapeSeal) -> None:
        """Apply a seal to the markets. First ``apply`` the entries that the seal covers."""
        table, quorum = self._table, sealed.membership.quorum
        if sealed.closed:
            for market in self.markets:
                market.close(sealed.closed, sealed.seal.time_ms)
        may_revise = table.advance(sealed.seal, self._approvals, sealed.membership, sealed.replaced)
        is_interval_full = self._interval.add([self._length] if self._length else [])
        needs_checkpoint = is_interval_full or sealed.forces_checkpoint
        self._length, self._approvals = 0, []
        self._open_listed()
        if may_revise or needs_checkpoint:
            is_revised = table.revise(quorum, lambda index: self.markets[index].snapshot())
            if is_revised or needs_checkpoint:
                self._checkpoint()

    def finish(self) -> list[MarketDigest]:
        """Pass the remaining trades to ``on_trades``, and return the digest of each market, with
        the root of the tape's version.
        """
        if self._tape.has_legacy_root:
            return [with_legacy_root(market.finish(), market.snapshot()) for market in self.markets]
        return [market.finish() for market in self.markets]

    @property
    def tentative_count(self) -> int:
        """The number of trades so far that no seal covers."""
        return sum(map(self._tentative_in, range(len(self.markets))))

    def _tentative_in(self, index: int) -> int:
        finals = self._final_counts
        return 0 if finals is None else self.markets[index].totals.trades - finals[index]

    def _deliver(self, index: int, trades: list[Trade]) -> None:
        """Pass a batch of one market's most recent trades to ``on_trades``."""
        assert self._on_trades is not None
        left_out = self._tentative_in(index) if self._final_only else 0
        self._on_trades(trades[: max(0, len(trades) - left_out)])

    def _checkpoint(self) -> None:
        self._open_listed()
        for market, latest in zip(self.markets, self._table.genesis.markets, strict=True):
            market.prune()
            if self._table.changes(market.market):
                market.revise(latest, self._table.carry_over(market.snapshot(), market.market))
        self._table.on_checkpoint()
        self._interval = self._new_interval()

    def _open_listed(self) -> None:
        while len(self.markets) < len(self._table.genesis.markets):
            self._open(b"")

    def _open(self, begin: bytes) -> None:
        index = len(self.markets)
        market, closed = self._table.genesis.markets[index], self._closed_orders(index)
        on_trades = None if self._on_trades is None else partial(self._deliver, index)
        self.markets.append(StreamingMarket(market, closed, on_trades, begin=begin))

    def _new_interval(self) -> CheckpointInterval:
        resting = sum(market.initial_size for market in self.markets)
        return CheckpointInterval(self._tape.genesis.checkpoint_every, resting)
