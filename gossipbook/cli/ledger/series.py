"""A series of exports: checks that saved cursors still hold in a ledger, and advances them."""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from math import inf

import gossipbook as gb
from gossipbook.cli.ledger.cursors import Cursors
from gossipbook.cli.ledger.source import LedgerSource
from gossipbook.ledger.query import Query, Reading, Snapshot
from gossipbook.services.json_fields import exact


class Series:
    """The exports that have ``saved`` their cursors. ``keys`` are those of their member, if any,
    and ``symbols`` the markets of this export.
    """

    def __init__(
        self,
        source: LedgerSource,
        saved: Cursors,
        keys: tuple[gb.PeerId, ...],
        symbols: Iterable[str],
    ) -> None:
        self._source = source
        self._saved = saved
        self._keys = keys
        found = map(source.snapshot_of, (*source.snapshots, *saved.next, *symbols))
        self._snapshots = {snapshot.symbol: snapshot for snapshot in found if snapshot}
        self._is_continued = saved.network != source.state.networks[0]

    def start_of(self, symbol: str) -> int:
        """Return the number at which the earlier exports of a market have ended."""
        return self._saved.next.get(symbol, self._snapshots[symbol].first)

    def end_of_repeat(self, symbol: str, start: int) -> int | None:
        """Return the market's cursor if an export from ``start`` repeats earlier ones."""
        cursor = self._saved.next.get(symbol, 0)
        return cursor if start < cursor and not self._is_lost(symbol) else None

    def check(self, starts: Mapping[str, int]) -> list[str]:
        """Return warnings of how an export from ``starts`` fails to continue the series. Raises
        UsageError if a saved cursor would skip trades, or the export would repeat some.
        """
        warnings = [
            f"the cursor file has {symbol[:40]!r}, but this peer has no such market; check the "
            "spelling, or let the peer catch up"
            for symbol in self._saved.next
            if symbol not in self._snapshots
        ]
        for symbol, start in starts.items():
            self._refuse_overlap(symbol)
            if (cursor := self._saved.next.get(symbol)) == start:
                warnings += self._check_last_trade(symbol, start - 1)
            elif cursor is not None and self.end_of_repeat(symbol, start) is None:
                warnings.append(f"--start moves the cursor of {symbol} from {cursor} to {start}")
        return [*warnings, *self._warnings_of_added_keys(starts)]

    def advanced(self, ends: Mapping[str, int]) -> Cursors:
        """Return the cursors after an export that has read these markets up to ``ends``."""
        saved, last = self._saved, dict(self._saved.last)
        for symbol, end in ends.items():
            if end != saved.next.get(symbol):
                last.pop(symbol, None)
                if trade := self._describe_trade(self._snapshots[symbol], end - 1):
                    last[symbol] = trade
        member = [key.hex() for key in self._keys]
        network = self._source.state.networks[0]
        if self._is_continued and any(map(self._is_lost, self._snapshots.keys() - ends.keys())):
            network = saved.network  # so that the other markets' losses are still detected
        return Cursors(network, member, saved.net, {**saved.next, **ends}, last)

    def _refuse_overlap(self, symbol: str) -> None:
        """Raise UsageError if a family and one of its markets would each export the same trades."""
        listed = self._source.listed_symbol
        for other in self._saved.next.keys() & self._snapshots.keys() - {symbol}:
            if listed(other) == symbol or listed(symbol) == other:
                raise gb.UsageError(
                    f"the cursor file has a cursor of {other}, so exporting {symbol} too would "
                    f"repeat trades; give --market {shlex.quote(other)}, or choose another file"
                )

    def _is_lost(self, symbol: str) -> bool:
        """Return whether a continuation has lost the trade before a market's cursor."""
        snapshot, number = self._snapshots[symbol], self.start_of(symbol) - 1
        expected = self._saved.last.get(symbol, "")
        if not expected.startswith(f"{number} "):  # no trade yet, or a cursor that was edited
            return False
        found = self._describe_trade(snapshot, number)
        return found not in (None, expected) or (self._is_continued and number >= snapshot.end)

    def _check_last_trade(self, symbol: str, number: int) -> Iterator[str]:
        if self._is_lost(symbol):
            raise gb.UsageError(
                f"trade {number} of {symbol} was exported, but is not in this ledger: the network "
                "was continued from an earlier state, and new trades reuse the numbers of lost "
                "ones. Compare the earlier exports with one without --cursors, and then add "
                f"--market {symbol} --start NUMBER, with the first number at which they differ"
            )
        is_in_doubt = self._is_continued and symbol in self._saved.last
        if is_in_doubt and self._describe_trade(self._snapshots[symbol], number) is None:
            yield (
                f"the network was continued, and trade {number} of {symbol} cannot be read; if it "
                "was lost in the continuation, this export skips the trades that took its place"
            )

    def _describe_trade(self, snapshot: Snapshot, number: int) -> str | None:
        """Return text that identifies a trade, or None if it cannot be read. The id alone would
        not, because the ids of lost orders are reused.
        """
        if not snapshot.first <= number < snapshot.end:
            return None
        whole = self._source.snapshots[self._source.listed_symbol(snapshot.symbol)]
        reading = Reading(whole, Query(start=number, limit=1))
        try:
            _, trade = next(self._source.trades(snapshot.symbol, reading))
        except gb.HistoryForgotten:
            return None
        return f"{number} {trade.id} {exact(trade.time)}"

    def _warnings_of_added_keys(self, starts: Mapping[str, int]) -> Iterator[str]:
        """Check every market, since the saved cursors will no longer show which keys are new."""
        added = tuple(key for key in self._keys if key.hex() not in self._saved.member)
        for symbol, snapshot in self._snapshots.items():
            if not added or symbol not in self._saved.next:
                continue
            number = self._first_trade_of(added, snapshot)
            if number < starts.get(symbol, self.start_of(symbol)):
                yield (
                    f"earlier exports lack trades that this member made in {symbol} with another "
                    f"key; export again with --market {symbol} --start {number}"
                )

    def _first_trade_of(self, keys: tuple[gb.PeerId, ...], snapshot: Snapshot) -> float:
        """Return the number of the keys' first readable trade, or infinity."""
        start = snapshot.first
        while True:
            reading = Reading(snapshot, Query(start=start, keys=keys, limit=1))
            try:
                return next(self._source.trades(snapshot.symbol, reading), (inf,))[0]
            except gb.HistoryForgotten:
                start = reading.pending.end
