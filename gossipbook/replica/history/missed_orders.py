"""Infers the outcomes of a peer's own orders that closed during a gap. A gap is the history that
the peer skips when it installs a checkpoint (state sync).

The inputs are the orders that rested before the gap, the commands signed since, and the orders that
still rest at the checkpoint. The ledger supplies the trades, so each filled quantity is exact. An
order that is gone without being filled was cancelled. The reason is found by elimination, and is
None if several reasons are possible.

The ledger does not show whether a replacement was rejected because of funds or trading hours. If
that makes it uncertain whether an order was filled, the order gets no status.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from gossipbook.book.commands import SIDES, CommandId
from gossipbook.book.events import OrderState, OrderStatus
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import FOK, IOC, POST_ONLY
from gossipbook.book.payload import Placement, in_finer_units
from gossipbook.book.snapshot import decode_market
from gossipbook.encoding import MAX_INTEGER, decode, encode
from gossipbook.errors import EncodingError, UsageError
from gossipbook.genesis import MAX_START_MS, Market, time_at
from gossipbook.identity import PeerId
from gossipbook.ledger.rows import Rows
from gossipbook.log.entry import Entry
from gossipbook.replica.market import MarketReplica
from gossipbook.replica.revisions.rescale import Units

Position = tuple[int, int]
"""A command's position in this peer's log: the entry's seq, and the command's index in the entry.
"""

Outcome = tuple[OrderState, str | None]

_UNEXPLAINED: Outcome = "cancelled", None
_LAST: Position = MAX_INTEGER, 0


class Gap(NamedTuple):
    """The part of one market's history that state sync has skipped."""

    first: int
    end: int
    """The ledger number of the first trade after the history that state sync skipped. The skipped
    trades are numbered ``first`` to ``end - 1``.
    """
    own_lots: int
    """The total lots that this peer bought and sold in the history that state sync skipped; -1 if
    unknown.
    """
    until_ms: int
    """The time at which the history skipped by state sync ends. An order with a later expiry cannot
    have expired in that history.
    """
    has_unknown_cancels: int
    """1 if this peer's log was closed in the history that state sync skipped; else 0. Closing a log
    cancels its author's orders.
    """
    has_funds: int = 0
    """1 if the market enforced funds (pre-trade limits) in the history that state sync skipped;
    else 0.
    """
    has_hours: int = 0
    """1 if the market may have been outside its trading hours in the history that state sync
    skipped; else 0.
    """
    has_cap: int = 0
    """1 if the market capped open orders in the history that state sync skipped; else 0."""


class _Order(NamedTuple):
    seq: int
    place: int
    side: int
    price: int
    quantity: int
    order_type: int
    expires_ms: int
    time_ms: int
    filled: int
    is_placed_in_gap: int


class _Change(NamedTuple):
    """A command that replaces or cancels an order. In a cancel, the last four fields are 0."""

    time_ms: int
    seq: int
    place: int
    target_seq: int
    target_index: int
    price: int = 0
    quantity: int = 0
    reduce_by: int = 0
    expires_ms: int = 0


class _Fill(NamedTuple):
    time_ms: int
    seq: int
    place: int
    """The index, in log entry ``seq``, of this peer's command that made the trade. If this peer's
    order was the maker, (``seq``, ``place``) is ``_LAST`` instead.
    """
    lots: int


