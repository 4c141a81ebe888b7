"""The table of limit order types. The matching engine implements their semantics."""

from typing import Any, Literal, NamedTuple, TypeAlias

TimeInForce: TypeAlias = Literal["gtc", "ioc", "fok"]
OrderTypeName: TypeAlias = Literal["gtc", "ioc", "fok", "post"]


class OrderType(NamedTuple):
    """A limit order type. `name` identifies it at the prompt and in test case files, and `meaning`
    is its help text. `time_in_force` and `post_only` select it in a `LimitOrder`.
    """

    name: OrderTypeName
    time_in_force: TimeInForce
    post_only: bool
    meaning: str

    @property
    def arguments(self) -> dict[str, Any]:
        """The keyword arguments that select this order type in a `LimitOrder`."""
        return {"time_in_force": self.time_in_force, "post_only": self.post_only}


ORDER_TYPES = (
    OrderType("gtc", "gtc", False, "rests in the book until it is filled or cancelled"),
    OrderType("ioc", "ioc", False, "trades what it can at once, and cancels the rest"),
    OrderType("fok", "fok", False, "trades all of it at once, or is rejected"),
    OrderType("post", "gtc", True, "only rests: is rejected if it would trade at once"),
)
GTC, IOC, FOK, POST_ONLY = range(len(ORDER_TYPES))
"""The wire codes of the types: their indexes in `ORDER_TYPES`."""

RESTING_TYPES = (GTC, POST_ONLY)
"""The order types that can rest in the book. A checkpoint encodes each as its index in this tuple.
"""

BY_NAME: dict[str, OrderType] = {order_type.name: order_type for order_type in ORDER_TYPES}
NUMBERS = {
    (order_type.time_in_force, order_type.post_only): number
    for number, order_type in enumerate(ORDER_TYPES)
}
"""The wire code of each order type, keyed by (`time_in_force`, `post_only`)."""
