"""Bills: what each member has bought and sold in some trades, over all its keys.

``Peer.bill`` and `gossipbook trades --net` both sum the ledger here.
"""

from collections.abc import Callable, Iterable, Sequence

from gossipbook.book.events import Fill, Trade
from gossipbook.identity import PeerId
from gossipbook.market_data.exact import add
from gossipbook.market_data.positions import Position, position_of_fill


def sum_of_fills(fills: Iterable[Fill]) -> Position:
    total = Position()
    for fill in fills:
        total = Position(*map(add, total, position_of_fill(fill)))
    return total


class Bills:
    """The sums of one market's trades. ``keys_of`` returns a member's keys, the latest first.

    A trade between two keys of one member counts as both bought and sold, like a self-trade.
    """

    def __init__(self, keys_of: Callable[[PeerId], Sequence[PeerId]]) -> None:
        self._keys_of = keys_of
        self.by_member: dict[PeerId, Position] = {}
        """The bill of each member that has traded, by its latest key."""

    def add(self, trades: Iterable[Trade]) -> None:
        for trade in trades:
            for fill in trade._fills():
                member = self._keys_of(fill.order_id.author)[0]
                before = self.by_member.get(member, Position())
                self.by_member[member] = Position(*map(add, before, position_of_fill(fill)))