@dataclass(eq=False, repr=False)
class MissedOrders:
    """The orders of the peer ``owner`` that closed in one market during a gap. A gap is history
    that state sync has skipped. Amounts are in the units of ``market``, which is the market's
    revision at the end of the gap.
    """

    owner: PeerId
    market: Market
    gap: Gap
    orders: list[_Order]
    changes: list[_Change]
    _fills: dict[Position, list[_Fill]] = field(default_factory=dict)
    _read: dict[int, int] = field(default_factory=dict)  # trades of the gap, by block
    _found_lots: int = 0

    @staticmethod
    def of(
        owner: PeerId,
        before: MarketReplica,
        after: MarketReplica,
        entries: Iterable[Entry],
        gap: Gap,
    ) -> "MissedOrders":
        """Find the orders of the peer ``owner`` that closed in the history that state sync skipped.

        ``before`` is the market before state sync, and must have no pending entries. ``after`` is
        the market at the installed checkpoint. ``entries`` are the peer's own entries that were
        sealed in between.
        """
        market = after.revision.market
        units = Units.between(before.revision.market, market)
        orders, changes = list(_resting(before, owner, units)), []
        for entry in entries:
            for (_, seq, index), signed in before.commands_in(entry):
                command = in_finer_units(signed, 0, *units)
                if isinstance(command, Placement):
                    orders.append(_Order(seq, index, *command[1:], entry.time_ms, 0, 1))
                else:
                    changes.append(_Change(entry.time_ms, seq, index, *command[1:]))
        still_resting = {key[1:] for key in after.engine.resting(owner)}
        closed = [order for order in orders if order[:2] not in still_resting]
        return MissedOrders(owner, market, gap, closed, changes)

    def includes(self, order_id: CommandId) -> bool:
        """Return whether this is one of the peer's orders that closed in the history that state
        sync skipped.
        """
        is_ours = (order_id.market, order_id.author) == (self.market.symbol, self.owner)
        return is_ours and any(order[:2] == order_id[2:] for order in self.orders)

    def note(self, rows: Rows) -> None:
        """Collect this peer's fills from a block of the ledger."""
        first, end = max(rows.first, self.gap.first), min(rows.first + rows.count, self.gap.end)
        if rows.market.symbol != self.market.symbol or first >= end or rows.first in self._read:
            return
        try:
            factor = Units.between(rows.market, self.market).lots
        except UsageError:  # the stored market is corrupt, so the outcome stays unknown
            return
        self._read[rows.first] = end - first
        for place in rows.places_of(self.owner):
            if not first <= rows.first + place < end:
                continue
            columns = rows.columns
            time_ms, lots = columns.times_ms[place], columns.lots[place] * factor
            if columns.takers[place] == self.owner:
                command = columns.command_seqs[place], columns.command_indexes[place]
                self._add_fill(columns.taker_order(place), _Fill(time_ms, *command, lots))
            if columns.makers[place] == self.owner:
                order = columns.maker_seqs[place], columns.maker_indexes[place]
                self._add_fill(order, _Fill(time_ms, *_LAST, lots))

    def _add_fill(self, order: Position, fill: _Fill) -> None:
        self._fills.setdefault(order, []).append(fill)
        self._found_lots += fill.lots

    @property
    def is_complete(self) -> bool:
        """Whether the ledger has supplied all of this peer's fills for the history that state sync
        skipped. This can be true even if some ledger blocks are missing.
        """
        is_read = sum(self._read.values()) == self.gap.end - self.gap.first
        return is_read or self._found_lots == self.gap.own_lots

    def statuses(self) -> list[OrderStatus]:
        """Return the final status of each order whose state is certain. Call this only once
        ``is_complete`` is true.
        """
        changes: dict[Position, list[_Change]] = {}
        for change in self.changes:
            changes.setdefault((change.target_seq, change.target_index), []).append(change)
        has_commands = bool(self.changes) or any(order.is_placed_in_gap for order in self.orders)
        may_self_trade = self.market.self_trade != "allow" and has_commands
        statuses = [
            self._status(order, changes.get(order[:2], ()), may_self_trade=may_self_trade)
            for order in self.orders
        ]
        return [status for status in statuses if status is not None]

    def _status(
        self, order: _Order, changes: Sequence[_Change], *, may_self_trade: bool
    ) -> OrderStatus | None:
        possible: set[Outcome] = set()
        original, greatest = order, order.quantity
        steps: list[_Change | _Fill] = [*changes, *self._fills.get(order[:2], ())]
        for step in sorted(steps, key=lambda step: step[:3]):  # stable: a command, then its fills
            if isinstance(step, _Fill):
                order = order._replace(filled=order.filled + step.lots)
            elif not any(step[5:]):
                possible.add(("cancelled", "requested"))
            elif order.filled < order.quantity and order.order_type not in (IOC, FOK):
                remaining = step.quantity or order.quantity - order.filled - step.reduce_by
                if remaining <= 0:
                    possible.add(("cancelled", "reduced-to-zero"))
                elif not possible:
                    order = order._replace(
                        price=step.price or order.price,
                        quantity=order.filled + remaining,
                        expires_ms=step.expires_ms or order.expires_ms,
                    )
            if isinstance(step, _Change):
                greatest = max(greatest, order.filled + step.quantity)
        if order.order_type in (IOC, FOK):
            possible.clear()  # it never rested, so no later command has reached it
        possible.update(self._other_outcomes(order, may_self_trade=may_self_trade))
        if order.order_type not in (IOC, FOK) and any(map(self._may_be_rejected, changes)):
            possible.update(
                _outcomes_of_partial_changes(original, changes, until_ms=self.gap.until_ms)
            )
            if possible and _least_quantity(original, changes) <= order.filled < greatest:
                return None
        state, reason = next(iter(possible)) if len(possible) == 1 else _UNEXPLAINED
        # A replacement's place among the fills is inferred from times, and may be wrong.
        if order.filled >= order.quantity or (changes and order.filled and not possible):
            state, reason, order = "filled", None, order._replace(quantity=order.filled)
        size = self.market.lots_to_quantity
        return OrderStatus(
            CommandId(self.market.symbol, self.owner, order.seq, order.place),
            state,
            SIDES[order.side],
            self.market.ticks_to_price(order.price) if order.price else None,
            size(order.quantity),
            size(0),
            size(order.filled),
            reason,
            time_at(order.time_ms),
            final=True,
        )

    def _may_be_rejected(self, change: _Change) -> bool:
        """Return whether a replacement may have been rejected for lack of funds, or because the
        market was closed.
        """
        may_need_funds = self.gap.has_funds and (change.price or change.quantity)
        return bool(may_need_funds or (self.gap.has_hours and any(change[5:])))

    def _other_outcomes(self, order: _Order, *, may_self_trade: bool) -> Iterator[Outcome]:
        """Yield the ways in which an unfilled order may have closed, other than by this peer's
        known cancel and replace commands.
        """
        may_be_rejected = order.is_placed_in_gap and not order.filled
        if may_be_rejected and 0 < order.expires_ms <= self.gap.until_ms:
            yield "rejected", "expired"
        if may_be_rejected and self.gap.has_funds:
            yield "rejected", "insufficient-funds"
        if may_be_rejected and self.gap.has_cap and order.order_type not in (IOC, FOK):
            yield "rejected", "too-many-orders"
        if may_be_rejected and self.gap.has_hours:
            yield "rejected", "market-closed"
        if order.order_type == FOK:
            yield "rejected", "fok-unfillable"
            return
        if order.order_type == IOC:
            yield "cancelled", "ioc-remainder" if order.price else "market-remainder"
        elif self.gap.has_unknown_cancels:
            yield "cancelled", "requested"
        if order.order_type == POST_ONLY and may_be_rejected:
            yield "rejected", "post-only-would-trade"
        may_expire = 0 < order.expires_ms <= self.gap.until_ms
        if may_expire or (self.gap.has_hours and order.order_type != IOC):
            yield "cancelled", "expired"
        if may_self_trade:
            yield "cancelled", "self-trade"
        if may_be_rejected and max(order.price, order.quantity) > MAX_INTEGER:
            yield "rejected", "out-of-range"

    def encode(self) -> bytes:
        """Encode the orders for the store. Fills are omitted, and re-read from the ledger later."""
        orders, changes = [*map(_digits, self.orders)], [*map(_digits, self.changes)]
        gap = self.gap if self.gap.has_cap else self.gap[:-1]  # as release 0.5 reads it
        return encode([self.market.fields(), _digits(gap), [*orders], [*changes]])

    @staticmethod
    def decode(data: bytes, owner: PeerId) -> "MissedOrders":
        """Decode stored missed orders. Raises EncodingError."""
        fields: Any = decode(data, max_size=len(data))
        try:
            market, gap, orders, changes = fields
            missed = MissedOrders(
                owner,
                Market.read_strictly(market),
                Gap(*map(int, gap.split())),
                [_Order._make(map(int, order.split())) for order in orders],
                [_Change._make(map(int, change.split())) for change in changes],
            )
        except (TypeError, ValueError, AttributeError):
            raise EncodingError(
                "invalid missed orders: expected [market, gap, orders, changes]"
            ) from None
        if any(min(row) < 0 for row in (*missed.orders, *missed.changes)) or any(
            order.side >= len(SIDES) or order.time_ms > MAX_START_MS for order in missed.orders
        ):
            raise EncodingError("invalid missed order: side, time or amount out of range")
        return missed


