"""The recorded results of a black-box run's public API calls. The record survives peer crashes."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import Literal, NamedTuple

import trio

import gossipbook as gb
from gossipbook.market_data import Position

Outcome = Literal["unknown", "not placed", "stored"]


class Violation(AssertionError):
    """A violated guarantee, identified by ``rule``."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


def require(condition: object, rule: str, detail: str) -> None:
    if not condition:
        raise Violation(rule, detail)


@dataclass
class Attempt:
    """One call of ``submit`` or ``place``. The outcome stays unknown if the peer crashes
    meanwhile."""

    retries: bool
    outcome: Outcome = "unknown"
    began_s: float = field(default_factory=trio.current_time)
    ended_s: float | None = None
    receipt: gb.Receipt | None = None
    result: gb.OrderResult | None = None
    error: gb.GossipbookError | None = None


@dataclass
class Intent:
    """A command that a trader wants executed exactly once.

    Without a ``client_id``, it is a limit order that is identified by a unique expiry, or by its
    time if a close has capped that.
    """

    author: gb.PeerId
    command: gb.Command
    client_id: int | None
    revision_count: int
    """The number of market revisions at the trader's peer when the command was created."""
    created_s: float = field(default_factory=trio.current_time)
    attempts: list[Attempt] = field(default_factory=list)
    denied_s: list[float] = field(default_factory=list)
    """The times at which ``receipts`` reported the command as not submitted."""
    looked_up: list[gb.Receipt] = field(default_factory=list)
    """The results of looking up this command's client id with ``Peer.receipts``."""


@dataclass
class CancelAll:
    """A completed call of ``cancel_orders``."""

    author: gb.PeerId
    market: str | None
    ended_s: float
    seal: int
    last_client_id: int
    """Orders with higher ids were created after the call had begun."""


@dataclass
class CloseWait:
    """A call of ``wait_until_closed``, by the peer's latest seals."""

    symbol: str
    first_seal: int
    waiting_at: list[int] = field(default_factory=list)
    """Seals after which the call still waited."""
    last_seal: int | None = None
    """None until the call returns."""
    cursor: int = 0


class Terms(NamedTuple):
    """What the listings of a round change."""

    funds: Mapping[gb.PeerId | None, gb.Funds] | None
    closes: datetime | None

    @staticmethod
    def of(market: gb.Market) -> Terms:
        return Terms(market.funds and dict(market.funds), market.closes)


class Bill(NamedTuple):
    """A result of ``Peer.bill``."""

    caller: gb.PeerId
    member: gb.PeerId
    start: int
    position: Position
    began_s: float
    seals: range
    """The seals that were the peer's latest during the call."""
    floor: int
    """A seal that was final before the peer started, if the peer had to learn of it."""


class ClosedSlot(NamedTuple):
    """The ledger and the own bill of a slot, read after ``wait_until_closed``."""

    symbol: str
    member: gb.PeerId
    trades: list[gb.Trade]
    bill: Position


@dataclass
class Feed:
    """What a member has read with ``final_fills``."""

    cursor: str | None = None
    fills: list[gb.Fill] = field(default_factory=list)


@dataclass
class Delivery:
    """One update of a subscription to final events."""

    trades: list[gb.Trade]
    cursor: int
    gap: range | None
    """The ledger numbers of the trades that were skipped before this update, if any."""
    recovered: list[gb.Trade] = field(default_factory=list)
    """The skipped trades, as read from the ledger."""

    @property
    def count(self) -> int:
        return len(self.gap or ()) + len(self.trades)


@dataclass
class Page:
    """A result of ``Peer.ledger``, and the range of seal numbers that were the peer's latest during
    the call.
    """

    market: str
    query: dict
    trades: gb.LedgerPage
    seals: range
    paused_at: int | None
    """The market's number of final commands, if a seal was waiting for a paced replay."""


@dataclass
class Books:
    """What a treasurer has booked of one market, for everybody or for one member."""

    cursor: int = 0
    keys: set[gb.PeerId] = field(default_factory=set)
    trades: list[tuple[int, gb.Trade]] = field(default_factory=list)
    deferrals: int = 0
    """How often a period was closed without a late trade."""


@dataclass
class Poll:
    """A result of ``fills(since=, final=True)``."""

    author: gb.PeerId
    market: str
    since: int
    until: int
    fills: list[gb.Fill]


class Account(NamedTuple):
    """What a key owns in a market with funds."""

    available: gb.Funds
    reserved: gb.Funds
    """The funds reserved by the key's unexpired resting orders."""


@dataclass
class Sample:
    """The finalized state that a peer reported at one moment."""

    author: gb.PeerId
    time_s: float
    seal: int
    markets: tuple[gb.Market, ...]
    books: dict[str, list[tuple]]
    positions: dict[str, Position]
    caught_up: bool
    known_orders: set[gb.OrderId]
    """The ids of the peer's own orders, open or closed, as ``Peer.orders`` returned them."""
    accounts: dict[str, dict[gb.PeerId, Account]]
    exposures: dict[str, dict[gb.Side, Decimal]]
    keys: tuple[gb.PeerId, ...]
    """The keys of its member that the peer knew, which ``positions`` cover."""


@dataclass
class History:
    faults_s: list[float]
    """The approximate start times of the faults, in seconds after the programs started."""
    trading_ends_s: float
    keys: list[gb.PeerId] = field(default_factory=list)
    """Every key with which a peer has started."""
    started_s: float | None = None
    intents: list[Intent] = field(default_factory=list)
    cancels: list[CancelAll] = field(default_factory=list)
    closes: list[CloseWait] = field(default_factory=list)
    closed_slots: list[ClosedSlot] = field(default_factory=list)
    feeds: dict[int, Feed] = field(default_factory=dict)
    """By peer index, across restarts, lost stores and lost keys."""
    terms: list[Terms] = field(default_factory=list)
    """The terms that the host of the rounds has listed, in order."""
    policies: list[str] = field(default_factory=list)
    """The self-trade policies that it has proposed."""
    starts: list[int] = field(default_factory=lambda: [0])
    """The numbers of the first trades after closes, as the programs have read them."""
    bills: list[Bill] = field(default_factory=list)
    deliveries: dict[tuple[int, str], list[Delivery]] = field(default_factory=dict)
    """The deliveries by peer index and market, across restarts."""
    polls: list[Poll] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    pages: list[Page] = field(default_factory=list)
    books: dict[tuple[int, str, gb.PeerId | None], Books] = field(default_factory=dict)
    """By peer index, market and member."""
    grants: dict[gb.PeerId, set[gb.PeerId]] = field(default_factory=dict)
    """By key, the witnesses that have approved funds for it."""
    checked_grants: int = 0
    reads_before_replays: int = 0
    """How many new orders were read while a replay was deferred."""
    outcomes: set[gb.OrderStatus] = field(default_factory=set)
    """Every final status that a peer has reported for one of its own closed orders."""
    voided: set[gb.CommandId] = field(default_factory=set)
    """The commands that their author has reported as void, or perhaps void."""
    prunings: list[str] = field(default_factory=list)
    """The errors that reported a cursor as too old."""
    running: dict[gb.PeerId, gb.Peer] = field(default_factory=dict)
    """By key, the most recently started peer that runs test programs."""

    def record_outcomes(self, orders: Iterable[gb.OrderStatus]) -> None:
        self.outcomes.update(order for order in orders if order.final and order.state != "open")

    def elapsed_s(self) -> float:
        """Return the seconds since this method was first called."""
        if self.started_s is None:
            self.started_s = trio.current_time()
        return trio.current_time() - self.started_s
