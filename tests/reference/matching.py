"""Reference model of the matching engine: plain lists, linear searches, and no undo.

It shares only the input and output types (commands, events, order status) with the engine, and
computes Merkle roots with ``reference.merkle``. `random_commands` generates streams that often
trade, cancel, replace and violate every rule.

Balances are never stored. They are recomputed from the trades and the book on demand, in exact
fractions that do not depend on the market's units.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from struct import pack
from typing import NamedTuple

from blake3 import blake3
from reference.families import close_ms_of, is_slot_open, kept_count, split_label, symbol_in
from reference.merkle import naive_root

from gossipbook.book.commands import CommandId
from gossipbook.book.events import (
    Accepted,
    Cancelled,
    Event,
    OrderStatus,
    Rejected,
    Replaced,
    Trade,
)
from gossipbook.book.order_types import FOK, GTC, IOC, POST_ONLY
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import EPOCH, Market
from gossipbook.randomness import SeededRandom

Key = tuple[bytes, int, int]
ZERO_KEY = bytes(32)
ISSUER = b"pays out the endowment of a replaced key"


@dataclass
class NaiveOrder:
    key: Key
    side: str
    price: int
    quantity: int
    remaining: int
    ticket: int
    post_only: bool
    expires_ms: int
    suffix: bytes = b""


class Amounts(NamedTuple):
    """A quantity and an amount of cash. Compares equal to ``Funds`` with the same values."""

    quantity: Fraction = Fraction(0)
    cash: Fraction = Fraction(0)

    def plus(self, quantity: Fraction | Decimal, cash: Fraction | Decimal) -> Amounts:
        return Amounts(self.quantity + Fraction(quantity), self.cash + Fraction(cash))

    def minus(self, quantity: Fraction | Decimal, cash: Fraction | Decimal) -> Amounts:
        return self.plus(-Fraction(quantity), -Fraction(cash))


class Transfer(NamedTuple):
    """The amounts that a trade or a key replacement moved from one author to another."""

    giver: bytes
    receiver: bytes
    amounts: Amounts


class SlotFill(NamedTuple):
    """One side of a trade in a slot with funds."""

    slot: bytes
    author: bytes
    side: str
    price: int
    lots: int


class Call(NamedTuple):
    """What a command shares with its repeats."""

    client_id: int
    commands: tuple[Instruction, ...]
    """All commands of its call, with 0 for each expiry and target."""
    position: int
    digest: int | None = 0
    """Of the expiries; None if that is unknown."""


def log_with(seq: int) -> int:
    """Return the tag of the log with this entry number, or 0 for a key's first log."""
    return seq // 2**18 if seq >= 2**62 else 0


def awaits_halt(market: Market) -> bool:
    return market.patient and market.closes != _time(1)


