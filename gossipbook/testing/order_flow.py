"""The counterparties' own orders in a sweep, which give a program something to react to.

A taker or a stop-loss submits nothing until the market reaches its price, and a few random orders
rarely get there. No fault could then meet its most important call.

So one counterparty acts as a market maker, and swings its quotes across the test's range of prices.
With the default of 97 to 103, it may bid 97 and ask 98, then bid 102 and ask 103, and so on.

Each move cancels the previous quotes. Most moves go to the ends of the range in turn, so that they
cross any threshold within it. A second counterparty then trades at the new price, for programs that
watch the last trade.
"""

from collections.abc import Callable, Collection, Iterator
from itertools import cycle
from typing import NamedTuple

from gossipbook.book.commands import LimitOrder
from gossipbook.genesis import Market, Side
from gossipbook.randomness import SeededRandom
from gossipbook.sim.families import items_of, open_slots
from gossipbook.sim.schedule import (
    CancelNth,
    CounterpartyStep,
    InSlot,
    NewOrder,
    SubmitAtCounterparty,
)


class OrderFlow(NamedTuple):
    ticks: tuple[int, int]
    lots: tuple[int, int]
    draw_order: Callable[[], CounterpartyStep]
    """Draws an order of any type, a cancel or a replacement."""
    items: Collection[str] = ()


def price_moves(
    flow: OrderFlow, market: Market, random: SeededRandom, *, maker: int, has_taker: bool
) -> Iterator[list[CounterpartyStep]]:
    """Yield the steps of each move, without end. ``maker`` is the number of a counterparty. In a
    family, all moves are in one item, or at one distance from the next close.
    """
    symbol = market.symbol
    if market.family and not market.every:
        symbol = random.choice(items_of(market, flow.items))
    later = random.choice(open_slots(market)) if market.every else None

    def order(side: Side, ticks: int, lots: int) -> NewOrder:
        price, quantity = market.ticks_to_price(ticks), market.lots_to_quantity(lots)
        limit_order = LimitOrder(symbol, side, price=price, quantity=quantity)
        return limit_order if later is None else InSlot(later, limit_order)

    lowest, highest = flow.ticks
    cancels: list[CancelNth] = []
    for falls in cycle(random.choice(((True, False), (False, True)))):
        end = lowest if falls else highest
        ticks = end if random.below(4) else random.between(lowest, highest)
        bid = ticks if falls else ticks - 1
        levels: dict[Side, int] = {"buy": bid, "sell": bid + 1}
        quotes = [
            order(side, level, random.between(*flow.lots))
            for side, level in levels.items()
            if lowest <= level <= highest
        ]
        steps: list[CounterpartyStep] = [SubmitAtCounterparty(maker, (*cancels, *quotes))]
        if has_taker:
            crossing = order("sell" if falls else "buy", ticks, flow.lots[0])
            steps.append(SubmitAtCounterparty(maker + 1, (crossing,)))
        yield steps
        cancels = [CancelNth(-1 - age) for age in range(len(quotes))]
