"""The events of commands, in users' units: accepted, rejected, traded, cancelled, replaced.

An event's `identity` (command, kind, order concerned) occurs at most once in a market's history.
So two histories can be compared event by event, and a trade that no longer happens is told apart
from one that now happens at another price.

A command's events come in this order: its outcome (Accepted, Rejected, Replaced, or Cancelled for
a cancel and for a reduction to zero), then trades and cancellations as they happened.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import Any, Literal, NamedTuple, TypeAlias

from gossipbook.book.commands import CommandId, OrderId
from gossipbook.genesis import Side
from gossipbook.genesis.notation import record_repr
from gossipbook.merkle import hash_bytes

Identity: TypeAlias = tuple[CommandId, str, OrderId | None]

RejectionReason: TypeAlias = Literal[
    "fok-unfillable",
    "post-only-would-trade",
    "target-not-earlier",
    "already-filled",
    "already-cancelled",
    "unknown-order",
    "expired",
    "out-of-range",
    "market-closed",
    "insufficient-funds",
]
CancellationReason: TypeAlias = Literal[
    "requested", "ioc-remainder", "market-remainder", "self-trade", "reduced-to-zero", "expired"
]
REASONS: dict[str, str] = {
    "fok-unfillable": "the book does not hold the whole amount at that price",
    "post-only-would-trade": "it would have traded at once, and post only rests",
    "target-not-earlier": "the order it names is not older than itself",
    "already-filled": "the order was filled already",
    "already-cancelled": "the order was cancelled already",
    "unknown-order": "there is no such order",
    "out-of-range": "its price or quantity is too large for the market's finer units",
    "market-closed": "the market is closed",
    "insufficient-funds": "your available funds do not cover it",
    "requested": "",
    "ioc-remainder": "nobody else trades at that price now",
    "market-remainder": "the book offers no more",
    "self-trade": "it met an order of your own",
    "reduced-to-zero": "reduced to nothing",
    "expired": "its time was over",
}
"""Why a command was rejected, or an order cancelled, in words."""
OrderState: TypeAlias = Literal["open", "filled", "cancelled", "rejected"]


class _Event:
    """The base class of all events."""

    __slots__ = ()

    def __repr__(self) -> str:
        return record_repr(self)

    @property
    def identity(self: Any) -> Identity:
        """(command, kind, order concerned): occurs at most once in a market's history."""
        order_id = self.maker if isinstance(self, Trade) else getattr(self, "order_id", None)
        return self.command_id, type(self).__name__.lower(), order_id


@dataclass(frozen=True, slots=True, repr=False)
class Accepted(_Event):
    """A new order was taken; `price` is None for a market order, `expires` for one that does not
    end by itself."""

    command_id: CommandId
    order_id: OrderId
    side: Side
    price: Decimal | None
    quantity: Decimal
    expires: datetime | None = None


@dataclass(frozen=True, slots=True, repr=False)
class Carried(_Event):
    """``quantity`` of an order rested where the history begins that this peer keeps (a checkpoint).
    So the book follows from the events although older ones are forgotten."""

    order_id: OrderId
    side: Side
    price: Decimal
    quantity: Decimal
    expires: datetime | None = None

    @property
    def command_id(self) -> CommandId:
        """The command that placed the order."""
        return self.order_id


@dataclass(frozen=True, slots=True, repr=False)
class Rejected(_Event):
    """The state of the book did not allow the command; nothing changed."""

    command_id: CommandId
    reason: RejectionReason

    def __str__(self) -> str:
        return f"rejected: {REASONS[self.reason]}"


class Fill(NamedTuple):
    """One order's side of a trade. `limit` is the price that the order stood at, None for a market
    order; `price` is what was paid; `expires` is when it would have ended."""

    order_id: OrderId
    side: Side
    price: Decimal
    quantity: Decimal
    limit: Decimal | None
    time: datetime
    expires: datetime | None = None

    def __repr__(self) -> str:
        return record_repr(self)


