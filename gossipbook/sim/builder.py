"""Builds the steps of a drawn schedule, and keeps them within the fault model.

Faults are drawn independently, so some combinations are impossible, or would fail any program. Four
witnesses tolerate one lost store, for example, and a peer that is down cannot crash.

``Builder`` tracks the active faults while it appends steps, and omits such a fault. Rejecting the
whole schedule instead would waste most draws.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeAlias

from gossipbook.book.commands import LimitOrder, MarketOrder
from gossipbook.errors import UsageError
from gossipbook.genesis import MAX_MARKETS, Genesis, Market
from gossipbook.log.seal import quorum_of
from gossipbook.sim.accidents import Accident
from gossipbook.sim.faults import (
    Admission,
    Crash,
    Fault,
    KeyLoss,
    MarketListing,
    Sleep,
    Undialable,
)
from gossipbook.sim.schedule import (
    Begin,
    CounterpartyStep,
    Downtime,
    End,
    FaultState,
    RunFor,
    Step,
    SubmitAtCounterparty,
    TradeWithProgram,
)
from gossipbook.transport.link_model import Link

_NEED_OTHER_PEERS = ("partition", "loss", "absence", "membership", "nat", "bandwidth", "latency")
_NEED_WITNESSES = ("absence", "membership", "listing")

_LOSSY_LINKS = (
    Link(loss=0.2),
    Link(loss=0.5),
    Link(loss=0.05, duplication=0.2, reordering=0.2),
    Link(latency=(0.05, 0.4), loss=0.1),
)
_NARROW_LINKS = (
    Link(bandwidth=32_000),
    Link(latency=(0.14, 0.16), bandwidth=32_000),
    Link(bandwidth=8_000),
    Link(latency=(0.14, 0.16), bandwidth=4_000),
)
DISTANT_LINKS = (
    Link(latency=(0.5, 0.6)),
    Link(latency=(1.0, 1.1)),
    Link(latency=(0.3, 1.1), loss=0.05, bandwidth=32_000),
)
"""Links with round trips of up to 2.2 s. At 2 s or more, a dial exceeds its timeout."""

POOR_LINKS = {"loss": _LOSSY_LINKS, "bandwidth": _NARROW_LINKS, "latency": DISTANT_LINKS}
DIVISORS = ((10, 10), (10, 1), (1, 10), (2, 5))
"""The possible pairs of factors by which a market revision divides the tick size and the lot size.
"""
QUOTED_LEVELS = 3
"""The number of a program's orders on each side of one market that counterparties reach."""
RIVAL_PERCENT = 75
"""Enough that later trades do not fill the order after all. A large order still gets some fills."""
_OPENING_MS = 600
LONGEST_NAP_MS = 10_000
_MAX_REVISIONS = 3
"""The maximum number of revisions of one market in a schedule. Each revision reduces the tick or
lot size, so many more revisions could overflow the prices or quantities of resting orders.
"""

Trading: TypeAlias = Sequence[CounterpartyStep | None]


class Interval(NamedTuple):
    """What the counterparties do, and the time to wait afterwards."""

    milliseconds: int
    trading: Trading


class Listing(NamedTuple):
    """A drawn market listing: adds a market, or reduces the tick and lot size of an existing
    market.
    """

    symbol: str
    divisors: tuple[int, int]
    """The divisors of the tick size and of the lot size."""


class Sleeping(NamedTuple):
    """A drawn sleep. It lasts this long, and then for the pauses within it."""

    peers: tuple[int, ...]
    milliseconds: int
    kind: type[Sleep]


Drawn: TypeAlias = Fault | Listing | Sleeping


class Inner(NamedTuple):
    """Faults that begin and end together, while a longer fault is active."""

    faults: list[Drawn]
    during: Interval
    after: Interval


class Episode(NamedTuple):
    """The parts of an episode, in the order in which shrinking tries to delete them."""

    inner: Sequence[Inner | None]
    conditions: list[Drawn] | None
    faults: list[Drawn] | None
    before: Interval
    during: Interval
    after: Trading


@dataclass(frozen=True, slots=True)
class Network:
    """The network for which faults are drawn."""

    genesis: Genesis
    peers: int
    witnesses: int
    dialable: tuple[int, ...] | None

    @property
    def tolerated(self) -> int:
        """The number of faulty witnesses that consensus tolerates."""
        if not self.witnesses:
            return 0
        is_majority = self.genesis.quorum == "majority"
        return self.witnesses - quorum_of(self.witnesses, majority=is_majority)

    @property
    def quote_count(self) -> int:
        """The number of the programs' resting orders among which a trade chooses."""
        return 2 * max(len(self.genesis.markets), QUOTED_LEVELS)

    def may_wipe(self, peer: int) -> bool:
        """Return whether consensus tolerates the loss of this peer's store."""
        return peer >= self.witnesses or self.tolerated > 0

    def can_have(self, kind: str) -> bool:
        """Return whether any fault of this kind is within the fault model."""
        if kind == "lost_store":
            return any(map(self.may_wipe, range(self.peers)))
        return self.has_peers_for(kind)

    def has_peers_for(self, kind: str) -> bool:
        """Return whether the network has the peers and witnesses that this kind of fault needs."""
        if self.peers == 1 and kind in _NEED_OTHER_PEERS:
            return False
        return self.witnesses > 0 or kind not in _NEED_WITNESSES


