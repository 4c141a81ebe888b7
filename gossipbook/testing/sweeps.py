"""Sweeps: schedules that repeat one kind of fault at a program's peer, at each place in its code.

Episodes strike any peer by the clock, so they rarely meet the few milliseconds of a write. A sweep
waits for the program instead (``places.py``), as SQLite's tests fail each successive call::

    warm-up   lull   [ RunFor(until=...)  Begin(fault)  trades  pause  End ]...   lull   trades

Only the rounds in brackets are in every sweep. The trades of a warm-up bring the program to its
later stages. A lull lets its timeouts and its orders expire. The last trades take what it still
offers, which turns a surplus order into a position.

One kind of trade can hide the effect of another. So each sweep keeps to one style of trading, and
leaves some kinds out (swarm testing, Groce et al., 2012).
"""

from collections.abc import Callable, Collection, Sequence
from math import ceil
from typing import Literal, NamedTuple

from gossipbook.genesis import Genesis
from gossipbook.randomness import SeededRandom
from gossipbook.sim.cluster import DEFAULT_EPOCH_MS
from gossipbook.sim.faults import (
    Absence,
    Admission,
    ClockOffset,
    Crash,
    DiskFull,
    KeyLoss,
    Leave,
    LinkQuality,
    Partition,
    Pause,
    Sleep,
    Undialable,
)
from gossipbook.sim.schedule import (
    CounterpartyStep,
    RaceProgram,
    RunFor,
    Step,
    TradeWithProgram,
)
from gossipbook.testing.aims import Aim
from gossipbook.testing.builder import (
    DIVISORS,
    POOR_LINKS,
    RIVAL_PERCENT,
    Builder,
    Drawn,
    Interval,
    Listing,
    Network,
)

_LULLS_MS = (12_000, 12_000, 12_000, 32_000)
"""Just over the usual timeouts, and lifetimes of orders."""


class _Plan(NamedTuple):
    kind: str
    weight: int
    until: Literal["await", "submit"] | None
    """Where the fault strikes. With None, it strikes once the program's orders are in the books."""
    rounds: int
    """How often it strikes at most, with the default of ``max_episodes``."""
    durations_ms: tuple[int, ...]
    is_contested: bool = False
    """Whether the taker is cut off too, so that the program can act on a fill that it will lose."""
    has_crash: bool = False
    """Whether the peer also crashes, so that the program starts under the fault."""


_PLANS = (
    _Plan("crash", 8, "await", 8, (0,)),
    _Plan("crash", 3, None, 2, (1_500,)),
    _Plan("restart", 4, "await", 6, (0, 0, 1_000)),
    _Plan("lost_store", 4, "await", 4, (0, 1_000)),
    _Plan("disk_full", 6, "submit", 3, (300,)),
    _Plan("disk_full", 2, "submit", 1, _LULLS_MS),
    _Plan("partition", 6, "submit", 1, _LULLS_MS),
    _Plan("partition", 2, "submit", 2, (3_500,)),
    _Plan("partition", 5, None, 3, (1_200,), is_contested=True),
    _Plan("absence", 6, None, 1, (1_000,)),
    _Plan("clock", 3, "await", 1, (12_000,)),  # a running peer rides out the first 7 s
    _Plan("clock", 4, "await", 2, (4_000,), has_crash=True),
    _Plan("nat", 1, "await", 2, (3_000,), has_crash=True),  # it does nothing to open links
    _Plan("sleep", 4, "await", 3, (2_500, 12_000)),
    _Plan("membership", 1, "submit", 1, (2_000,)),
    _Plan("listing", 1, "submit", 2, (1_500,)),
    _Plan("loss", 1, "submit", 1, (8_000,)),
    _Plan("latency", 1, "submit", 1, (8_000,)),
    _Plan("bandwidth", 1, "submit", 1, (8_000,)),
)

