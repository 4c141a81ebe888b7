"""Schedules: orders, pauses and faults as one plain value, which prints as Python.

A schedule has two runners: ``run_schedule`` plays it in the simulator, and
``gossipbook.testing.run_programs`` on real peers.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, TypeAlias

from gossipbook.book.commands import (
    CancelOrder,
    Command,
    LimitOrder,
    MarketOrder,
    OrderId,
    ReplaceOrder,
)
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.sim.faults import (
    Absence,
    Admission,
    Adversary,
    Crash,
    Equivocate,
    Fault,
    Join,
    KeyLoss,
    Leave,
)
from gossipbook.sim.filler import never_placed
from gossipbook.transport.link_model import Link

# ---------------------------------------------------------------- orders


@dataclass(frozen=True, slots=True)
class CancelNth:
    """Cancel the n-th order that this peer has placed so far (n counts round)."""

    nth: int


@dataclass(frozen=True, slots=True)
class ReplaceNth:
    """Replace the n-th order that this peer has placed so far (n counts round); in ticks, lots."""

    nth: int
    price: int | None = None
    quantity: int | None = None
    reduce_by: int | None = None
    expires: timedelta | None = None


Intent: TypeAlias = LimitOrder | MarketOrder | CancelNth | ReplaceNth
"""A command, or a reference to an earlier order with the change to it."""


def resolve(
    intent: Intent, *, author: PeerId, placed: Sequence[OrderId], genesis: Genesis
) -> Command:
    """The command that an intent stands for, given the orders that the author has placed.

    If it has placed none, a reference becomes an order id that was never issued.
    """
    if isinstance(intent, LimitOrder | MarketOrder):
        return intent
    target = placed[intent.nth % len(placed)] if placed else never_placed(genesis, author)
    if isinstance(intent, CancelNth):
        return CancelOrder(target)
    market = genesis.markets[genesis.market_index(target.market)]
    return ReplaceOrder(
        target,
        price=None if intent.price is None else market.ticks_to_price(intent.price),
        quantity=None if intent.quantity is None else market.lots_to_quantity(intent.quantity),
        reduce_by=None if intent.reduce_by is None else market.lots_to_quantity(intent.reduce_by),
        expires=intent.expires,
    )


# ---------------------------------------------------------------- steps


class _Step:
    """Lets Hypothesis show a step as its repr, in one line, to paste into a test."""

    __slots__ = ()

    def _repr_pretty_(self, printer: Any, cycle: bool) -> None:
        printer.text(repr(self))


@dataclass(frozen=True, slots=True)
class Submit(_Step):
    """Submit one entry, and wait for the disk."""

    peer: int
    intents: tuple[Intent, ...]


@dataclass(frozen=True, slots=True)
class SubmitNowait(_Step):
    """Submit one entry, and do not wait."""

    peer: int
    intents: tuple[Intent, ...]


@dataclass(frozen=True, slots=True)
class RunFor(_Step):
    """Let so much simulated time pass."""

    milliseconds: int


@dataclass(frozen=True, slots=True)
class Begin(_Step):
    """A fault begins. Its number is the count of faults that began before it."""

    fault: Fault


@dataclass(frozen=True, slots=True)
class End(_Step):
    """The fault with this number ends. Faults count from 0, in the order of their ``Begin``."""

    number: int


@dataclass(frozen=True, slots=True)
class Calm(_Step):
    """Every fault ends, and all peers come to agree. Only in a ``ClusterMachine``."""


Step: TypeAlias = Submit | SubmitNowait | RunFor | Begin | End


@dataclass(frozen=True, slots=True, repr=False)
class Schedule:
    """The settings of a cluster at the start, then its steps.

    - ``witnesses``: the number of peers, from the first, that are witnesses; 0 leaves it to the
      genesis.
    - ``spare_programs``: whether a peer that runs a program keeps its store and key when a fault
      would take them.
    - ``dialable``: the peers that can be dialled; by default all. The others, and those that join,
      are behind NAT from start to end.
    """

    peers: int
    link: Link
    store_delay: tuple[float, float]
    verify_delay: tuple[float, float]
    steps: tuple[Step, ...]
    witnesses: int = 0
    spare_programs: bool = False
    dialable: tuple[int, ...] | None = None

    def __repr__(self) -> str:
        """Python to paste, after ``from gossipbook.sim.strategies import *`` and the like."""
        steps = "".join(f"        {step!r},\n" for step in self.steps)
        options = f"    witnesses={self.witnesses},\n" if self.witnesses else ""
        if self.spare_programs:
            options += "    spare_programs=True,\n"
        if self.dialable is not None:
            options += f"    dialable={self.dialable!r},\n"
        return (
            f"Schedule(\n    peers={self.peers},\n    link={self.link!r},\n"
            f"    store_delay={self.store_delay!r},\n    verify_delay={self.verify_delay!r},\n"
            f"{options}    steps=(\n{steps}    ),\n)"
        )

    @property
    def order_count(self) -> int:
        """The number of commands that are submitted."""
        return sum(
            len(step.intents) for step in self.steps if isinstance(step, Submit | SubmitNowait)
        )

    @property
    def faults(self) -> list[Fault]:
        return [step.fault for step in self.steps if isinstance(step, Begin)]

    @property
    def overlapping_faults(self) -> int:
        """The most faults that are in force at once."""
        world, most = FaultState(self.peers), 0
        for step in self.steps:
            if isinstance(step, Begin):
                world.begin(step.fault)
            elif isinstance(step, End):
                world.end(step.number)
            most = max(most, len(world.open_faults))
        return most


Downtime: TypeAlias = Crash | Leave | Absence | KeyLoss
"""The faults during which their peer is down."""


@dataclass(slots=True)
class FaultState:
    """The state after some faults: which peers are up or cheat, and which faults have not ended."""

    count: int
    down: dict[int, None] = field(default_factory=dict)
    cheating: dict[int, None] = field(default_factory=dict)
    open_faults: dict[int, Fault] = field(default_factory=dict)
    begun: int = 0

    @property
    def up(self) -> list[int]:
        return [peer for peer in range(self.count) if peer not in self.down]

    @property
    def honest(self) -> list[int]:
        return [peer for peer in range(self.count) if peer not in self.cheating]

    def has(self, kind: type[Any], peer: int | None = None) -> bool:
        return any(
            isinstance(fault, kind) and (peer is None or getattr(fault, "peer", None) == peer)
            for fault in self.open_faults.values()
        )

    def begin(self, fault: Fault) -> None:
        if isinstance(fault, Join | Admission):
            self.count += 1
        elif isinstance(fault, Downtime):
            self.down[fault.peer] = None
        elif isinstance(fault, Equivocate | Adversary):
            self.cheating[fault.peer] = None
        if fault.lasts:
            self.open_faults[self.begun] = fault
        self.begun += 1

    def end(self, number: int) -> Fault:
        fault = self.open_faults.pop(number)
        if isinstance(fault, Downtime):
            self.down.pop(fault.peer)
        return fault
