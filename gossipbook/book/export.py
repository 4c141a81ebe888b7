"""Takes old commands out of an engine, in parts that can be read without it, and without its book.

An event depends only on its command's row of the history, and on the expiries and labels of its
orders. So the `Results` of any run of commands include those, and `RestoredCommands` reads them
alone.
An order's status depends on commands that may lie far apart, so it is kept as a `ClosedOrder`.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate, compress, count, repeat
from operator import attrgetter, ne, sub
from typing import Any, NamedTuple, TypeAlias, final

from gossipbook.book.carry_over import NO_ORDERS
from gossipbook.book.commands import SIDES
from gossipbook.book.engine_state import EngineState
from gossipbook.book.events import OrderState, OrderStatus
from gossipbook.book.labels import id_of, ref_in, suffix_in
from gossipbook.book.level import Key
from gossipbook.book.outcomes import (
    CANCELLATION_REASONS,
    FIRST_REJECTION,
    REJECTION_REASONS,
    History,
    unpack_code,
)
from gossipbook.book.payload import Instruction, Placement, expiry
from gossipbook.book.reports import Reports
from gossipbook.genesis import Market, time_at
from gossipbook.genesis.amounts import multiples_of
from gossipbook.identity import PeerId

ClosedOrder: TypeAlias = tuple[int, int, int, int, int, int, int, bytes]
"""(signing time in ms, expiry in ms, end, side, price, filled lots, unfilled lots, label). The end
is `FILLED`, the kind of a cancellation's record, or the outcome of a rejection.
"""

FILLED, CANCELLED, RESTING, REJECTED = range(4)
"""The fates of an order. That of a closed one is the last bit of its state."""

_RESTS = object()

_is_trade = (0).__lt__  # of a record's code
_is_change = (0).__gt__
_label_of = attrgetter("label")


class Commands(NamedTuple):
    """A run of commands, as columns."""

    hlcs: Sequence[int]
    keys: Sequence[Key]
    instructions: Sequence[Instruction]


class Results(NamedTuple):
    """What matching has recorded for a run of commands, as the columns of a `History`."""

    outcomes: bytes
    record_counts: Sequence[int]
    """The number of records of each command."""
    keys: Sequence[Key]
    codes: Sequence[int]
    lots: Sequence[int]
    expiries: Sequence[int]
    """The expiry that each record's order had before the run. Empty if all are 0."""
    labels: Sequence[bytes]
    """The label of each record's order, unless the run has placed it. Empty if none has one."""


@final
class Export:
    """Reads an engine's commands before position `end`, run by run. Meanwhile the engine may apply
    and roll back later ones.
    """

    def __init__(self, engine: EngineState, end: int) -> None:
        self._engine = engine
        self._history = history = engine._history
        self._end = end
        self.position = history.initial_count
        """The position of the next run."""
        # The state of each accepted order at `end`. It is an integer only if the order has closed.
        self._states: dict[Key, Any] = {**engine._states}
        self._states.update(dict.fromkeys(history.keys[history.first_record(end) :], _RESTS))
        self.initial_keys = engine.initial_keys()
        self.placed_keys: list[Key] = []
        """The orders in the runs so far, even if they were rejected."""
        self._positions: dict[Key, int] = {}
        self._changes: dict[Key, int] = {}  # each order's last record that is no trade
        self._expiries: dict[Key, int] = {}  # those that the runs so far have set

    def keys(self) -> list[Key]:
        """Return the key of each command, and that of each record."""
        history = self._history
        commands = history.command_keys[history.initial_count : self._end]
        return commands + history.keys[: history.first_record(self._end)]

    def next_run(self, *, command_count: int, record_count: int) -> tuple[Commands, Results]:
        """Return the next commands: at least one, and otherwise within both limits."""
        history, start = self._history, self.position
        first, end = history.starts[start], min(start + command_count, self._end)
        if history.first_record(end) > first + record_count:
            end = max(start + 1, bisect_right(history.starts, first + record_count, start, end) - 1)
        stop, self.position = history.first_record(end), end
        times = zip(history.times[start:end], history.counters[start:end], strict=True)
        hlcs = [time_ms << 16 | counter for time_ms, counter in times]
        commands = Commands(hlcs, history.command_keys[start:end], history.instructions[start:end])
        starts, keys = history.starts[start:end], history.keys[first:stop]
        expiries = [*map(self._expiry_of, keys)] if history.is_timed else []
        results = Results(
            outcomes=bytes(history.outcomes[start:end]),
            record_counts=[*map(sub, [*starts[1:], stop], starts)],
            keys=keys,
            codes=history.codes[first:stop],
            lots=history.lots[first:stop],
            expiries=expiries if any(expiries) else [],
            labels=self._earlier_labels(keys, commands.keys),
        )
        self._positions.update(zip(commands.keys, count(start)))
        self._changes.update(compress(zip(keys, count(first)), map(_is_change, results.codes)))
        for _, key, expires_ms in self._engine._index.expiries_set_in(start, end):
            self._expiries[key] = expires_ms
        are_orders = map(isinstance, commands.instructions, repeat(Placement))
        self.placed_keys += compress(commands.keys, are_orders)
        return commands, results

    def _earlier_labels(self, keys: Sequence[Key], command_keys: Sequence[Key]) -> list[bytes]:
        if not (table := self._history.labels):
            return []
        placed = set(command_keys)
        labels = [b"" if key in placed else table.get(key, b"") for key in keys]
        return labels if any(labels) else []

    def _expiry_of(self, key: Key) -> int:
        return self._expiries.get(key) or self._engine._initial_orders.expires_ms(key)

    def fates_of(self, keys: Iterable[Key]) -> bytes:
        """Return the fate of each of these orders."""
        return bytes(
            [
                state & 1 if type(state) is int else REJECTED if state is None else RESTING
                for state in map(self._states.get, keys)
            ]
        )

    def closed_orders(self, keys: Iterable[Key]) -> list[ClosedOrder]:
        """Return these closed or rejected orders. All runs must have been read."""
        history, initial = self._history, self._engine._initial_orders
        states, positions, changes = self._states, self._positions, self._changes
        instructions: Sequence[Any] = history.instructions
        orders: list[ClosedOrder] = []
        for key in keys:
            if (position := positions.get(key)) is None:
                placement, _, signed_ms = initial[position := initial.positions[key]]
            else:
                placement, signed_ms = instructions[position], history.times[position]
            _, side, price, quantity, _, expires_ms, _, _ = placement
            label = history.labels.get(key, b"")
            if (state := states.get(key)) is None:
                outcome = history.outcomes[position]
                assert outcome >= FIRST_REJECTION, f"{key} is missing from the state table"
                orders.append((signed_ms, expires_ms, outcome, side, price, 0, quantity, label))
                continue
            end, unfilled = FILLED, 0
            if (record := changes.get(key)) is not None:
                kind, _, price = unpack_code(history.codes[record])
                if state & 1:
                    end, unfilled = kind, history.lots[record]
            if history.is_timed:
                expires_ms = self._expiry_of(key)
            orders.append((signed_ms, expires_ms, end, side, price, state >> 1, unfilled, label))
        return orders


