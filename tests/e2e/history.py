"""What traders were told, so that it can be held against what becomes of it.

Three promises are checked. An order that was acknowledged is never lost: it rests, or somebody says
how it ended. What is final stays: neither a trade nor the end of an order changes. And an order
that was written again with its client id is the same order. In the end all peers have the same
ledger, with every final trade that was reported since it began.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import TypeAlias

from e2e.machines import Answer

OrderId: TypeAlias = str
END = ("state", "filled", "remaining", "reason")
ENDED_WITH_ITS_KEY = ("cancelled",)


class Broken(AssertionError):
    """A promise of the product did not hold."""


@dataclass
class Ledger:
    """All orders and final trades of which any user was told."""

    ends: dict[OrderId, tuple[str, ...] | None] = field(default_factory=dict)
    """Each acknowledged order: how it ended for good; None while that is open."""
    forgetful: set[str] = field(default_factory=set)
    """The keys that have lost a disk, or were lost with it."""
    latest: dict[OrderId, str] = field(default_factory=dict)
    """The state of each order that its author was told last."""
    trades: dict[tuple[str, ...], Decimal] = field(default_factory=dict)
    """Each final trade that anybody was told, and its quantity."""
    final_ids: dict[str, dict[str, tuple[Decimal, Decimal]]] = field(default_factory=dict)
    """By market, the price and quantity of each final trade that was reported with an id."""
    traded: set[OrderId] = field(default_factory=set)
    """The orders of which anybody was told a trade, final or not."""
    by_client_id: dict[tuple[str, int], OrderId] = field(default_factory=dict)

    def acknowledge(self, author: str, client_id: int, order: Answer) -> None:
        """A peer has taken this order."""
        order_id = order["id"]
        if self.by_client_id.setdefault((author, client_id), order_id) != order_id:
            raise Broken(f"{author}'s order {client_id} was placed twice: {order}")
        self.ends.setdefault(order_id, None)
        self.latest.setdefault(order_id, order["state"])

    def end_key(self, author: str) -> None:
        """The witnesses have ended this key, and so its orders that were open."""
        for order_id in self.unfinished:
            if order_id.split("/")[1] == author and self.latest[order_id] == "open":
                self.ends[order_id] = ENDED_WITH_ITS_KEY

    def is_forgotten(self, order_id: OrderId) -> bool:
        """Whether an order had ended, as somebody was told, and only a disk that is lost now could
        say how: others forget that at a checkpoint."""
        had_ended = self.latest[order_id] != "open" or order_id in self.traded
        return had_ended and order_id.split("/")[1] in self.forgetful

    def note_orders(self, who: str, orders: Iterable[Answer]) -> None:
        """A peer says how its own orders are."""
        for order in orders:
            order_id, state = order["id"], order["state"]
            self.latest[order_id] = state
            if order.get("final") and state != "open" and order_id in self.ends:
                end, known = tuple(str(order.get(key)) for key in END), self.ends[order_id]
                if known not in (None, ENDED_WITH_ITS_KEY, end):
                    raise Broken(f"{order_id} ended for good as {known}, and {who} says {end} now")
                self.ends[order_id] = end

    def note_trades(self, trades: Iterable[Answer]) -> None:
        """A peer says that these trades happened."""
        for trade in trades:
            self.traded |= {trade["taker"], trade["maker"]}
            if trade["final"]:
                name = tuple(str(trade[key]) for key in ("taker", "maker", "time", "price"))
                self.trades[name] = Decimal(trade["quantity"])
                if "id" in trade:  # 0.1 reports none
                    self.final_ids.setdefault(trade["market"], {})[trade["id"]] = _terms(trade)

    @property
    def unfinished(self) -> list[OrderId]:
        return [order_id for order_id, end in self.ends.items() if end is None]

    def check_trades(self, filled: dict[OrderId, Decimal]) -> None:
        """Everything final that was told to somebody is part of what was filled in the end;
        ``filled`` says so of the orders that are open."""
        told = defaultdict[OrderId, Decimal](Decimal)
        for (taker, maker, *_), quantity in self.trades.items():
            for order_id in (taker, maker):
                told[order_id] += quantity
        filled = filled | {of: Decimal(end[1]) for of, end in self.ends.items() if end and end[1:]}
        for order_id, quantity in told.items():
            if order_id in filled and filled[order_id] < quantity:
                raise Broken(
                    f"final trades of {order_id} were taken back: {quantity} were told, "
                    f"{filled[order_id]} are left"
                )

    def check_ledgers(self, symbol: str, pages: Sequence[Answer]) -> None:
        """These are the whole ledgers of all peers. They may lack only the trades before their
        beginning."""
        first, *others = [
            (page["first"], [(trade["id"], _terms(trade)) for trade in page["trades"]])
            for page in pages
        ]
        if any(other != first for other in others):
            extents = [(number, len(trades)) for number, trades in (first, *others)]
            raise Broken(f"the ledgers of {symbol} differ; (first trade, length): {extents}")
        missing = self.final_ids.get(symbol, {}).items() - set(first[1])
        if len(missing) > first[0]:
            raise Broken(
                f"the ledger of {symbol} begins with trade {first[0]}, and lacks {missing}"
            )


def _terms(trade: Answer) -> tuple[Decimal, Decimal]:
    return Decimal(trade["price"]), Decimal(trade["quantity"])
