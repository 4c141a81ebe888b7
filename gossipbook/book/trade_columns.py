"""Trades in columnar form, with amounts in ticks and lots. Columns are far cheaper to build than
``Trade`` objects.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from operator import itemgetter, xor
from typing import Any, NamedTuple

from gossipbook.book.labels import Labels
from gossipbook.book.level import Key
from gossipbook.book.outcomes import History
from gossipbook.book.payload import Placement
from gossipbook.identity import PeerId


class TradeColumns(NamedTuple):
    """A batch of trades. Each column has one value per trade."""

    takers: Sequence[PeerId]
    makers: Sequence[PeerId]
    positions: Sequence[int]
    """The position, in the market's command history, of the command that made the trade."""
    times_ms: Sequence[int]
    command_seqs: Sequence[int]
    command_indexes: Sequence[int]
    taker_seq_xors: Sequence[int]
    taker_index_xors: Sequence[int]
    """The seq and index of the taker's order, XORed with those of the command that made the trade.
    Both are 0 unless that command is a replacement.
    """
    maker_seqs: Sequence[int]
    maker_indexes: Sequence[int]
    prices: Sequence[int]
    lots: Sequence[int]
    taker_sides: Sequence[int]
    limits: Sequence[int]
    """The taker's limit price; 0 for a market order."""
    taker_expiries_ms: Sequence[int]
    maker_expiries_ms: Sequence[int]
    taker_labels: Sequence[bytes] = ()
    maker_labels: Sequence[bytes] = ()
    """Both are empty if none of the orders has a label."""

    def taker_order(self, place: int) -> tuple[int, int]:
        """Return the seq and index of the taker's order in the trade at row ``place``."""
        return (
            self.command_seqs[place] ^ self.taker_seq_xors[place],
            self.command_indexes[place] ^ self.taker_index_xors[place],
        )


def trade_columns(
    history: History,
    records: Sequence[int],
    *,
    offset: int,
    expires_ms: Callable[[Key, int], int] | None,
    has_close: bool,
) -> TradeColumns:
    """Return the trades at these indexes of the history's records, in columnar form.

    ``records`` must not be empty. ``offset`` is added to command positions. ``expires_ms`` is a
    function that returns an order's expiry after the command at a position; pass None if no order
    expires. ``has_close`` is whether the market has a closing time, which caps the signed expiries.
    """
    positions = _positions(history.starts, records)
    of_commands, of_records = _picker(positions), _picker(records)
    commands, maker_keys = of_commands(history.command_keys), of_records(history.keys)
    takers, command_seqs, command_indexes = zip(*commands, strict=True)
    makers, maker_seqs, maker_indexes = zip(*maker_keys, strict=True)
    zeros = [0] * len(records)
    placements = of_commands(history.instructions)
    taker_expiries: Sequence[int]
    taker_keys = commands
    seq_xors = index_xors = taker_expiries = maker_expiries = zeros
    if {*map(type, placements)} == {Placement} and not has_close:
        _, sides, limits, _, _, expiries, _, _ = zip(*placements, strict=True)
        taker_expiries = expiries  # an order that trades when it is placed has not been replaced
    else:
        taker_keys, sides, limits = zip(*map(history.taker, positions), strict=True)
        _, taker_seqs, taker_indexes = zip(*taker_keys, strict=True)
        seq_xors = [*map(xor, taker_seqs, command_seqs)]
        index_xors = [*map(xor, taker_indexes, command_indexes)]
        if expires_ms is not None:
            taker_expiries = [*map(expires_ms, taker_keys, positions)]
    if expires_ms is not None:
        maker_expiries = [*map(expires_ms, maker_keys, positions)]
    taker_labels, maker_labels = _labels(history.labels, taker_keys, maker_keys)
    return TradeColumns(
        takers=takers,
        makers=makers,
        positions=[offset + position for position in positions],
        times_ms=of_commands(history.times),
        command_seqs=command_seqs,
        command_indexes=command_indexes,
        taker_seq_xors=seq_xors,
        taker_index_xors=index_xors,
        maker_seqs=maker_seqs,
        maker_indexes=maker_indexes,
        prices=of_records(history.codes),
        lots=of_records(history.lots),
        taker_sides=sides,
        limits=limits,
        taker_expiries_ms=taker_expiries,
        maker_expiries_ms=maker_expiries,
        taker_labels=taker_labels,
        maker_labels=maker_labels,
    )


def _labels(labels: Labels, takers: Sequence[Key], makers: Sequence[Key]) -> list[Sequence[bytes]]:
    if not labels or labels.keys().isdisjoint([*takers, *makers]):
        return [(), ()]
    return [[labels.get(key, b"") for key in keys] for keys in (takers, makers)]


def _positions(starts: Sequence[int], records: Sequence[int]) -> list[int]:
    """Return the position of the command that created each history record. ``records`` are record
    indexes in ascending order.
    """
    first, last = records[0], records[-1]
    low, high = bisect_right(starts, first), bisect_right(starts, last)
    steps = [low - 1] + [0] * (last - first)  # the commands that begin at each record
    for start in starts[low:high]:
        steps[start - first] += 1
    by_record = [*accumulate(steps)]
    return [by_record[record - first] for record in records]


def _picker(indexes: Sequence[int]) -> Callable[[Sequence[Any]], Sequence[Any]]:
    """Return a function that takes the items at these indexes from a sequence."""
    if len(indexes) == 1:  # `itemgetter` would return the bare item
        return itemgetter(slice(indexes[0], indexes[0] + 1))
    return itemgetter(*indexes)
