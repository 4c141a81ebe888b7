"""What an author's orders can still do beyond the latest seal."""

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from math import inf

from gossipbook.book.commands import SIDES, Command, LimitOrder, MarketOrder, OrderId, ReplaceOrder
from gossipbook.book.labels import suffix_in
from gossipbook.book.level import Key
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import Market, Side
from gossipbook.genesis.amounts import exact_sum
from gossipbook.identity import PeerId
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.log.ids import located
from gossipbook.replica.market_history import MarketHistory
from gossipbook.replica.own_orders import OrdersThatMayRest
from gossipbook.replica.replica import Replica


def exposure_of(
    history: MarketHistory,
    author: PeerId,
    unsealed: Iterable[tuple[Key | None, Instruction]],
    early: Iterable[Command] = (),
    suffix: bytes = b"",
) -> dict[Side, Decimal]:
    """Return how much an author can still buy and sell beyond its final trades.

    Any of its ``unsealed`` commands can be ordered after a late order of somebody else. So a cancel
    or a reduction may find the order filled, and lowers nothing. A replacement that sets a new
    quantity may find the order almost filled, and adds all of that quantity.

    The ``early`` commands still wait for a listing, perhaps of a finer lot than the market has now.
    A ``suffix`` selects one market of a family.
    """
    revision = history.live.revision
    final_orders = history.final_open_orders(author)
    lots = final_orders.lots_in(suffix) if suffix else list(final_orders.lots)
    unsealed_sides: dict[Key | None, int] = {}

    def side_of(target: Key) -> int | None:
        return unsealed_sides.get(target, final_orders.side_of(target))

    for key, signed in unsealed:
        if signed.market != revision.number and signed.market not in revision.earlier:
            continue
        if suffix and suffix_in(signed.label) != suffix:
            continue
        command = revision.convert(signed)
        if type(command) is Placement:
            unsealed_sides[key] = command.side
            lots[command.side] += command.quantity
        elif type(command) is Replacement:
            side = side_of((author, command.target_seq, command.target_index))
            if side is not None:
                lots[side] += command.quantity
    exposure = dict(zip(SIDES, map(revision.market.lots_to_quantity, lots), strict=True))
    market = revision.market._market_with(suffix) if suffix else revision.market
    for early_side, quantity in _new_quantities(early, market, side_of):
        exposure[early_side] = exact_sum(exposure[early_side], quantity)
    return exposure


def _new_quantities(
    commands: Iterable[Command], market: Market, side_of: Callable[[Key], int | None]
) -> Iterator[tuple[Side, Decimal]]:
    """Yield the side and quantity of each order in one market, and of each new quantity."""

    def is_in_market(symbol: str) -> bool:
        return symbol == market.symbol or bool(market._suffix_of(symbol))

    for command in commands:
        if isinstance(command, LimitOrder | MarketOrder) and is_in_market(command.market):
            yield command.side, command.quantity
        elif isinstance(command, ReplaceOrder) and is_in_market(command.order_id.market):
            target = command.order_id
            side = side_of((target.author, target.seq, target.index))
            if side is not None and command.quantity is not None:
                yield SIDES[side], command.quantity


class UnsealedOrders(OrdersThatMayRest):
    """With witnesses, an author writes one log at a time, and an expiry counts once it is final."""

    @property
    def _preceding_hlc(self) -> float:
        return inf

    def order_ids(self, symbol: str, *, local_ms: int) -> list[OrderId]:
        """An expired order needs a cancel too, which precedes the late orders of later seals."""
        self.read_log()
        history, suffix = self._replica.queries.locate(symbol)
        return self._expiring_after(history, suffix, history.live.final_ms)

    def due_hlc(self, symbols: Iterable[str]) -> int:
        """A cancel also waits behind any other entry that is held back."""
        log = self._replica.log_of(self._author)
        if log is not None and log.last_hlc > self._replica.clock.high_water:
            return log.last_hlc
        return super().due_hlc(symbols)


def may_be_open(replica: Replica, author: PeerId, cancel: Cancellation) -> bool:
    """Return whether the target of an author's cancel may be open: it is not closed in final
    history. Pending entries need not be applied.
    """
    market = replica.market(replica.genesis.revisions[cancel.market].symbol)
    status = market.engine.order((author, cancel.target_seq, cancel.target_index))
    if status is not None:
        return status.state == "open" or not status.final
    log_id, seq = located(author, cancel.target_seq)
    log = replica.logs.get(log_id)
    if log is None or seq >= log.length:
        return False
    is_sealed = seq < log.sealed_length
    return not is_sealed or cancel.target_seq >= market.first_deferred_seq(author)


def awaits_listing(replica: Replica, author: PeerId) -> bool:
    """Return whether an author's unsealed commands refer to a market revision that is unknown."""
    return any(
        entry.kind != KIND_APPROVAL and not replica.commands_in(entry)
        for entry in _unsealed_entries(replica, author)
    )


def _unsealed_entries(replica: Replica, author: PeerId) -> list[Entry]:
    log = replica.log_of(author)
    return log.between(log.sealed_length, log.length) if log else []
