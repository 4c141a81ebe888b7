"""Commands without an effect, with which a test makes peers pass checkpoints and prune history."""

from gossipbook.book.commands import CancelOrder, OrderId
from gossipbook.book.payload import MAX_COMMANDS
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId

ROUNDS = 3
"""The checkpoint intervals to fill. Peers keep the history since the last checkpoint but one, and
some may not have the certificate of the last yet."""

ROUND_S = 1.5
"""The time that an interval gets to be sealed, and its checkpoint to be certified."""


def never_placed(genesis: Genesis, author: PeerId) -> OrderId:
    """Return the id of an order that the author's log never reaches."""
    return OrderId(genesis.markets[0].symbol, author, 1 << 40, 0)


def batches(genesis: Genesis, author: PeerId) -> list[list[CancelOrder]]:
    """Return cancels of an order that was never placed, enough to fill one checkpoint interval."""
    cancel = CancelOrder(never_placed(genesis, author))
    full, rest = divmod(genesis.checkpoint_every, MAX_COMMANDS)
    sizes = [MAX_COMMANDS] * full + [rest]
    return [[cancel] * size for size in sizes if size]