_PATIENCES_MS = (2_500, 2_500, 2_500, 2_500, 6_000, 12_000)
"""How long a round waits for a new place. The fault then strikes wherever the program is. Most are
short, because a program that has no further place trades on meanwhile.
"""
_TOTAL_PATIENCE_MS = 60_000
_LEAD_IN_MS = 1_500
"""The time in which a program usually starts, and its first orders spread."""
_LAGS_MS = (0, 0, 0, 0, 1, 100)
"""From the place to the fault: before a write, or within a fast or a slow one."""
_WHOLE, _PARTS = (100,), (50, 25)
_PERCENTS = (_WHOLE, _WHOLE, _PARTS, _PARTS, _WHOLE + _PARTS)
"""The shares of an order among which the trades of one sweep choose."""
_LARGE_OFFSETS_S = (90, -90)
_OFFSETS_S = (*_LARGE_OFFSETS_S * 2, 45, -45, -10)
"""A peer corrects the smaller ones, and refuses to sign with the large ones."""
_TRADE_GAP_MS = 700
_MAX_TRADES_IN_A_ROW = 6
_RACE_COUNT = 3
_WIND_DOWN_MS = 60_000
"""The time after the last step in which peers recover, and programs have their grace period."""


def draw_sweep(
    aim: Aim,
    network: Network,
    kinds: Collection[str],
    *,
    spare_programs: bool,
    max_episodes: int,
    draw_order: Callable[[], CounterpartyStep] | None,
) -> list[Step] | None:
    """Return the steps of a sweep; None if no program can meet any of these kinds of fault, or if
    a market could close during it.

    ``draw_order`` draws a counterparty's own order. Without it, the counterparties do not trade.
    """
    programs = [peer for peer in aim.programs if peer < network.peers]
    counterparties = [peer for peer in range(network.peers) if peer not in programs]
    if not programs:
        return None
    peer = aim.random.choice(programs)
    may_wipe = not spare_programs and network.may_wipe(peer)
    may_contest = draw_order is not None and len(counterparties) >= 2
    plans = [
        plan
        for plan in _PLANS
        if plan.kind in kinds
        and (may_wipe or plan.kind != "lost_store")
        and (may_contest or not plan.is_contested)
        and ("crash" in kinds or not plan.has_crash)
    ]
    if not plans:
        return None
    plan = aim.random.choice([plan for plan in plans for _ in range(plan.weight)])
    sweep = _Sweep(plan, _Target(peer, may_wipe, counterparties), network, aim.random, draw_order)
    steps = sweep.draw(length=max_episodes / 2)
    return None if _may_outlast_a_market(steps, network.genesis) else steps


def _may_outlast_a_market(steps: Sequence[Step], genesis: Genesis) -> bool:
    """Episodes are shorter than sweeps, and a test may rely on ending before its market closes."""
    start_ms = max(DEFAULT_EPOCH_MS, genesis.start_ms)
    pauses_ms = sum(step.milliseconds for step in steps if isinstance(step, RunFor))
    end_ms = start_ms + pauses_ms + _WIND_DOWN_MS
    return any(start_ms < market.closes_ms <= end_ms for market in genesis.markets)


class _Target(NamedTuple):
    peer: int
    may_wipe: bool
    counterparties: Sequence[int]