class Builder:
    """Converts drawn faults to steps, omitting those that are impossible or outside the fault
    model.

    ``rival_percent`` applies to all trades. Otherwise a later one would soon make up for a lost
    fill, and a check at the end would miss the loss.
    """

    def __init__(self, network: Network, *, rival_percent: int) -> None:
        self.steps: list[Step] = []
        self._rival_percent = rival_percent
        self._network = network
        self._state = FaultState(network.peers)
        self._wiped_witnesses: set[int] = set()
        self._with_orders: set[int] = set()
        self._revisions = {market.symbol: [market] for market in network.genesis.markets}

    def add_opening(self, peers: int, fault: Callable[[int], Fault], delay_ms: int) -> None:
        self.pause(Interval(delay_ms, ()))
        numbers = self.begin(map(fault, range(peers)))
        self.pause(Interval(_OPENING_MS, ()))
        self.end(numbers)

    def add_episode(self, episode: Episode) -> None:
        conditions = self.begin(episode.conditions or [])
        self.pause(episode.before)
        outer = self.begin(episode.faults or [])
        self.pause(episode.during)
        for faults, during, after in filter(None, episode.inner):
            inner = self.begin(faults)
            self.pause(during)
            self.end(inner)
            self.pause(after)
        self.end(outer)
        self.end(conditions)
        self.add_trading(episode.after)

    def add_accident(self, accident: Accident | None) -> None:
        if accident is not None:
            self.steps += accident.steps(self._state)

    def add_trading(self, trading: Trading) -> None:
        for step in trading:
            if isinstance(step, SubmitAtCounterparty):
                self._add_submit(step)
            elif isinstance(step, TradeWithProgram):
                self.steps.append(replace(step, rival_percent=self._rival_percent))
            elif step is not None:
                self.steps.append(step)

    def _add_submit(self, step: SubmitAtCounterparty) -> None:
        """Add a submit. A cancel or replace goes to a counterparty with orders, if there is one."""
        intent = step.intents[-1]  # a batch ends with its new orders
        if isinstance(intent, LimitOrder):
            self._with_orders.add(step.counterparty)
        if isinstance(intent, LimitOrder | MarketOrder) or step.counterparty in self._with_orders:
            self.steps.append(step)
        elif self._with_orders:
            self.steps.append(replace(step, counterparty=min(self._with_orders)))

    def pause(self, pause: Interval) -> None:
        self.add_trading(pause.trading)
        milliseconds = pause.milliseconds
        previous = self.steps[-1] if self.steps else None
        if isinstance(previous, RunFor) and previous.until is None:
            self.steps[-1] = RunFor(previous.milliseconds + milliseconds)
        elif milliseconds:
            self.steps.append(RunFor(milliseconds))

    def begin(self, faults: Iterable[Drawn]) -> list[int]:
        """Begin the faults that are allowed now. Return their numbers, for ``End`` steps."""
        numbers = []
        for drawn in faults:
            if isinstance(drawn, Sleeping):
                numbers += self._fall_asleep(drawn)
                continue
            fault = self._list(drawn) if isinstance(drawn, Listing) else drawn
            if isinstance(fault, Admission):
                fault = Admission(self._state.count, fault.witness)
            if fault is not None and self._allows(fault):
                self._wiped_witnesses |= self._witnesses_wiped_by(fault)
                numbers.append(self._state.begun)
                self._state.begin(fault)
                self.steps.append(Begin(fault))
        return numbers

    def _fall_asleep(self, sleeping: Sleeping) -> list[int]:
        peers, milliseconds, kind = sleeping
        is_nap = milliseconds <= LONGEST_NAP_MS
        numbers = self.begin(kind(peer) for peer in self._state.up if peer in peers or not is_nap)
        self.pause(Interval(milliseconds, ()))
        return numbers

    def end(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            if number in self._state.open_faults:
                self._state.end(number)
                self.steps.append(End(number))

    def _list(self, listing: Listing) -> MarketListing | None:
        """Return a ``MarketListing`` fault for the next revision of a market, and record the
        revision. Return None if the market cannot be revised further.
        """
        symbol, (ticks, lots) = listing
        revisions = self._revisions.get(symbol)
        if revisions is None:
            if len(self._revisions) == MAX_MARKETS:
                return None
            market = Market(symbol)
        elif len(revisions) > _MAX_REVISIONS:
            return None
        else:
            # The listing then preserves the market's current terms.
            old = revisions[-1]
            sizes = old.tick_size / ticks, old.lot_size / lots
            try:
                market = Market(symbol, *sizes, old.self_trade)
            except UsageError:  # the sizes cannot be divided further
                return None
        self._revisions.setdefault(symbol, []).append(market)
        return MarketListing(market)

    def _allows(self, fault: Fault) -> bool:
        state = self._state
        public = self._network.dialable
        if public and fault == KeyLoss(public[0]):
            return False
        if public and isinstance(fault, Undialable) and fault.peer not in public:
            return False
        if isinstance(fault, Downtime):
            wiped = self._wiped_witnesses | self._witnesses_wiped_by(fault)
            return fault.peer in state.up and len(wiped) <= self._network.tolerated
        return not state.has(type(fault), getattr(fault, "peer", None))

    def _witnesses_wiped_by(self, fault: Fault) -> set[int]:
        """Return the witness, if any, whose stored votes this fault destroys. Such a witness counts
        as faulty.
        """
        wipes = isinstance(fault, KeyLoss) or (isinstance(fault, Crash) and fault.store != "kept")
        return {index for index in fault.struck if wipes and index < self._network.witnesses}


def with_catching_up(steps: Sequence[Step], programs: Collection[int]) -> list[Step]:
    """Return the steps, but let each restart begin a program only when its peer has caught up."""
    faults = [step.fault for step in steps if isinstance(step, Begin)]
    restarts = {
        number
        for number, fault in enumerate(faults)
        if isinstance(fault, Downtime) and fault.peer in programs
    }
    return [
        End(step.number, catch_up=step.number in restarts) if isinstance(step, End) else step
        for step in steps
    ]