class NaiveMarket:
    def __init__(self, market: Market) -> None:
        self.market = market
        self.resting: list[NaiveOrder] = []
        self.statuses: dict[Key, OrderStatus] = {}
        self.events: list[list[Event]] = []  # per command
        self.commands = 0
        self.trades = 0
        self.rejections = 0
        self.lots = 0
        self.notional = 0
        self.cancelled = 0
        self.tickets = 0
        self.counted_from = 0  # the first command whose outcome the root covers
        self.transfers: list[Transfer] = []  # since the market has had funds
        self.retired: set[bytes] = set()  # keys that were replaced
        self.draws_on: dict[bytes, bytes] = {}  # by replacement key: whose endowment it has
        self.calls: list[tuple[Key, Call, Key | None]] = []  # with the order that each has reached
        self.originals: dict[Key, Key] = {}  # of the orders that were rejected as repeats
        self.symbols: dict[Key, str] = {}  # of the commands that name a market of a family
        self.refs: dict[Key, str | None] = {}
        self.slot_fills: list[SlotFill] = []  # since the family has had funds

    def prune(self) -> None:
        """Drop the statuses of closed orders, as a checkpoint does."""
        resting = {order.key for order in self.resting}
        self.statuses = {key: status for key, status in self.statuses.items() if key in resting}
        self.counted_from = len(self.events)

    def apply(
        self,
        key: Key,
        instruction: Instruction,
        time_ms: int = 0,
        not_before_ms: int = 0,
        *,
        call: Call | None = None,
    ) -> list[Event]:
        self.key, self.now, self.time = key, [], EPOCH + timedelta(milliseconds=time_ms)
        self.now_ms = max(time_ms, not_before_ms)
        self.commands += 1
        self._read_label(key, instruction.label)
        due = [order for order in self.resting if self._has_expired(order.expires_ms)]
        for order in sorted(due, key=lambda order: (order.expires_ms, order.key)):
            self.resting.remove(order)
            self._cancelled(order, "expired")
        expired, self.now = self.now, []
        if isinstance(instruction, Cancellation) and self._is_frozen(key):
            self._reject("market-closed")
        elif isinstance(instruction, Cancellation):
            self._cancel(key, instruction)
        elif call is not None and (original := self._repeated_by(key, instruction, call)):
            self._refuse(key, instruction, "repeated")
            if isinstance(instruction, Placement):
                self.originals[key] = original
        elif self._is_closed() or (self.market.family and not self._is_taken(instruction)):
            self._refuse(key, instruction, "market-closed")
        elif awaits_halt(self.market) and instruction.expires_ms:
            self._refuse(key, instruction, "expired")
        elif isinstance(instruction, Placement):
            self._place(key, instruction)
        else:
            self._replace(key, instruction)
        self.now += expired
        self.events.append(self.now)
        return self.now

    def _has_expired(self, expires_ms: int) -> bool:
        return 0 < expires_ms <= self.now_ms

    # Families.

    def _read_label(self, key: Key, label: bytes) -> None:
        suffix, self.refs[key] = split_label(label)
        self.suffix = suffix if self.market.family else b""
        if symbol := symbol_in(self.market, suffix):
            self.symbols[key] = symbol

    def _is_taken(self, command: Placement | Replacement) -> bool:
        """Return whether the family has the command's market, and that market takes it now."""
        if self.key not in self.symbols:
            return False
        if not self.market.every:
            return True
        close_ms = close_ms_of(self.market, self.suffix)
        if not is_slot_open(self.market, close_ms, self.now_ms) or not self.keeps(self.suffix):
            return False
        if isinstance(command, Replacement):
            return command.expires_ms <= close_ms
        can_rest = command.price > 0 and command.order_type in (0, 3)
        return not can_rest or 0 < command.expires_ms <= close_ms

    def keeps(self, slot: bytes) -> bool:
        """Return whether too few later slots have a trade to push out this one's accounts."""
        later = {fill.slot for fill in self.slot_fills if fill.slot > slot}
        return len(later) < kept_count(self.market)

    def slot_totals(self) -> dict[bytes, dict[bytes, tuple[int, ...]]]:
        """Return each author's lots bought, lots sold, cash spent and cash received in each kept
        slot, oldest first.
        """
        totals = {}
        for slot in filter(self.keeps, sorted({fill.slot for fill in self.slot_fills})):
            rows = {}
            for fill in [fill for fill in self.slot_fills if fill.slot == slot]:
                row = rows.setdefault(fill.author, [0] * 4)
                row[0 if fill.side == "buy" else 1] += fill.lots
                row[2 if fill.side == "buy" else 3] += fill.lots * fill.price
            totals[slot] = {author: tuple(row) for author, row in rows.items()}
        return totals

    # Repeats.

    def _repeated_by(self, key: Key, command: Placement | Replacement, call: Call) -> Key | None:
        """Return the command of another log that this one repeats, if there is one."""
        reached = None
        if isinstance(command, Replacement):
            reached = self._reached(key, command.target_seq, command.target_index)
        alike = [
            (other, its_call.digest)
            for other, its_call, its_target in self.calls
            if (other[0], its_call[:3], its_target) == (key[0], call[:3], reached)
        ]
        plain = [other for other, digest in alike if not digest]
        if call.digest == 0:
            candidates = plain[:1]
        elif call.digest is None:
            candidates = plain[:1] + [other for other, digest in alike if digest][:1]
        else:
            candidates = [other for other, digest in alike if digest is None][:1]
            candidates += [other for other, digest in alike if digest == call.digest][:1]
        for other in candidates:
            if log_with(other[1]) != log_with(key[1]):
                return other
        self.calls.append((key, call, reached))
        return None

    def _reached(self, key: Key, seq: int, index: int) -> Key:
        named = (key[0], seq, index)
        return self.originals.get(named, named)

    # Hours.

    def _is_closed(self) -> bool:
        now = self.time if awaits_halt(self.market) else _time(self.now_ms)
        opens, closes = self.market.opens, self.market.closes
        return (opens is not None and now < opens) or (closes is not None and now >= closes)

    def _is_frozen(self, cancel: Key) -> bool:
        """Return whether a patient market's close rejects this cancel. It spares a closed log's."""
        closes, is_signed = self.market.closes, cancel[1] < 2**63 - 2**18
        return awaits_halt(self.market) and is_signed and closes is not None and self.time >= closes

    def _until_close(self, expires_ms: int, not_before_ms: int = 0) -> int:
        if self.market.closes is None or awaits_halt(self.market):
            return expires_ms
        close_ms = max((self.market.closes - EPOCH) // timedelta(milliseconds=1), not_before_ms)
        return min(expires_ms, close_ms) if expires_ms else close_ms

    # Funds.

    def available(self, author: bytes, at_ms: int = 0, slot: bytes = b"") -> Amounts | None:
        """Return the funds not reserved by orders that are still open at ``at_ms``. In a family,
        they are those in one ``slot``, or without it those with which each slot begins.
        """
        if self.market.funds is None:
            return None
        return self._unreserved(author, self.market, at_ms, slot)

    def _unreserved(self, author: bytes, terms: Market, at_ms: int, slot: bytes = b"") -> Amounts:
        left = self._endowment(author, terms).plus(*self.gained(author))
        for fill in self.slot_fills:
            if (fill.slot, fill.author) == (slot, author):
                bought = fill.lots if fill.side == "buy" else -fill.lots
                left = left.plus(self.size(bought), -self._value(fill.price, bought))
        for order in self.resting:
            is_own = (order.suffix, order.key[0]) == (slot, author)
            if is_own and not 0 < order.expires_ms <= at_ms:
                left = left.minus(*self._reserved_by(order))
        return left

    def balance(self, author: bytes) -> Amounts:
        """Return the author's total funds, including those reserved by open orders."""
        return self._endowment(author, self.market).plus(*self.gained(author))

    def _endowment(self, author: bytes, terms: Market) -> Amounts:
        funds = terms.funds
        if author in self.retired:
            return Amounts()
        row = author if author in funds else self.draws_on.get(author)
        return Amounts().plus(*funds.get(row, funds.get(None, (0, 0))))

    def gained(self, author: bytes) -> Amounts:
        gained = Amounts()
        for giver, receiver, amounts in self.transfers:
            if receiver == author:
                gained = gained.plus(*amounts)
            if giver == author:
                gained = gained.minus(*amounts)
        return gained

    def _reserved_by(self, order: NaiveOrder) -> Amounts:
        if order.side == "sell":
            return Amounts(quantity=Fraction(self.size(order.remaining)))
        if order.price > 0:
            return Amounts(cash=self._value(order.price, order.remaining))
        offers = [maker for maker in self._makers(order) if maker.key[0] != order.key[0]]
        wanted, cash = order.remaining, Fraction(0)
        for offer in sorted(offers, key=self._priority):
            lots = min(wanted, offer.remaining)
            wanted, cash = wanted - lots, cash + self._value(offer.price, lots)
        return Amounts(cash=cash)

    def _value(self, ticks: int, lots: int) -> Fraction:
        return ticks * Fraction(self.market.tick_size) * lots * Fraction(self.market.lot_size)

    def _is_covered(self, order: NaiveOrder, instead_of: NaiveOrder | None = None) -> bool:
        if self.market.funds is None:
            return True
        needed = self._reserved_by(order)
        if instead_of is not None:
            needed = needed.minus(*self._reserved_by(instead_of))
        pairs = zip(needed, self.available(order.key[0], slot=order.suffix), strict=True)
        return all(need <= 0 or need <= left for need, left in pairs)

    # Changes between commands, each at a checkpoint.

    def would_overdraw(self, market: Market, at_ms: int = 0) -> bool:
        """Return whether any author would be overdrawn under this market's funds."""
        if market.funds is None or market.every:
            return False
        authors = {order.key[0] for order in self.resting}
        authors |= {author for transfer in self.transfers for author in transfer[:2]}
        return any(
            min(self._unreserved(author, market, at_ms)) < 0 for author in authors - {ISSUER}
        )

    def change_terms(self, market: Market, seal_ms: int = 0) -> None:
        """Adopt the funds and hours of ``market``, whose tick and lot sizes must be those of the
        resting orders.
        """
        moves_close = market.closes != self.market.closes
        if awaits_halt(self.market):
            seal_ms -= 2_000
        self.market = market
        if market.funds is None:
            self.transfers, self.retired, self.draws_on = [], set(), {}
            self.slot_fills = []
        for order in self.resting if moves_close else ():
            order.expires_ms = self._until_close(order.expires_ms, seal_ms)
            self._open(order)

    def inherit(self, old: bytes, new: bytes) -> None:
        """Transfer the funds of key ``old`` to its replacement ``new``. The orders of ``old`` must
        already be cancelled.
        """
        if self.market.funds is None:
            return
        is_fresh = not (
            new in self.market.funds
            or new in self.draws_on
            or any(self.gained(new))
            or any(order.key[0] == new for order in self.resting)
            or any(new in rows for rows in self.slot_totals().values())
        )
        self.transfers.append(Transfer(old, new, self.gained(old)))
        if is_fresh and old not in self.retired:
            self.draws_on[new] = old if old in self.market.funds else self.draws_on.get(old, old)
        else:
            self.transfers.append(Transfer(ISSUER, new, self._endowment(old, self.market)))
        self.retired.add(old)
        self.slot_fills = [
            fill._replace(author=new) if fill.author == old else fill for fill in self.slot_fills
        ]

    # Commands.

    def _refuse(self, key: Key, command: Placement | Replacement, reason: str) -> None:
        self._reject(reason)
        if isinstance(command, Placement):
            self.statuses[key] = OrderStatus(
                self.id(key), "rejected", ["buy", "sell"][command.side], self.price(command.price),
                self.size(command.quantity), self.size(0), self.size(0), reason, self.time,
                self.expiry(command.expires_ms), ref=self.refs[key],
            )  # fmt: skip

    def _place(self, key: Key, placement: Placement) -> None:
        _, side_code, price, quantity, time_in_force, expires_ms, _, _ = placement
        side = ["buy", "sell"][side_code]
        if price > 0 and time_in_force in (0, 3):
            expires_ms = self._until_close(expires_ms)
        order = NaiveOrder(
            key, side, price, quantity, quantity, -1, time_in_force == 3, expires_ms, self.suffix
        )
        self.statuses[key] = OrderStatus(
            self.id(key), "open", side, self.price(price), self.size(quantity),
            self.size(quantity), self.size(0), None, self.time, self.expiry(placement.expires_ms),
            ref=self.refs[key],
        )  # fmt: skip
        cap = self.market.max_open_orders
        is_full = cap and sum(resting.key[0] == key[0] for resting in self.resting) >= cap
        if is_full and price > 0 and time_in_force in (0, 3):
            self._reject("too-many-orders")
        elif not self._is_covered(order):
            self._reject("insufficient-funds")
        elif self._has_expired(expires_ms):
            self._reject("expired")
        elif time_in_force == 2 and not self._could_fill(order):
            self._reject("fok-unfillable")
        elif time_in_force == 3 and self._best_maker(order) is not None:
            self._reject("post-only-would-trade")
        else:
            accepted = Accepted(
                self.id(key), self.id(key), side, self.price(price), self.size(quantity),
                self.expiry(expires_ms),
            )  # fmt: skip
            self.now.append(accepted)
            self._trade(order)
            if order.remaining > 0:
                if price == 0:
                    self._cancelled(order, "market-remainder")
                elif time_in_force == 1:
                    self._cancelled(order, "ioc-remainder")
                else:
                    self._rest(order)
            return
        reason = self.now[-1].reason
        self.statuses[key] = replace(
            self.statuses[key], state="rejected", remaining=self.size(0), reason=reason
        )

    def _cancel(self, key: Key, cancellation: Cancellation) -> None:
        order = self._target(key, cancellation.target_seq, cancellation.target_index)
        if order is not None:
            self.resting.remove(order)
            self._cancelled(order, "requested")

    def _replace(self, key: Key, replacement: Replacement) -> None:
        order = self._target(key, replacement.target_seq, replacement.target_index)
        if order is None:
            return
        price = order.price if replacement.price == 0 else replacement.price
        if replacement.quantity > 0:
            remaining = replacement.quantity
        else:
            remaining = order.remaining - replacement.reduce_by
        moved = replace(order, price=price, remaining=remaining)
        if not self._is_covered(moved, instead_of=order):
            self._reject("insufficient-funds")
            return
        if self._has_expired(replacement.expires_ms):
            self.resting.remove(order)
            self._cancelled(order, "expired")
            return
        if remaining <= 0:
            self.resting.remove(order)
            self._cancelled(order, "reduced-to-zero")
            return
        moved.quantity = order.quantity - order.remaining + remaining
        if replacement.expires_ms:
            moved.expires_ms = self._until_close(replacement.expires_ms)
        if price != order.price and order.post_only and self._best_maker(moved) is not None:
            self._reject("post-only-would-trade")
            return
        keeps_place = price == order.price and remaining <= order.remaining
        replaced = Replaced(
            self.id(key),
            self.id(order.key),
            self.price(price),
            self.size(remaining),
            self.size(order.remaining),
            keeps_place,
            order.side,
            self.price(order.price),
            self.expiry(moved.expires_ms),
            self.expiry(order.expires_ms),
        )
        self.now.append(replaced)
        if keeps_place:
            self.resting[self.resting.index(order)] = moved
            self._open(moved)
        else:
            self.resting.remove(order)
            self._open(moved)
            self._trade(moved)
            if moved.remaining > 0:
                self._rest(moved)

    def _target(self, key: Key, seq: int, index: int) -> NaiveOrder | None:
        target = self._reached(key, seq, index)
        status = self.statuses.get(target)
        if status is None or status.state == "rejected":
            is_later = target >= key and log_with(key[1]) in (0, log_with(target[1]))
            self._reject("target-not-earlier" if is_later else "unknown-order")
        elif status.state == "filled":
            self._reject("already-filled")
        elif status.state == "cancelled":
            self._reject("already-cancelled")
        else:
            [order] = [order for order in self.resting if order.key == target]
            if order.suffix == self.suffix:
                return order
            self._reject("unknown-order")
        return None

    # Trading.

    def _best_maker(self, taker: NaiveOrder) -> NaiveOrder | None:
        return min(self._makers(taker), key=self._priority, default=None)

    def _makers(self, taker: NaiveOrder) -> list[NaiveOrder]:
        """Return all resting orders on the other side that the taker's price crosses."""
        return [
            order
            for order in self.resting
            if order.side != taker.side
            and order.suffix == taker.suffix
            and (
                taker.price == 0
                or (taker.side == "buy" and order.price <= taker.price)
                or (taker.side == "sell" and order.price >= taker.price)
            )
        ]

    def _priority(self, order: NaiveOrder) -> tuple[int, int]:
        return (order.price if order.side == "sell" else -order.price, order.ticket)

    def _could_fill(self, taker: NaiveOrder) -> bool:
        found = 0
        for maker in sorted(self._makers(taker), key=self._priority):
            if found >= taker.remaining:
                break
            is_own = maker.key[0] == taker.key[0]
            if is_own and self.market.self_trade in ("cancel-incoming", "cancel-both"):
                break
            if not (is_own and self.market.self_trade == "cancel-resting"):
                found += maker.remaining
        return found >= taker.remaining

    def _trade(self, taker: NaiveOrder) -> None:
        while taker.remaining > 0:
            maker = self._best_maker(taker)
            if maker is None:
                return
            if maker.key[0] == taker.key[0] and self.market.self_trade != "allow":
                if self.market.self_trade in ("cancel-resting", "cancel-both"):
                    self.resting.remove(maker)
                    self._cancelled(maker, "self-trade")
                if self.market.self_trade in ("cancel-incoming", "cancel-both"):
                    self._cancelled(taker, "self-trade")
                    return
                continue
            lots = min(taker.remaining, maker.remaining)
            trade = Trade(
                self.id(self.key), self.id(taker.key), self.id(maker.key),
                self.price(maker.price), self.size(lots), taker.side, self.id(maker.key).market,
                self.price(taker.price), self.time, self.expiry(taker.expires_ms),
                self.expiry(maker.expires_ms),
                taker_ref=self.refs[taker.key], maker_ref=self.refs[maker.key],
            )  # fmt: skip
            self.now.append(trade)
            if self.market.funds is not None and self.market.every:
                self.slot_fills += [
                    SlotFill(order.suffix, order.key[0], order.side, maker.price, lots)
                    for order in (taker, maker)
                ]
            elif self.market.funds is not None:
                buyer, seller = (taker, maker) if taker.side == "buy" else (maker, taker)
                moved = Amounts(Fraction(trade.quantity), -self._value(maker.price, lots))
                self.transfers.append(Transfer(seller.key[0], buyer.key[0], moved))
            self.trades += 1
            self.lots += lots
            self.notional += lots * maker.price
            for order in (taker, maker):
                order.remaining -= lots
                if order.remaining == 0:
                    filled = self.size(order.quantity)
                    self.statuses[order.key] = replace(
                        self.statuses[order.key], state="filled", quantity=filled,
                        filled=filled, remaining=self.size(0),
                        expires=self.expiry(order.expires_ms),
                    )  # fmt: skip
                else:
                    self._open(order)
            if maker.remaining == 0:
                self.resting.remove(maker)

    # Outcomes.

    def _rest(self, order: NaiveOrder) -> None:
        order.ticket = self.tickets
        self.tickets += 1
        self.resting.append(order)
        self._open(order)

    def _open(self, order: NaiveOrder) -> None:
        self.statuses[order.key] = replace(
            self.statuses[order.key], price=self.price(order.price),
            quantity=self.size(order.quantity), remaining=self.size(order.remaining),
            filled=self.size(order.quantity - order.remaining),
            expires=self.expiry(order.expires_ms),
        )  # fmt: skip

    def _cancelled(self, order: NaiveOrder, reason: str) -> None:
        quantity = self.size(order.remaining)
        self.cancelled += order.remaining
        side, price = order.side, self.price(order.price)
        cancelled = Cancelled(
            self.id(self.key), self.id(order.key), quantity, reason, side, price,
            self.expiry(order.expires_ms),
        )  # fmt: skip
        self.now.append(cancelled)
        self._open(order)
        self.statuses[order.key] = replace(
            self.statuses[order.key], state="cancelled", remaining=self.size(0), reason=reason
        )
        order.remaining = 0

    def _reject(self, reason: str) -> None:
        self.rejections += 1
        self.now.append(Rejected(self.id(self.key), reason))

    # Conversions and queries.

    def id(self, key: Key) -> CommandId:
        return CommandId(self.symbols.get(key, self.market.symbol), *key)

    def price(self, ticks: int) -> Decimal | None:
        return ticks * self.market.tick_size if ticks else None

    def expiry(self, expires_ms: int) -> datetime | None:
        latest_ms = 253_402_300_799_999  # the end of the year 9999
        return EPOCH + timedelta(milliseconds=min(expires_ms, latest_ms)) if expires_ms else None

    def size(self, lots: int) -> Decimal:
        return lots * self.market.lot_size

    def totals(self) -> tuple[int, int, int, int, int, int]:
        counts = (self.commands, self.trades, self.rejections)
        return (*counts, self.lots, self.notional, self.cancelled)

    def orders(self) -> list[tuple[CommandId, str, Decimal, Decimal]]:
        """Return the bids and then the asks, each by descending suffix and price-time priority."""
        by_priority = sorted(self.resting, key=self._priority)
        return [
            (self.id(order.key), order.side, self.price(order.price), self.size(order.remaining))
            for side in ("buy", "sell")
            for order in sorted(by_priority, key=lambda order: order.suffix, reverse=True)
            if order.side == side
        ]

    def root(self) -> bytes:
        parts = [self.market.symbol.encode()]
        for side in ("buy", "sell"):
            leaves, orders = {}, [order for order in self.resting if order.side == side]
            for suffix, price in {(order.suffix, order.price) for order in orders}:
                queue = [o for o in orders if (o.suffix, o.price) == (suffix, price)]
                queue.sort(key=lambda order: order.ticket)
                key = pack(">Q", price)
                if self.market.family:
                    key = _hash("gossipbook/1 family level", key, suffix)
                leaves[key] = _level_digest(price, queue)
            parts.append(naive_root(leaves))
        parts.append(pack(">QQQ", self.commands, self.trades, self.rejections))
        parts.append(self.lots.to_bytes(16, "big") + self.notional.to_bytes(32, "big"))
        parts.append(self.cancelled.to_bytes(16, "big"))
        codes = bytes(_outcome_code(events[0]) for events in self.events[self.counted_from :])
        parts.append(_hash("gossipbook/1 outcomes", codes))
        parts.append(naive_root(self._account_leaves()))
        if self.market.every and self.market.funds:
            parts.append(self._slots_hash())
        return _hash("gossipbook/1 market", *parts)

    def _slots_hash(self) -> bytes:
        parts = []
        for slot, rows in self.slot_totals().items():
            leaves = {author: _account_digest(row) for author, row in rows.items()}
            parts += slot, naive_root(leaves)
        return _hash("gossipbook/1 slots", *parts)

    def _account_leaves(self) -> dict[bytes, bytes]:
        tick, lot = Fraction(self.market.tick_size), Fraction(self.market.lot_size)

        def in_units(funds: Amounts | None) -> list[int]:
            return [int(funds.cash / tick / lot), int(funds.quantity / lot)] if funds else [0, 0]

        rows = {key[0]: [0] * 4 for key in self.statuses}
        for author in [*(self.market.funds or ()), *self.retired, *self.draws_on]:
            rows[author or ZERO_KEY] = [0] * 4
        for giver, receiver, _ in self.transfers:
            rows |= {author: [0] * 4 for author in (giver, receiver) if author != ISSUER}
        for events in self.events[self.counted_from :]:
            for trade in [event for event in events if isinstance(event, Trade)]:
                lots, ticks = Fraction(trade.quantity) / lot, Fraction(trade.price) / tick
                for side, author in enumerate((trade.buyer, trade.seller)):
                    rows[author][side] += int(lots)
                    rows[author][2 + side] += int(lots * ticks)
        default = [0] * 4 + in_units(self.available(ZERO_KEY))
        rows = {author: row + in_units(self.available(author)) for author, row in rows.items()}
        rows = {author: row for author, row in rows.items() if row != default}
        if self.market.funds:
            rows[ZERO_KEY] = default
        return {author: _account_digest(row) for author, row in rows.items()}


REJECTIONS = [
    "fok-unfillable", "post-only-would-trade", "target-not-earlier",
    "already-filled", "already-cancelled", "unknown-order", "expired",
    "out-of-range", "market-closed", "insufficient-funds", "too-many-orders", "repeated",
]  # fmt: skip


def _time(ms: int) -> datetime:
    return EPOCH + timedelta(milliseconds=ms)


def _outcome_code(event: Event) -> int:
    """Return the event's outcome code, as listed in docs/reference/wire.md."""
    match event:
        case Rejected():
            return 16 + REJECTIONS.index(event.reason)
        case Cancelled():
            return 4 if event.reason == "reduced-to-zero" else 1
        case Replaced():
            return 2 if event.kept_place else 3
    return 0


def _account_digest(amounts: Iterable[int]) -> bytes:
    return _hash("gossipbook/1 account", *[amount.to_bytes(32, signed=True) for amount in amounts])


def _level_digest(price: int, queue: list[NaiveOrder]) -> bytes:
    records = [
        order.key[0]
        + pack(">QHQBQ", *order.key[1:], order.remaining, 3 * order.post_only, order.expires_ms)
        for order in queue
    ]
    header = pack(">QQ", price, len(queue))
    if len(queue) <= 64:
        return _hash("gossipbook/1 level", header, *records)
    tree = {
        pack(">Q", order.ticket): _hash("gossipbook/1 order", record)
        for order, record in zip(queue, records, strict=True)
    }
    return _hash("gossipbook/1 queue", header, naive_root(tree))


def _hash(tag: str, *parts: bytes) -> bytes:
    return blake3(bytes([len(tag)]) + tag.encode() + b"".join(parts)).digest()


def random_commands(
    random: SeededRandom,
    count: int,
    *,
    authors: int = 4,
    prices: tuple[int, int] = (1, 7),
    largest: int = 9,
    resting: bool = False,
    ending_from_ms: int | None = None,
) -> list[tuple[Key, Instruction]]:
    """Return a command stream in which each author's (seq, index) increases.

    With `resting`, most orders do not cross. With `ending_from_ms`, half of the orders expire a few
    commands later, assuming that commands start at that time and are a millisecond apart.
    """
    keys = [bytes([65 + author]) * 32 for author in range(authors)]
    own: dict[bytes, list[tuple[int, int]]] = {key: [] for key in keys}
    place: dict[bytes, tuple[int, int]] = dict.fromkeys(keys, (0, -1))
    stream: list[tuple[Key, Instruction]] = []
    for number in range(count):
        author = random.choice(keys)
        seq, index = place[author]
        seq, index = (seq, index + 1) if random.chance(20_000) else (seq + 1, 0)
        place[author] = (seq, index)
        instruction: Instruction
        if random.chance(40_000 if resting else 36_000) or not own[author]:
            own[author].append((seq, index))
            instruction = _random_placement(random, prices, largest, resting)
        else:
            target = random.choice(own[author][-12:])
            if random.chance(2_000):
                target = (seq + random.below(2), index)
            if random.chance(26_000):
                instruction = Cancellation(0, *target)
            else:
                instruction = _random_replacement(random, target, prices, largest)
        may_expire = isinstance(instruction, Replacement) or (
            isinstance(instruction, Placement) and instruction.price > 0
        )
        if ending_from_ms is not None and may_expire and random.chance(32_768):
            expires_ms = ending_from_ms + number + random.between(-1, 12)
            instruction = instruction._replace(expires_ms=max(1, expires_ms))
        stream.append(((author, seq, index), instruction))
    return stream


def _random_placement(
    random: SeededRandom, prices: tuple[int, int], largest: int, resting: bool
) -> Placement:
    side, lots = random.below(2), random.between(1, largest)
    price = random.between(*prices)
    if resting and not random.chance(4_000):
        return Placement(
            0, side, price=price if side == 0 else price + prices[1], quantity=lots, order_type=GTC
        )
    if random.chance(6_000):
        return Placement(0, side, price=0, quantity=2 * lots, order_type=IOC)
    return Placement(
        0,
        side,
        price=price,
        quantity=lots,
        order_type=random.choice((GTC, GTC, GTC, GTC, IOC, FOK, POST_ONLY)),
    )


def _random_replacement(
    random: SeededRandom, target: tuple[int, int], prices: tuple[int, int], largest: int
) -> Replacement:
    price = random.choice((0, random.between(*prices)))
    quantity = random.choice((0, random.between(1, largest)))
    reduce_by = 0
    if quantity == 0 and (price == 0 or random.chance(20_000)):
        reduce_by = random.between(1, largest)
    return Replacement(0, *target, price, quantity, reduce_by)