@dataclass(frozen=True, slots=True, repr=False)
class Trade(_Event):
    """`quantity` changed hands at the maker's price because of `command_id`.

    - `taker_limit`: the worst price that the taker would have accepted; None for a market order.
    - `time`: when the taker signed the command, in UTC, from its log.
    - `final`: whether nobody could take the trade back any more when this was made. Comparisons
      ignore it.

    Trades are listed in merge order, which is the same at every peer: by `time`, but for what was
    sealed before it came in.
    """

    command_id: CommandId
    taker: OrderId
    maker: OrderId
    price: Decimal
    quantity: Decimal
    taker_side: Side
    market: str
    taker_limit: Decimal | None
    time: datetime
    taker_expires: datetime | None = None
    maker_expires: datetime | None = None
    final: bool = field(default=False, compare=False)

    @property
    def id(self) -> str:
        """24 hex digits, the same at every peer: no other trade of the network has them."""
        return hash_bytes(b"trade", f"{self.command_id} {self.maker}".encode()).hex()[:24]

    @property
    def fills(self) -> tuple[Fill, Fill]:
        """The taker's side of it and the maker's."""
        maker_side: Side = "sell" if self.taker_side == "buy" else "buy"
        price, quantity, time = self.price, self.quantity, self.time
        return (
            Fill(
                self.taker,
                self.taker_side,
                price,
                quantity,
                self.taker_limit,
                time,
                self.taker_expires,
            ),
            Fill(self.maker, maker_side, price, quantity, price, time, self.maker_expires),
        )


@dataclass(frozen=True, slots=True, repr=False)
class Cancelled(_Event):
    """`quantity` of an order was taken off, for ever; `price` is None for a market order.

    `command_id` is the command that did it. An order whose time is over ("expired") ends without
    one: there it is the command that placed the order.
    """

    command_id: CommandId
    order_id: OrderId
    quantity: Decimal
    reason: CancellationReason
    side: Side
    price: Decimal | None
    expires: datetime | None = None


@dataclass(frozen=True, slots=True, repr=False)
class Replaced(_Event):
    """An order now has this price and remaining quantity (before it trades, if it then does).

    `previous` is what remained before, at `previous_price`. So what rests at a price is a sum,
    whatever the order of the events: what was accepted or moved there, minus what was moved away,
    traded or cancelled (`market_data.Depth`). It ends at `expires` now, and before it ended at
    `previous_expires`.
    """

    command_id: CommandId
    order_id: OrderId
    price: Decimal
    quantity: Decimal
    previous: Decimal
    kept_place: bool
    side: Side
    previous_price: Decimal
    expires: datetime | None = None
    previous_expires: datetime | None = None


Event: TypeAlias = Accepted | Carried | Rejected | Trade | Cancelled | Replaced


@dataclass(frozen=True, slots=True, repr=False)
class OrderStatus:
    """One order as the book has it now. `str()` says it in words: "buy 100 at 50.00 in BTC-USD: 60
    resting, 40 filled".

    - `price`: None for market orders.
    - `quantity`: what was asked for in all, after replacements. An order that was cancelled half
      way has `filled` below it.
    - `remaining`: what can still trade; zero unless the state is "open".
    - `reason`: why it was cancelled or rejected.
    - `time`: when its author signed it, in UTC.
    - `expires`: when it ends by itself; None if it does not.
    - `final`: whether nobody can take back what is shown here, its fills included. The next fill
      makes that False again, until it is final, too.
    """

    order_id: OrderId
    state: OrderState
    side: Side
    price: Decimal | None
    quantity: Decimal
    remaining: Decimal
    filled: Decimal
    reason: str | None
    time: datetime
    expires: datetime | None = None
    final: bool = field(default=False, compare=False)

    @property
    def outcome(self) -> str:
        """The outcome in words."""
        some = f"{self.filled:f} filled"
        why = REASONS.get(self.reason or "")
        because = f", {why}" if why else ""
        match self.state:
            case "open":
                end = f", until {self.expires:%Y-%m-%d %H:%M:%S} UTC" if self.expires else ""
                return (f"{self.remaining:f} resting, {some}" if self.filled else "resting") + end
            case "cancelled" if self.filled:
                return f"{some}, the rest cancelled{because}"
            case "rejected":
                return f"REJECTED{because}"
        return f"{self.state}{because}"

    def __str__(self) -> str:
        price = "market" if self.price is None else f"{self.price:f}"
        market = self.order_id.market
        return f"{self.side} {self.quantity:f} at {price} in {market}: {self.outcome}"

    def __repr__(self) -> str:
        return record_repr(self)


def net_change(
    old_events: Iterable[Event], new_events: Iterable[Event]
) -> tuple[tuple[Event, ...], tuple[Event, ...]]:
    """(undone, applied): what is left when the events that both sides agree on are struck out.

    An event that is on both sides with the same identity and equal fields appears in neither
    list; the order on each side is kept.
    """
    old = {event.identity: event for event in old_events}
    new = {event.identity: event for event in new_events}
    undone = tuple([event for identity, event in old.items() if new.get(identity) != event])
    applied = tuple([event for identity, event in new.items() if old.get(identity) != event])
    return undone, applied
