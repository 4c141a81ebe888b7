"""What the public API returned to the programs of one run. It survives crashes, like a journal."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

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
    error: gb.GossipbookError | None = None


@dataclass
class Intent:
    """One command that a trader wants carried out once. Without a ``client_id`` it is a limit order
    with an expiry that no other order has."""

    author: gb.PeerId
    command: gb.Command
    client_id: int | None
    revision_count: int
    """The number of market revisions that the trader's peer knew when it wrote the command."""
    attempts: list[Attempt] = field(default_factory=list)
    denied_s: list[float] = field(default_factory=list)
    """The times at which ``receipts`` answered that it was not submitted."""
    looked_up: list[gb.Receipt] = field(default_factory=list)
    """The other answers of ``receipts``."""


@dataclass
class CancelAll:
    """A call of ``cancel_orders`` that returned."""

    author: gb.PeerId
    market: str | None
    ended_s: float
    seal: int


@dataclass
class Delivery:
    """One update of a subscription to final events."""

    trades: list[gb.Trade]
    cursor: int
    gap: range | None
    """The ledger numbers of the trades before it that were not delivered, if it signals a gap."""
    recovered: list[gb.Trade] = field(default_factory=list)
    """What the ledger returned for the gap."""

    @property
    def count(self) -> int:
        return len(self.gap or ()) + len(self.trades)


@dataclass
class Page:
    """An answer of ``ledger``, and the seals that the peer was at during the call."""

    market: str
    query: dict
    trades: gb.LedgerPage
    seals: range


@dataclass
class Poll:
    """An answer of ``fills(since=, final=True)``."""

    author: gb.PeerId
    market: str
    since: int
    until: int
    fills: list[gb.Fill]


class Account(NamedTuple):
    """What a key owns in a market with funds."""

    available: gb.Funds
    reserved: gb.Funds
    """By its orders in the book that have not expired."""


@dataclass
class Sample:
    """The final state that a peer showed at one moment."""

    author: gb.PeerId
    time_s: float
    seal: int
    markets: tuple[gb.Market, ...]
    books: dict[str, list[tuple]]
    positions: dict[str, Position]
    caught_up: bool
    known_orders: set[gb.OrderId]
    """The own orders that ``orders`` listed, open or closed."""
    accounts: dict[str, dict[gb.PeerId, Account]]


@dataclass
class History:
    faults_s: list[float]
    """The times at which faults begin, roughly, in seconds after the programs started."""
    trading_ends_s: float
    keys: list[gb.PeerId] = field(default_factory=list)
    """Every key with which a peer has started."""
    started_s: float | None = None
    intents: list[Intent] = field(default_factory=list)
    cancels: list[CancelAll] = field(default_factory=list)
    deliveries: dict[tuple[int, str], list[Delivery]] = field(default_factory=dict)
    """By peer index and market, over all restarts."""
    polls: list[Poll] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    pages: list[Page] = field(default_factory=list)
    outcomes: set[gb.OrderStatus] = field(default_factory=set)
    """Each status in which a peer showed an own order as closed and final."""
    prunings: list[str] = field(default_factory=list)
    """The errors that said that a cursor was too old."""
    running: dict[gb.PeerId, gb.Peer] = field(default_factory=dict)
    """The latest peer of each key that runs programs."""

    def note_outcomes(self, orders: Iterable[gb.OrderStatus]) -> None:
        self.outcomes.update(order for order in orders if order.final and order.state != "open")

    def elapsed_s(self) -> float:
        """Return the time since the first call."""
        if self.started_s is None:
            self.started_s = trio.current_time()
        return trio.current_time() - self.started_s
