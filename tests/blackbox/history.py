"""What the public API returned to the programs of one run. It survives crashes, like a journal."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

import trio

import gossipbook as gb
from gossipbook.market_data import Position

Outcome = Literal["unknown", "not placed", "stored"]


class Violation(AssertionError):
    """A guarantee was broken. ``rule`` names it."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


def require(condition: object, rule: str, detail: str) -> None:
    if not condition:
        raise Violation(rule, detail)


@dataclass
class Attempt:
    """One call of ``submit`` or ``place``. Its outcome stays unknown if the peer crashes in it."""

    outcome: Outcome = "unknown"
    ended_s: float | None = None
    receipt: gb.Receipt | None = None
    result: gb.OrderResult | None = None


@dataclass
class Intent:
    """One command that a trader wants carried out once. Without a ``client_id`` it is a limit order
    with an expiry that no other order has."""

    author: gb.PeerId
    command: gb.Command
    client_id: int | None
    attempts: list[Attempt] = field(default_factory=list)
    denied_s: list[float] = field(default_factory=list)
    """The times at which ``receipts`` answered that it was not submitted."""


@dataclass
class CancelAll:
    """A call of ``cancel_orders`` that returned."""

    author: gb.PeerId
    market: str | None
    ended_s: float
    seal: int


@dataclass
class Delivery:
    """One update of a subscription to final events, or the error that ended it."""

    trades: list[gb.Trade]
    cursor: int | None
    signals_gap: bool


@dataclass
class Poll:
    """An answer of ``fills(since=, final=True)``."""

    author: gb.PeerId
    market: str
    since: int
    until: int
    fills: list[gb.Fill]


@dataclass
class Sample:
    """The final state that a peer showed at one moment."""

    author: gb.PeerId
    time_s: float
    seal: int
    books: dict[str, list[tuple]]
    positions: dict[str, Position]
    """Empty while the peer raised PositionUnknown."""
    caught_up: bool
    known_orders: set[gb.OrderId]
    """The own orders that ``orders`` listed, open or closed."""


@dataclass
class History:
    faults_s: list[float]
    """The times at which faults begin, roughly, in seconds after the programs started."""
    trading_ends_s: float
    started_s: float | None = None
    intents: list[Intent] = field(default_factory=list)
    cancels: list[CancelAll] = field(default_factory=list)
    deliveries: dict[tuple[int, str], list[Delivery]] = field(default_factory=dict)
    """By peer index and market, over all restarts."""
    polls: list[Poll] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    running: dict[gb.PeerId, gb.Peer] = field(default_factory=dict)
    """The latest peer of each key that runs programs."""

    def elapsed_s(self) -> float:
        """Return the time since the first call."""
        if self.started_s is None:
            self.started_s = trio.current_time()
        return trio.current_time() - self.started_s
