"""Builds the steps of every drawn schedule, and keeps them within the fault model.

Some combinations of faults are impossible, or would fail any program. A peer that is down cannot
crash, for example, and four witnesses tolerate only one lost store. ``Builder`` tracks the active
faults while it appends steps, and omits such a fault. Rejecting the whole schedule instead would
waste most draws.

A strategy only chooses what to try next. There are three, since each finds other bugs::

    a random walk   many faults at once, for the protocol     ``sim/strategies.py``
    episodes        faults within faults, for programs        ``testing/strategies.py``
    a sweep         one fault at each await of a program      ``testing/sweeps.py``
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeAlias

from gossipbook.book.commands import LimitOrder, MarketOrder
from gossipbook.errors import UsageError
from gossipbook.genesis import MAX_MARKETS, Genesis, Market
from gossipbook.log.seal import quorum_of
from gossipbook.sim.faults import Admission, Crash, Fault, KeyLoss, MarketListing, Sleep, Undialable
from gossipbook.sim.replaced_faults import replaces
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
    without_slot,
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
_QUOTED_MARKETS = 8
"""The number of a program's markets in one family that counterparties reach."""
RIVAL_PERCENT = 75
"""Enough that later trades do not fill the order after all. A large order still gets some fills."""
LONGEST_NAP_MS = 10_000
"""All peers take part in a longer ``Sleeping``, so that it costs nothing."""
_AMPLE_CAP = 1_000_000
_MAX_REVISIONS = 3
"""The maximum number of revisions of one market in a schedule. Each revision reduces the tick or
lot size, so many more revisions could overflow the prices or quantities of resting orders.
"""

Trading: TypeAlias = Sequence[CounterpartyStep | None]


class Listing(NamedTuple):
    """A drawn market listing: adds a market, or reduces the tick and lot size of an existing
    market. A family's sizes cannot change, so its cap on open orders is raised instead.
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


@dataclass(frozen=True, slots=True)
class Network:
    """The network for which faults are drawn."""

    genesis: Genesis
    peers: int
    witnesses: int
    """The number of peers, from index 0, whose stores consensus needs."""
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
        markets = sum(_QUOTED_MARKETS if market.family else 1 for market in self.genesis.markets)
        return 2 * max(markets, QUOTED_LEVELS)

    def outside_families(self, symbol: str) -> str:
        """Return a symbol like this one that can be listed, even beside the family "*"."""
        return f"{symbol}/USD" if self.genesis.refusal_of(Market(symbol)) else symbol

    def may_wipe(self, peer: int) -> bool:
        """Return whether consensus tolerates the loss of this peer's store."""
        return peer >= self.witnesses or self.tolerated > 0

    def hides_sole_witness_from(self, peers: Iterable[int]) -> bool:
        """Return whether NAT keeps these members of a closed group from its sole witness."""
        if self.witnesses != 1 or self.genesis.members is None or self.dialable is None:
            return False
        return {0, *peers}.isdisjoint(self.dialable)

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
    """The steps of one schedule so far, and the ``state`` to which they lead.

    ``rival_percent`` applies to all trades. Otherwise a later one would soon make up for a lost
    fill, and a check at the end would miss the loss.
    """

    def __init__(self, network: Network, *, rival_percent: int = 0) -> None:
        self.steps: list[Step] = []
        self._rival_percent = rival_percent
        self._network = network
        self.state = FaultState(network.peers)
        self._wiped_witnesses: set[int] = set()
        self._with_orders: set[int] = set()
        self._revisions = {market.symbol: [market] for market in network.genesis.markets}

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
        intent = without_slot(step.intents[-1])  # a batch ends with its new orders
        if isinstance(intent, LimitOrder):
            self._with_orders.add(step.counterparty)
        if isinstance(intent, LimitOrder | MarketOrder) or step.counterparty in self._with_orders:
            self.steps.append(step)
        elif self._with_orders:
            self.steps.append(replace(step, counterparty=min(self._with_orders)))

    def pause(self, milliseconds: int, trading: Trading = ()) -> None:
        """Let the counterparties trade, and then wait. Consecutive pauses become one step."""
        self.add_trading(trading)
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
                fault = Admission(self.state.count, fault.witness)
            if fault is not None and self.allows(fault):
                self._wiped_witnesses |= self._witnesses_wiped_by(fault)
                numbers.append(self.state.begun)
                self.state.begin(fault)
                self.steps.append(Begin(fault))
        return numbers

    def _fall_asleep(self, sleeping: Sleeping) -> list[int]:
        peers, milliseconds, kind = sleeping
        is_nap = milliseconds <= LONGEST_NAP_MS
        numbers = self.begin(kind(peer) for peer in self.state.up if peer in peers or not is_nap)
        self.pause(milliseconds)
        return numbers

    def end(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            if number in self.state.open_faults:
                self.state.end(number)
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
        elif revisions[0].family:
            cap = (revisions[-1].max_open_orders or _AMPLE_CAP) + 1
            market = Market(symbol, max_open_orders=cap)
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

    def allows(self, fault: Fault) -> bool:
        """Return whether a fault can begin now."""
        public = self._network.dialable
        if public and fault == KeyLoss(public[0]):
            return False  # the witnesses may need this peer as their relay to replace its key
        if public and isinstance(fault, Undialable) and fault.peer not in public:
            return False  # it is behind NAT already
        if _loses_store(fault) and self._network.hides_sole_witness_from(fault.struck):
            return False  # the peer's roll call would never end
        if isinstance(fault, Downtime):
            wiped = self._wiped_witnesses | self._witnesses_wiped_by(fault)
            return fault.peer in self.state.up and len(wiped) <= self._network.tolerated
        return not any(replaces(fault, active) for active in self.state.open_faults.values())

    def _witnesses_wiped_by(self, fault: Fault) -> set[int]:
        """Return the witness, if any, whose stored votes this fault destroys. Such a witness counts
        as faulty.
        """
        wipes = isinstance(fault, KeyLoss) or _loses_store(fault)
        return {index for index in fault.struck if wipes and index < self._network.witnesses}


def _loses_store(fault: Fault) -> bool:
    return isinstance(fault, Crash) and fault.store != "kept"
