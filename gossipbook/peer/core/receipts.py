"""The values that a peer returns for its own commands: receipts and final results."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal

from gossipbook.book.commands import CommandId, OrderId, short_name_of
from gossipbook.book.events import Fill, OrderState, OrderStatus
from gossipbook.book.labels import suffix_in
from gossipbook.book.payload import Instruction, Placement
from gossipbook.genesis import Genesis
from gossipbook.gossip.framework.interface import Submitted
from gossipbook.identity import PeerId
from gossipbook.log.entry import EntryId
from gossipbook.market_data.exact import ZERO, add, average, multiply


@dataclass(frozen=True, slots=True)
class Receipt:
    """The acknowledgement that a submitted command is durable.

    - ``order_id``: the order placed, or the target of a cancel or replace.
    - ``entry_id``: the log entry; all zeros for a retried call whose entry has been pruned.
    - ``seen_by()``: the number of linked peers currently known to have the entry. It is 0 until
      their acknowledgements arrive. Pickling a receipt freezes the number.
    """

    command_id: CommandId
    order_id: OrderId
    entry_id: EntryId
    _seen_by: Callable[[int], int] = field(repr=False, compare=False)

    def seen_by(self) -> int:
        """Return the number of linked peers that are known to have the entry."""
        return self._seen_by(self.command_id.seq)

    def __str__(self) -> str:
        text = f"{short_name_of(self.command_id)} stored for {self.command_id.market}"
        if self.order_id == self.command_id:
            return text
        return f"{text}, to change order {short_name_of(self.order_id)}"

    def __reduce__(self) -> tuple[type[Receipt], tuple[object, ...]]:
        seen_by = _AsItWas(self.seen_by())
        return Receipt, (self.command_id, self.order_id, self.entry_id, seen_by)

    def __deepcopy__(self, _: object) -> Receipt:
        return self


@dataclass(frozen=True, slots=True)
class _AsItWas:
    """A constant ``seen_by`` callback for a pickled receipt: it returns the number of peers that
    had the entry at the time of pickling.
    """

    count: int

    def __call__(self, _: int) -> int:
        return self.count


@dataclass(frozen=True, slots=True)
class OrderResult:
    """The final result of an order: it traded, it rests, or it was rejected. A resting order may
    trade later; track it with ``peer.order(result.order.order_id)``.

    ``fills`` are its trades so far, oldest first. ``str()`` returns a summary such as "buy 5 at
    10.00 in TEA: 3 resting, 2 filled; 9.95 on average".

    If ``filled`` is above zero and ``average_price`` is None, ``fills`` is incomplete: this peer
    has pruned or skipped some of the trades, and could not read them from the ledger.
    """

    order: OrderStatus
    fills: tuple[Fill, ...]
    receipt: Receipt

    @property
    def state(self) -> OrderState:
        """One of "filled", "open" (some quantity still rests), "cancelled" and "rejected"."""
        return self.order.state

    @property
    def filled(self) -> Decimal:
        """The quantity that the order has traded."""
        return self.order.filled

    @property
    def remaining(self) -> Decimal:
        """The quantity that rests and can still trade."""
        return self.order.remaining

    @property
    def reason(self) -> str | None:
        """The reason why the order was rejected or its remainder cancelled; otherwise None."""
        return self.order.reason

    @property
    def average_price(self) -> Decimal | None:
        """The average price of the order's trades; None if it has not traded, or if ``fills`` lacks
        some of the trades.
        """
        quantity, amount = ZERO, ZERO
        for fill in self.fills:
            quantity = add(quantity, fill.quantity)
            amount = add(amount, multiply(fill.quantity, fill.price))
        return average(amount, quantity) if quantity and quantity == self.filled else None

    def __str__(self) -> str:
        price = self.average_price
        return str(self.order) if price is None else f"{self.order}; {price:f} on average"


def make_receipts(
    instructions: Sequence[Instruction],
    submitted: Submitted,
    *,
    genesis: Genesis,
    author: PeerId,
    seen_by: Callable[[int], int],
) -> list[Receipt]:
    """Return a receipt for each command of one ``submit`` call."""
    receipts = []
    revisions, seq, entry_id = genesis.revisions, submitted.seq, submitted.entry_id
    for index, instruction in enumerate(instructions, submitted.first_index):
        market, label = revisions[instruction.market], instruction.label
        symbol = market._symbol_with(suffix_in(label)) if label else market.symbol
        command_id = order_id = CommandId(symbol, author, seq, index)
        if not isinstance(instruction, Placement):
            order_id = CommandId(symbol, author, instruction.target_seq, instruction.target_index)
        receipts.append(Receipt(command_id, order_id, entry_id, seen_by))
    return receipts
