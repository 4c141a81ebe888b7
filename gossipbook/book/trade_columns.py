"""Many trades at once, in ticks and lots, by column: far cheaper to make than ``Trade`` objects."""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossipbook.book.level import Key
from gossipbook.book.outcomes import History
from gossipbook.book.payload import Placement
from gossipbook.identity import PeerId


class TradeColumns(NamedTuple):
    """One value for each trade in each column."""

    takers: Sequence[PeerId]
    makers: Sequence[PeerId]
    positions: Sequence[int]
    """The number of the market's commands before the one that made the trade."""
    times_ms: Sequence[int]
    command_seqs: Sequence[int]
    command_indexes: Sequence[int]
    taker_seq_xors: Sequence[int]
    taker_index_xors: Sequence[int]
    """The taker's order XOR the command: 0 unless the command is a replacement."""
    maker_seqs: Sequence[int]
    maker_indexes: Sequence[int]
    prices: Sequence[int]
    lots: Sequence[int]
    taker_sides: Sequence[int]
    limits: Sequence[int]
    """The taker's limit price; 0 for a market order."""
    taker_expiries_ms: Sequence[int]
    maker_expiries_ms: Sequence[int]

    def taker_order(self, place: int) -> tuple[int, int]:
        """Return the seq and index of one trade's taker."""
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
) -> TradeColumns:
    """Return the trades with these records, of which there is at least one.

    ``offset`` is added to positions. ``expires_ms`` gives an order's expiry after the command at a
    position; it is None if no order has one.
    """
    starts, keys, codes, lots = history.starts, history.keys, history.codes, history.lots
    low, high = bisect_right(starts, records[0]), bisect_right(starts, records[-1])
    near = starts[low:high].tolist()  # bisecting an array would box every value that it compares
    positions = [low - 1 + bisect_right(near, record) for record in records]
    command_keys, instructions, times = history.command_keys, history.instructions, history.times
    commands = [command_keys[position] for position in positions]
    maker_keys = [keys[record] for record in records]
    takers, command_seqs, command_indexes = zip(*commands, strict=True)
    makers, maker_seqs, maker_indexes = zip(*maker_keys, strict=True)
    zeros = [0] * len(records)
    placements = [instructions[position] for position in positions]
    taker_keys: Sequence[Key] = commands
    seq_xors = index_xors = taker_expiries = maker_expiries = zeros
    if {*map(type, placements)} == {Placement}:
        _, sides, limits, *_ = zip(*placements, strict=True)
    else:
        taker_keys, sides, limits = zip(*map(history.taker, positions), strict=True)
        seq_xors = [key[1] ^ seq for key, seq in zip(taker_keys, command_seqs, strict=True)]
        index_xors = [key[2] ^ at for key, at in zip(taker_keys, command_indexes, strict=True)]
    if expires_ms is not None:
        taker_expiries = [*map(expires_ms, taker_keys, positions)]
        maker_expiries = [*map(expires_ms, maker_keys, positions)]
    return TradeColumns(
        takers=takers,
        makers=makers,
        positions=[offset + position for position in positions],
        times_ms=[times[position] for position in positions],
        command_seqs=command_seqs,
        command_indexes=command_indexes,
        taker_seq_xors=seq_xors,
        taker_index_xors=index_xors,
        maker_seqs=maker_seqs,
        maker_indexes=maker_indexes,
        prices=[codes[record] for record in records],
        lots=[lots[record] for record in records],
        taker_sides=sides,
        limits=limits,
        taker_expiries_ms=taker_expiries,
        maker_expiries_ms=maker_expiries,
    )
