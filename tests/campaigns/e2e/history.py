"""Records the results that peers report to traders, and checks them for consistency.

- Durability: an acknowledged order is never lost. It rests, or a peer reports its outcome.
- Finality: final trades and final order outcomes never change.
- Idempotency: a retry with the same client id returns the same order.
- Agreement: all peers end with the same ledger, which contains every final trade that was reported
  since its first trade.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import TypeAlias

from campaigns.e2e.machines import Answer

OrderId: TypeAlias = str
OUTCOME_FIELDS = ("state", "filled", "remaining", "reason")
CANCELLED_WITH_KEY = ("cancelled",)


class Violation(AssertionError):
    """A guarantee of the product was violated."""


@dataclass
class History:
    """All orders and final trades that any peer has reported."""

    outcomes: dict[OrderId, tuple[str, ...] | None] = field(default_factory=dict)
    """The final outcome of each acknowledged order; None until it has one."""
    lost_stores: set[str] = field(default_factory=set)
    """The keys whose store was lost."""
    latest: dict[OrderId, str] = field(default_factory=dict)
    """The latest state of each order, as reported by its author's peer."""
    quantities: dict[OrderId, Decimal] = field(default_factory=dict)
    """The quantity with which each order was placed."""
    trades: dict[tuple[str, ...], Decimal] = field(default_factory=dict)
    """The quantity of each final trade that any peer has reported."""
    final_ids: dict[str, dict[str, tuple[Decimal, Decimal]]] = field(default_factory=dict)
    """By market, the price and quantity of each final trade that was reported with an id."""
    traded: set[OrderId] = field(default_factory=set)
    """The orders that appear in any reported trade, final or tentative."""
    by_client_id: dict[tuple[str, int], OrderId] = field(default_factory=dict)

    def acknowledge(self, author: str, client_id: int, order: Answer) -> None:
        """Record that a peer has accepted an order."""
        order_id = order["id"]
        if self.by_client_id.setdefault((author, client_id), order_id) != order_id:
            raise Violation(f"{author}'s order {client_id} was placed twice: {order}")
        self.outcomes.setdefault(order_id, None)
        if quantity := order.get("quantity"):  # an order that is held back has none yet
            self.quantities[order_id] = Decimal(quantity)
        self.latest.setdefault(order_id, order["state"])

    def retire_key(self, author: str) -> None:
        """Record that a key was removed or replaced, which cancels its open orders."""
        for order_id in self.unfinished:
            if order_id.split("/")[1] == author and self.latest[order_id] == "open":
                self.outcomes[order_id] = CANCELLED_WITH_KEY

    def may_be_pruned(self, order_id: OrderId) -> bool:
        """Return whether an order's outcome may be unknown because its author's store was lost.

        This holds for orders that were reported as closed or traded: other peers prune closed
        orders at a checkpoint.
        """
        had_ended = self.latest[order_id] != "open" or order_id in self.traded
        return had_ended and order_id.split("/")[1] in self.lost_stores

    def is_filled(self, order_id: OrderId) -> bool:
        """Return whether the reported final trades add up to exactly the order's quantity.

        An order that rests while its author places a thousand others is pruned soon after it fills,
        so its trades may be the only report of its outcome.
        """
        fills = [quantity for name, quantity in self.trades.items() if order_id in name[:2]]
        return sum(fills) == self.quantities.get(order_id)

    def record_orders(self, peer_name: str, orders: Iterable[Answer]) -> None:
        """Record the state of a peer's own orders, and check that no final outcome has changed."""
        for order in orders:
            order_id, state = order["id"], order["state"]
            self.latest[order_id] = state
            if order.get("final") and state != "open" and order_id in self.outcomes:
                end, known = (
                    tuple(str(order.get(key)) for key in OUTCOME_FIELDS),
                    self.outcomes[order_id],
                )
                if known not in (None, CANCELLED_WITH_KEY, end):
                    raise Violation(
                        f"final outcome of {order_id} was {known}; {peer_name} reports {end}"
                    )
                self.outcomes[order_id] = end

    def record_trades(self, trades: Iterable[Answer]) -> None:
        """Record the trades that a peer reports."""
        for trade in trades:
            self.traded |= {trade["taker"], trade["maker"]}
            if trade["final"]:
                name = tuple(str(trade[key]) for key in ("taker", "maker", "time", "price"))
                self.trades[name] = Decimal(trade["quantity"])
                if "id" in trade:  # 0.1 reports none
                    self.final_ids.setdefault(trade["market"], {})[trade["id"]] = _terms(trade)

    @property
    def unfinished(self) -> list[OrderId]:
        return [order_id for order_id, end in self.outcomes.items() if end is None]

    def check_trades(self, filled: dict[OrderId, Decimal]) -> None:
        """Check that each order's filled quantity covers all of its reported final trades.

        ``filled`` has the filled quantities of the orders without a final outcome.
        """
        reported = defaultdict[OrderId, Decimal](Decimal)
        for (taker, maker, *_), quantity in self.trades.items():
            for order_id in (taker, maker):
                reported[order_id] += quantity
        filled = filled | {
            key: Decimal(end[1]) for key, end in self.outcomes.items() if end and end[1:]
        }
        for order_id, quantity in reported.items():
            if order_id in filled and filled[order_id] < quantity:
                raise Violation(
                    f"final trades of {order_id} were rolled back: {quantity} were reported, "
                    f"{filled[order_id]} are left"
                )

    def check_ledgers(self, symbol: str, pages: Sequence[Answer]) -> None:
        """Check that all peers' ledgers are equal, and lack only trades from before they begin."""
        first, *others = [
            (page["first"], [(trade["id"], _terms(trade)) for trade in page["trades"]])
            for page in pages
        ]
        if any(other != first for other in others):
            extents = [(number, len(trades)) for number, trades in (first, *others)]
            raise Violation(f"the ledgers of {symbol} differ; (first trade, length): {extents}")
        missing = self.final_ids.get(symbol, {}).items() - set(first[1])
        if len(missing) > first[0]:
            raise Violation(
                f"the ledger of {symbol} begins with trade {first[0]}, and lacks {missing}"
            )


def _terms(trade: Answer) -> tuple[Decimal, Decimal]:
    return Decimal(trade["price"]), Decimal(trade["quantity"])
