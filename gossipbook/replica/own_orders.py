"""Finds the orders of an author that may still be resting after any rollback."""

from gossipbook.book.commands import CommandId, OrderId
from gossipbook.book.order_types import RESTING_TYPES
from gossipbook.book.payload import Cancellation, Placement
from gossipbook.identity import PeerId
from gossipbook.replica.replica import Replica


def orders_that_may_rest(replica: Replica, author: PeerId, symbol: str) -> list[OrderId]:
    """Return the author's orders in a market that are neither closed by a seal nor targeted by a
    cancel. A tentative fill can be rolled back, so the book alone does not show them all.

    The replica must have witnesses, and no pending entries.
    """
    market = replica.market(symbol)
    keys = dict.fromkeys(market.as_sealed(lambda engine: engine.resting(author)))
    log = replica.logs.get(author)
    for entry in log.between(log.sealed_length, log.length) if log else ():
        for key, command in dict(replica.commands_in(entry)).get(market.index, ()):
            if isinstance(command, Placement) and command.order_type in RESTING_TYPES:
                keys[key] = None
            elif isinstance(command, Cancellation):
                keys.pop((author, command.target_seq, command.target_index), None)
    return [CommandId(symbol, *key) for key in keys]
