"""No-op commands with which a test advances peers past checkpoints, so that they prune history."""

from gossipbook.book.commands import CancelOrder, OrderId
from gossipbook.book.payload import MAX_COMMANDS
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.sim.families import open_symbols, virtual_start

INTERVALS = 3
"""The number of checkpoint intervals to fill. Peers retain history since the second-latest
checkpoint, and some peers may not have the latest checkpoint's certificate yet.
"""

INTERVAL_S = 1.5
"""The time allowed for sealing one checkpoint interval of commands and certifying the checkpoint.
"""


def never_placed(genesis: Genesis, author: PeerId) -> OrderId:
    """Return an order id with a sequence number that the author's log never reaches."""
    symbol, *_ = open_symbols(genesis.markets[0], virtual_start(genesis))
    return OrderId(symbol, author, 1 << 40, 0)


def batches(genesis: Genesis, author: PeerId) -> list[list[CancelOrder]]:
    """Return cancels of an order that was never placed, enough to fill one checkpoint interval."""
    cancel = CancelOrder(never_placed(genesis, author))
    full, rest = divmod(genesis.checkpoint_every, MAX_COMMANDS)
    sizes = [MAX_COMMANDS] * full + [rest]
    return [[cancel] * size for size in sizes if size]
