"""Sweeps: schedules that inject one kind of fault at each await of a program in turn.

Many bugs need a fault within a window of milliseconds. A fault that strikes a random peer at a
random time almost never falls into it. Take this bot::

    await peer.submit(order)
    await database.mark_as_sent(order)

It orders twice if its peer crashes after the order is durable, and before the database has it. A
sweep waits until the bot reaches the first line, crashes its peer, and restarts it. Then it does
the same at the second line. SQLite's tests fail each successive I/O call in this way.

A sweep chooses one program, and one row of ``_PLANS``. Its steps have this shape::

    warm-up   lull   [ prices  RunFor(until=...)  Begin(fault)  trades  End ]...   lull   trades

Only the rounds in brackets are in every sweep. Each waits for a new await (``places.py``), and may
first move the prices, so that a reactive program submits (``order_flow.py``). The trades of a
warm-up bring the program to its later states. A lull is idle time, in which its timeouts fire and
its orders expire. The last trades take what it still offers, which turns a duplicate order into a
position that a check can see.

One kind of trade can mask the effect of another. So each sweep keeps to one style of trading, and
leaves some kinds out (swarm testing, Groce et al., 2012).

A test may rely on ending before a quote of one minute expires. So a sweep has a time limit. It
omits the rounds that do not fit, and is drawn again if it is still too long.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import repeat
from math import ceil
from typing import Literal, NamedTuple

from gossipbook.genesis import Genesis
from gossipbook.randomness import SeededRandom
from gossipbook.sim import filler
from gossipbook.sim.accidents import STORES
from gossipbook.sim.aim import Aim
from gossipbook.sim.builder import (
    DIVISORS,
    POOR_LINKS,
    RIVAL_PERCENT,
    Builder,
    Drawn,
    Listing,
    Network,
)
from gossipbook.sim.families import DEFAULT_EPOCH_MS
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
    Begin,
    CounterpartyStep,
    End,
    RaceProgram,
    RunFor,
    Step,
    TradeWithProgram,
)
from gossipbook.testing.order_flow import OrderFlow, price_moves

_LULLS_MS = (12_000, 12_000, 12_000, 32_000, 32_000)
"""Just over the usual timeouts, and lifetimes of orders."""
_MID_WRITE_MS = 1
_MID_WRITE_DELAY_S = (0.0011, 0.0019)
"""With this store delay, a write is durable after ``_MID_WRITE_MS``, but not yet acknowledged."""


class Sweep(NamedTuple):
    steps: list[Step]
    store_delay: tuple[float, float] | None
    """The delay on which the timing of the steps relies, if any."""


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
    lags_ms: tuple[int, ...] = (0, 0, 0, _MID_WRITE_MS, _MID_WRITE_MS, 100)
    """From the place to the fault: before a write, or within a fast or a slow one."""
    may_be_late: bool = True
    """Whether a warm-up or a lull may come first. A short program would have ended by then."""


_PLANS = (
    _Plan("crash", 8, "await", 8, (0,)),
    _Plan("crash", 7, "submit", 3, (0,), lags_ms=(_MID_WRITE_MS,), may_be_late=False),
    _Plan("crash", 3, None, 2, (1_500,)),
    _Plan("restart", 3, "await", 6, (0, 0, 1_000)),
    _Plan("restart", 3, "await", 6, (0, 0, 1_000), may_be_late=False),
    _Plan("lost_store", 4, "await", 4, (0, 1_000)),
    _Plan("disk_full", 6, "submit", 3, (300,), lags_ms=(0,)),
    _Plan("disk_full", 2, "submit", 1, _LULLS_MS),
    _Plan("partition", 6, "submit", 1, _LULLS_MS),
    _Plan("partition", 2, "submit", 2, (3_500,)),
    _Plan("partition", 5, None, 3, (1_200,), is_contested=True),
    _Plan("absence", 6, None, 1, (1_000,)),
    _Plan("clock", 2, "await", 1, (12_000,)),  # a running peer rides out the first 7 s
    _Plan("clock", 6, "await", 2, (4_000,), has_crash=True, lags_ms=(0,), may_be_late=False),
    # NAT does nothing to open links.
    _Plan("nat", 1, "await", 2, (3_000,), has_crash=True, may_be_late=False),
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
_MAX_DURATION_MS = 45_000
"""With the default of ``max_episodes``. Recovery and the grace period then fit into a minute."""
_LEAD_IN_MS = 1_500
"""The time in which a program usually starts, and its first orders spread."""
_WHOLE, _PARTS = (100,), (50, 25)
_PERCENTS = (_WHOLE, _WHOLE, _PARTS, _PARTS, _WHOLE + _PARTS)
"""The shares of an order among which the trades of one sweep choose."""
_LARGE_OFFSETS_S = (90, -90)
_OFFSETS_S = (*_LARGE_OFFSETS_S * 2, 45, -45, 20, -10)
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
    flow: OrderFlow | None,
) -> Sweep | None:
    """Return a sweep; None if no program can meet any of these kinds of fault, or if a market could
    close during it. Without ``flow``, the counterparties do not trade.
    """
    programs = [peer for peer in aim.programs if peer < network.peers]
    counterparties = [peer for peer in range(network.peers) if peer not in programs]
    if not programs:
        return None
    peer = aim.random.choice(programs)
    may_wipe = not spare_programs and network.may_wipe(peer)
    may_lose_store = may_wipe and not network.hides_sole_witness_from([peer])
    may_contest = flow is not None and len(counterparties) >= 2
    plans = [
        plan
        for plan in _PLANS
        if plan.kind in kinds
        and (may_lose_store or plan.kind != "lost_store")
        and (may_contest or not plan.is_contested)
        and ("crash" in kinds or not plan.has_crash)
    ]
    if not plans:
        return None
    plan = aim.random.choice([plan for plan in plans for _ in range(plan.weight)])
    target = _Target(peer, may_wipe, counterparties)
    length = max_episodes / 2
    limit_ms = _MAX_DURATION_MS * max(1, length)
    aim.sweep_count += 1
    while True:  # every plan fits with its shortest choices
        sweep = _Draft(plan, target, network, aim.random, flow).draw(
            length=length, limit_ms=limit_ms
        )
        if _duration_ms(sweep.steps) <= limit_ms:
            return None if _may_outlast_a_market(sweep.steps, network.genesis) else sweep


def _duration_ms(steps: Sequence[Step]) -> float:
    """Return the time of the pauses, of pruning, and of waiting for what a fast clock has dated."""
    faults = [step.fault for step in steps if isinstance(step, Begin)]
    now_ms = due_ms = 0.0
    for step in steps:
        if isinstance(step, RunFor):
            now_ms += step.milliseconds
        elif isinstance(step, End):
            match faults[step.number]:
                case Absence():
                    now_ms += filler.INTERVALS * filler.INTERVAL_S * 1000
                case ClockOffset(_, seconds):
                    due_ms = max(due_ms, now_ms + seconds * 1000)
    return max(now_ms, due_ms)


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


class _Draft:
    """Draws the steps of one sweep."""

    def __init__(
        self,
        plan: _Plan,
        target: _Target,
        network: Network,
        random: SeededRandom,
        flow: OrderFlow | None,
    ) -> None:
        self._plan = plan
        self._target = target
        self._network = network
        self._random = random
        self._flow = flow
        self._builder = Builder(network, rival_percent=RIVAL_PERCENT if plan.is_contested else 0)
        self._patience_ms = random.choice(_PATIENCES_MS)
        self._percents = random.choice(_PERCENTS)
        self._taker = random.below(max(1, len(target.counterparties)))
        self._offset_s = random.choice(_LARGE_OFFSETS_S if plan.has_crash else _OFFSETS_S)
        self._lag_ms = 0 if plan.is_contested else random.choice(plan.lags_ms)

    def draw(self, *, length: float, limit_ms: float) -> Sweep:
        """``length`` multiplies the warm-up, and the number of faults. The rounds that would
        exceed ``limit_ms`` are omitted, except for the first.
        """
        if self._plan.is_contested:  # further trades would make up for a lost fill
            for duration_ms in self._durations_ms(length, limit_ms):
                self._add_round(duration_ms, during=[self._trade(self._percents)])
        else:
            self._add_phases(length, limit_ms)
        is_mid_write = self._plan.until is not None and self._lag_ms == _MID_WRITE_MS
        return Sweep(self._builder.steps, _MID_WRITE_DELAY_S if is_mid_write else None)

    def _add_phases(self, length: float, limit_ms: float) -> None:
        plan, random = self._plan, self._random
        is_fault_brief = min(plan.durations_ms) < min(_LULLS_MS)
        has_lull = is_fault_brief and self._one_in(2)
        is_lull_early = plan.may_be_late and has_lull and self._one_in(2)
        if plan.may_be_late and self._one_in(4):
            self._add_trades(random.between(1, ceil(_MAX_TRADES_IN_A_ROW * length)), self._percents)
        if is_lull_early:
            self._pause(2 * _LEAD_IN_MS)  # also for a program on a slow disk
            self._add_lull(random.choice(_LULLS_MS))
        end_ms = limit_ms - _MAX_TRADES_IN_A_ROW * _TRADE_GAP_MS
        durations_ms = self._durations_ms(length, end_ms - _LEAD_IN_MS)
        if plan.has_crash:  # with a slow clock, a peer catches up only while nobody has traded
            self._add_round(durations_ms.pop(), during=[])
        if durations_ms:
            self._add_rounds(durations_ms)
        self._pause(_LEAD_IN_MS)
        left_ms = end_ms - _duration_ms(self._builder.steps)
        fitting_ms = [lull_ms for lull_ms in _LULLS_MS if lull_ms <= left_ms]
        if has_lull and not is_lull_early and fitting_ms:
            self._add_lull(random.choice(fitting_ms))
        has_traded = any(isinstance(step, TradeWithProgram) for step in self._builder.steps)
        if has_lull or not self._one_in(4) or not has_traded:
            self._add_trades(_MAX_TRADES_IN_A_ROW, _WHOLE)

    def _durations_ms(self, length: float, end_ms: float) -> list[int]:
        """Draw the fault's duration in each round that ends by ``end_ms``; at least in one."""
        plan = self._plan
        wait_ms = self._lag_ms + (self._patience_ms if plan.until else _LEAD_IN_MS)
        left_ms = end_ms - _duration_ms(self._builder.steps)
        durations = [
            self._random.choice(plan.durations_ms) for _ in range(ceil(plan.rounds * length))
        ]
        while len(durations) > 1 and sum(durations) + len(durations) * wait_ms > left_ms:
            durations.pop()
        return durations

    def _add_lull(self, milliseconds: int) -> None:
        """Take a part of the program's orders on both sides, and let the remainders expire."""
        bid = 2 * self._random.below(len(self._network.genesis.markets))
        # The ask comes first, since a bid of one lot would vanish, and change the numbers.
        trades = [TradeWithProgram(self._taker, nth, min(_PARTS)) for nth in (bid + 1, bid)]
        self._pause(milliseconds, *trades)

    def _add_trades(self, count: int, percents: Sequence[int]) -> None:
        for _ in range(count):
            self._pause(_TRADE_GAP_MS, self._trade(percents))

    def _add_rounds(self, durations_ms: Sequence[int]) -> None:
        random, count = self._random, len(durations_ms)
        trading_rounds = random.choice(([0], [random.below(count)], range(count), range(count)))
        if not self._one_in(3):
            self._pause(0, self._race())
            if self._plan.until is not None and self._one_in(3):
                trading_rounds = []  # which leaves the program's orders to the races
        trades_first = self._plan.until is not None and self._one_in(2)
        burst = random.choice((1, 1, 2))
        # A program that only reacts to prices would leave a wait for its submit without effect.
        has_moves = random.below(100) < (70 if self._plan.until == "submit" else 25)
        has_own_orders = not has_moves and self._one_in(2)
        moves = self._price_moves() if has_moves else repeat([])
        for number, duration_ms in enumerate(durations_ms):
            trading: list[CounterpartyStep] = []
            if number in trading_rounds:
                trading += [self._trade(self._percents) for _ in range(burst)]
            if has_own_orders and self._flow is not None:
                trading.append(self._flow.draw_order())
            if trades_first:
                self._pause(0, *trading)
            self._pause(0, *next(moves))
            self._add_round(duration_ms, during=[] if trades_first else trading)
        self._pause(0, *next(moves))

    def _price_moves(self) -> Iterator[list[CounterpartyStep]]:
        if self._flow is None:
            return repeat([])
        market = self._random.choice(self._network.genesis.markets)
        has_taker = len(self._target.counterparties) > 1
        return price_moves(
            self._flow, market, self._random, maker=self._taker + 1, has_taker=has_taker
        )

    def _add_round(self, duration_ms: int, *, during: Sequence[CounterpartyStep]) -> None:
        plan, builder = self._plan, self._builder
        if plan.until is None:
            self._pause(_LEAD_IN_MS)
        else:
            builder.steps.append(
                RunFor(self._patience_ms, until=plan.until, program=self._target.peer)
            )
        self._pause(self._lag_ms)
        numbers = builder.begin([self._fault()])
        if plan.has_crash:
            builder.end(builder.begin([Crash(self._target.peer)]))
        self._pause(duration_ms, *during)
        builder.end(numbers)

    def _fault(self) -> Drawn:
        random, peer = self._random, self._target.peer
        match self._plan.kind:
            case "crash":
                return Crash(peer)
            case "restart":
                return Leave(peer)
            case "lost_store" if not self._network.witnesses:
                return random.choice((Crash, Leave))(peer, random.choice(STORES))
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
            case "clock":
                return ClockOffset(peer, self._offset_s)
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
        self._builder.pause(milliseconds, trading if self._flow else ())

    def _one_in(self, count: int) -> bool:
        return self._random.below(count) == 0