def _outcomes_of_partial_changes(
    order: _Order, changes: Sequence[_Change], *, until_ms: int
) -> Iterator[Outcome]:
    """Yield the ways in which an order may have closed if only some replacements took effect."""
    if any(change.reduce_by for change in changes):
        yield "cancelled", "reduced-to-zero"
    expiries_ms = [order.expires_ms, *[change.expires_ms for change in changes]]
    if any(0 < expires_ms <= until_ms for expires_ms in expiries_ms):
        yield "cancelled", "expired"


def _least_quantity(order: _Order, changes: Sequence[_Change]) -> int:
    """Return the fewest filled lots that could have filled the order completely. Any of the order's
    replacements may have been rejected, so its exact size is unknown.
    """
    resized = [order.filled + change.quantity for change in changes if change.quantity]
    reduced = min([order.quantity, *resized]) - sum(change.reduce_by for change in changes)
    return max(order.filled + 1, reduced)


def terms_in_gap(revisions: Sequence[Market], *, from_ms: int, until_ms: int) -> tuple[int, int]:
    """Return whether a market enforced funds, and whether it may have been closed, between
    ``from_ms`` and ``until_ms``. Each result is 0 or 1. ``revisions`` are the market's revisions in
    that period.
    """
    has_hours = any(
        from_ms < market.opens_ms or 0 < market.closes_ms <= until_ms for market in revisions
    )
    return int(any(market.funds for market in revisions)), int(has_hours)


def _digits(numbers: Iterable[int]) -> bytes:
    """Encode numbers as text, since amounts converted to finer units may exceed 64 bits."""
    return " ".join(map(str, numbers)).encode()


def _resting(market: MarketReplica, owner: PeerId, units: Units) -> Iterator[_Order]:
    snapshot = decode_market(market.as_sealed(MatchingEngine.snapshot))
    for side, (orders, times) in enumerate(zip(snapshot.dump, snapshot.times, strict=True)):
        for order, time_ms in zip(orders, times, strict=True):
            (author, seq, index), price, quantity, remaining, _, order_type, expires_ms = order
            if author == owner:
                terms = side, price * units.ticks, quantity * units.lots, order_type, expires_ms
                yield _Order(seq, index, *terms, time_ms, (quantity - remaining) * units.lots, 0)
