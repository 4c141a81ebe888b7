"""Custom aggregates as a user wrote them for 0339918. Pickles refer to them: never change them."""

from __future__ import annotations

from decimal import Decimal

import gossipbook as gb
from gossipbook.market_data import Aggregate


class Turnover:
    """A summary for ``Windows``: the sum of price times quantity."""

    def __init__(self) -> None:
        self.amount = Decimal(0)

    def add(self, trade: gb.Trade) -> None:
        self.amount += trade.price * trade.quantity


class Volume(Aggregate[Decimal]):
    """The total traded quantity."""

    def __init__(self) -> None:
        self.quantity = Decimal(0)

    def add(self, event: gb.Event) -> None:
        if isinstance(event, gb.Trade):
            self.quantity += event.quantity

    def take_back(self, event: gb.Event) -> None:
        if isinstance(event, gb.Trade):
            self.quantity -= event.quantity

    def changes(self) -> Decimal:
        return self.quantity
