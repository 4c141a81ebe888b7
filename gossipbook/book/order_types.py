"""The table of limit order types, which says what each type can do.

The matching engine implements the types. Code that reasons about an order without matching it reads
this table instead, and a test holds the table against the engine. A new type needs a new protocol
level (docs/design/changing_rules.md#an-order-type).
"""

from typing import Any, Literal, NamedTuple, TypeAlias

TimeInForce: TypeAlias = Literal["gtc", "ioc", "fok"]
OrderTypeName: TypeAlias = Literal["gtc", "ioc", "fok", "post"]

Outcome: TypeAlias = tuple[Literal["cancelled", "rejected"], str]
"""The state and the reason of an order that has closed without being filled completely."""


class OrderType(NamedTuple):
    """A limit order type. No field has a default, so that a new type must state them all.

    - `name` identifies it at the prompt and in test case files, and `meaning` is its help text.
    - `time_in_force` and `post_only` select it in a `LimitOrder`.
    - `rests`: whether its remainder can rest in the book.
    - `outcomes`: the ways in which it can close unfilled. They omit the rejections that precede
      matching: for the market's terms, for amounts out of range, and for an expiry in the past.
    """

    name: OrderTypeName
    time_in_force: TimeInForce
    post_only: bool
    meaning: str
    rests: bool
    outcomes: tuple[Outcome, ...]

    @property
    def arguments(self) -> dict[str, Any]:
        """The keyword arguments that select this order type in a `LimitOrder`."""
        return {"time_in_force": self.time_in_force, "post_only": self.post_only}


_WHILE_RESTING: tuple[Outcome, ...] = (
    ("cancelled", "requested"),
    ("cancelled", "reduced-to-zero"),
    ("cancelled", "expired"),
    ("cancelled", "self-trade"),
)

ORDER_TYPES = (
    OrderType(
        name="gtc",
        time_in_force="gtc",
        post_only=False,
        meaning="rests in the book until it is filled or cancelled",
        rests=True,
        outcomes=_WHILE_RESTING,
    ),
    OrderType(
        name="ioc",
        time_in_force="ioc",
        post_only=False,
        meaning="trades what it can at once, and cancels the rest",
        rests=False,
        outcomes=(
            ("cancelled", "ioc-remainder"),
            ("cancelled", "market-remainder"),  # a market order is an ioc order without a price
            ("cancelled", "self-trade"),
        ),
    ),
    OrderType(
        name="fok",
        time_in_force="fok",
        post_only=False,
        meaning="trades all of it at once, or is rejected",
        rests=False,
        outcomes=(("rejected", "fok-unfillable"),),
    ),
    OrderType(
        name="post",
        time_in_force="gtc",
        post_only=True,
        meaning="only rests: is rejected if it would trade at once",
        rests=True,
        outcomes=(("rejected", "post-only-would-trade"), *_WHILE_RESTING),
    ),
)
GTC, IOC, FOK, POST_ONLY = range(len(ORDER_TYPES))
"""The wire codes of the types: their indexes in `ORDER_TYPES`."""

RESTING_TYPES = tuple(number for number, order_type in enumerate(ORDER_TYPES) if order_type.rests)
"""The order types that can rest in the book. A checkpoint encodes each as its index in this tuple.
"""

BY_NAME: dict[str, OrderType] = {order_type.name: order_type for order_type in ORDER_TYPES}
NUMBERS = {
    (order_type.time_in_force, order_type.post_only): number
    for number, order_type in enumerate(ORDER_TYPES)
}
"""The wire code of each order type, keyed by (`time_in_force`, `post_only`)."""