class _Sweep:
    """Draws the steps of one sweep."""

    def __init__(
        self,
        plan: _Plan,
        target: _Target,
        network: Network,
        random: SeededRandom,
        draw_order: Callable[[], CounterpartyStep] | None,
    ) -> None:
        self._plan = plan
        self._target = target
        self._network = network
        self._random = random
        self._draw_order = draw_order
        self._builder = Builder(network, rival_percent=RIVAL_PERCENT if plan.is_contested else 0)
        self._patience_ms = random.choice(_PATIENCES_MS)
        self._percents = random.choice(_PERCENTS)
        self._taker = random.below(max(1, len(target.counterparties)))

    def draw(self, *, length: float) -> list[Step]:
        """Return the steps. ``length`` multiplies the warm-up, and the number of faults."""
        plan, random = self._plan, self._random
        rounds = ceil(min(plan.rounds, _TOTAL_PATIENCE_MS / self._patience_ms) * length)
        if plan.is_contested:  # further trades would make up for a lost fill
            for _ in range(rounds):
                self._add_round(during=[self._trade(self._percents)])
            return self._builder.steps
        is_fault_brief = min(plan.durations_ms) < min(_LULLS_MS)
        has_lull = is_fault_brief and self._one_in(3)
        may_be_late = not plan.has_crash  # a short program meets those faults in no other way
        is_lull_early = may_be_late and has_lull and not self._one_in(3)
        if may_be_late and self._one_in(4):
            self._add_trades(random.between(1, ceil(_MAX_TRADES_IN_A_ROW * length)), self._percents)
        if is_lull_early:
            self._pause(random.choice(_LULLS_MS), self._trade(_PARTS))  # the remainder can expire
        self._add_rounds(rounds)
        self._pause(random.choice(_LULLS_MS) if has_lull and not is_lull_early else _LEAD_IN_MS)
        has_traded = any(isinstance(step, TradeWithProgram) for step in self._builder.steps)
        if has_lull or not self._one_in(4) or not has_traded:
            self._add_trades(_MAX_TRADES_IN_A_ROW, _WHOLE)
        return self._builder.steps

    def _add_trades(self, count: int, percents: Sequence[int]) -> None:
        for _ in range(count):
            self._pause(_TRADE_GAP_MS, self._trade(percents))

    def _add_rounds(self, count: int) -> None:
        random = self._random
        trading_rounds = random.choice(([0], [random.below(count)], range(count), range(count)))
        if not self._one_in(3):
            self._pause(0, self._race())
            if self._plan.until is not None and self._one_in(3):
                trading_rounds = []  # which leaves the program's orders to the races
        trades_first = self._plan.until is not None and self._one_in(2)
        burst = random.choice((1, 1, 2))
        has_own_orders = self._one_in(3)
        lag_ms = random.choice(_LAGS_MS)
        for number in range(count):
            trading: list[CounterpartyStep] = []
            if number in trading_rounds:
                trading += [self._trade(self._percents) for _ in range(burst)]
            if has_own_orders and self._draw_order is not None:
                trading.append(self._draw_order())
            if trades_first:
                self._pause(0, *trading)
            self._add_round(during=[] if trades_first else trading, lag_ms=lag_ms)

    def _add_round(self, *, during: Sequence[CounterpartyStep], lag_ms: int = 0) -> None:
        plan, builder = self._plan, self._builder
        if plan.until is None:
            self._pause(_LEAD_IN_MS)
        else:
            builder.steps.append(
                RunFor(self._patience_ms, until=plan.until, program=self._target.peer)
            )
        self._pause(lag_ms)
        numbers = builder.begin([self._fault()])
        if plan.has_crash:
            builder.end(builder.begin([Crash(self._target.peer)]))
        self._pause(self._random.choice(plan.durations_ms), *during)
        builder.end(numbers)

    def _fault(self) -> Drawn:
        random, peer = self._random, self._target.peer
        match self._plan.kind:
            case "crash":
                return Crash(peer)
            case "restart":
                return Leave(peer)
            case "lost_store":
                return Crash(peer, "lost")
            case "disk_full":
                return DiskFull(peer)
            case "partition" if self._plan.is_contested:
                return Partition((peer, self._target.counterparties[self._taker]))
            case "partition":
                return Partition((peer,), one_way=self._one_in(4))
            case "absence":
                return Absence(peer)
            case "clock" if self._plan.has_crash:
                return ClockOffset(peer, random.choice(_LARGE_OFFSETS_S))
            case "clock":
                return ClockOffset(peer, random.choice(_OFFSETS_S))
            case "nat":
                return Undialable(peer)
            case "sleep":
                return random.choice((Sleep, Pause))(peer)
            case "membership" if self._target.may_wipe:
                return KeyLoss(peer)
            case "membership":
                return Admission(self._network.peers, witness=self._one_in(2))
            case "listing":
                market = random.choice(self._network.genesis.markets)
                return Listing(market.symbol, random.choice(DIVISORS))
            case kind:
                return LinkQuality(random.choice(POOR_LINKS[kind]))

    def _trade(self, percents: Sequence[int]) -> TradeWithProgram:
        nth = self._random.below(self._network.quote_count)
        return TradeWithProgram(self._taker, nth, self._random.choice(percents))

    def _race(self) -> RaceProgram:
        return RaceProgram(
            self._taker,
            self._random.below(self._network.quote_count),
            _RACE_COUNT,
            percent=self._random.choice(self._percents),
            new_orders=self._plan.until is not None and self._one_in(2),
        )

    def _pause(self, milliseconds: int, *trading: CounterpartyStep) -> None:
        self._builder.pause(Interval(milliseconds, trading if self._draw_order else ()))

    def _one_in(self, count: int) -> bool:
        return self._random.below(count) == 0
