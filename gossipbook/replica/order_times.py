"""The time of each market's latest sealed order, before which no later command takes effect.

A late command is matched behind all that is sealed already. Judged at its own time, a bid that
expires at noon could take an offer from after noon. So from level 3 on it is judged at the time of
that offer, and has expired::

    signed    11:59:59.9  bid, until 12:00       12:00:00.1  offer
    sealed    offer, then bid                    the bid counts at 12:00:00.1, and is too late

A replacement counts as an order, since it can move one to a new price or expiry. Cancels do not,
nor do orders in other markets or after the close. None of those can give a late order anything to
trade with, and a host that signs them while it is alone must not expire its members' orders.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from gossipbook.book.level import Key
from gossipbook.book.payload import Cancellation, Instruction
from gossipbook.genesis import Market

ORDER_TIMES_LEVEL: Final = 3


class OrderTimes(dict[int, int]):
    """Times in milliseconds, by market index. This is replicated state."""

    @staticmethod
    def of(row: Sequence[int]) -> OrderTimes:
        return OrderTimes({index: time_ms for index, time_ms in enumerate(row) if time_ms})

    def row(self, market_count: int) -> tuple[int, ...]:
        """Return the times as a checkpoint has them: one for each market, or none at all."""
        return tuple(self.get(index, 0) for index in range(market_count)) if self else ()

    def not_before_ms(self, index: int, of_seal_ms: int) -> int:
        """Return the earliest time of a market's next commands, given ``Seal.not_before_ms``."""
        return max(of_seal_ms, self.get(index, 0))

    def add(
        self, index: int, market: Market, time_ms: int, commands: Iterable[tuple[Key, Instruction]]
    ) -> bool:
        """Record a sealed entry's commands for one market. Return whether any of them counts."""
        if 0 < market.closes_ms <= time_ms:
            return False
        for _, command in commands:
            if type(command) is not Cancellation:
                self[index] = max(time_ms, self.get(index, 0))
                return True
        return False