def traders_in(commands: Commands, results: Results) -> set[PeerId]:
    """Return the authors of the makers and takers in a run."""
    are_trades = [*map(_is_trade, results.codes)]
    trades_before = [*accumulate(are_trades, initial=0)]
    counts = [*map(trades_before.__getitem__, accumulate(results.record_counts, initial=0))]
    takers = compress(commands.keys, map(ne, counts, counts[1:]))
    return {author for author, _, _ in (*takers, *compress(results.keys, are_trades))}


def suffixes_in(commands: Commands, results: Results) -> set[bytes]:
    """Return the markets of a family in which a run has events."""
    labels = {command.label for command in commands.instructions}.union(results.labels)
    return {*map(suffix_in, labels)}


def status_of_closed(market: Market, key: Key, order: ClosedOrder) -> OrderStatus:
    """Return the status of a closed order, as its engine gave it while nothing was final."""
    signed_ms, expires_ms, end, side, price, filled, unfilled, label = order
    state: OrderState
    reason: str | None
    if end == FILLED:
        state, reason = "filled", None
    elif end < FIRST_REJECTION:
        state, reason = "cancelled", CANCELLATION_REASONS[end]
    else:
        state, reason = "rejected", REJECTION_REASONS[end - FIRST_REJECTION]
    size = multiples_of(market.lot_size)
    return OrderStatus(
        id_of(market, key, label),
        state,
        SIDES[side],
        multiples_of(market.tick_size)(price) if price else None,
        size(filled + unfilled),
        size(0),
        size(filled),
        reason,
        time_at(signed_ms),
        expiry(expires_ms),
        False,
        ref_in(label),
    )


@final
class RestoredCommands(Reports):
    """The history of consecutive runs, of which nothing is final. `start` is the index of their
    first command in the market.
    """

    def __init__(
        self,
        market: Market,
        runs: Iterable[tuple[Commands, Results]],
        *,
        start: int,
        is_timed: bool,
    ) -> None:
        history = History()
        history.offset = start
        expiries: dict[Key, int] = {}
        for (hlcs, keys, instructions), results in runs:
            history.command_keys += keys
            history.instructions += instructions
            history.times.extend([hlc >> 16 for hlc in hlcs])
            history.counters.extend([hlc & 0xFFFF for hlc in hlcs])
            history.outcomes += results.outcomes
            history.starts.extend(accumulate(results.record_counts[:-1], initial=len(history.keys)))
            history.keys += results.keys
            history.codes += results.codes
            history.lots += results.lots
            for column, labels in (
                (keys, [*map(_label_of, instructions)]),
                (results.keys, results.labels),
            ):
                history.labels.update(compress(zip(column, labels, strict=False), labels))
            if is_timed:
                earlier = results.expiries or [0] * len(results.keys)
                for key, expires_ms in zip(results.keys, earlier, strict=True):
                    expiries.setdefault(key, expires_ms)
        super().__init__(market, history, NO_ORDERS)
        self.is_timed = is_timed
        self._index.begin_with(expiries)
