"""Black-box pauses: a bot keeps blocking its event loop, while its other tasks wait for answers.

    the bot      | block | place | block | place | block | place | ...
    other tasks     wait_until_caught_up, wait_until_closed, bill and approve, again and again

The other peers trade, and the host lists two rounds. Each call must return within a few pauses.
Its answer must include all that the other peers had before the call.
"""

import random
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from typing import NamedTuple

import trio
import trio.testing
from campaigns.blackbox.history import require

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing.determinism import run_deterministically, with_descendants
from gossipbook.testing.sleep import Suspension
from gossipbook.testing.timeline import Timeline

RETURNS = "a call returns although the program keeps pausing"
IS_CURRENT = "an answer is as new as its call"

ROUNDS = gb.Market("MUG", closes=gb.HALTED)
ALWAYS_OPEN = gb.Market("TEA", max_open_orders=500)
PRICE = 10
HOST = 0

MAX_PAUSES = 8
"""The pauses that a call may outlast. A sole witness's ``place`` takes no round trip, so each one
costs her a pause. Catching up needs two, after up to four for a new link. A seal needs two more.
"""
GOSSIP_S = 1.0
"""A peer that has caught up may lack what the others got this long ago. A pause is longer."""
BACKDATING = timedelta(seconds=2)
ROUND_LENGTH = timedelta(seconds=8)
READS_PER_PAUSE = 6
LIMIT_S = 900
OUTAGES = (*gb.RETRYABLE_ERRORS, gb.WriteUndecided)


class Network(NamedTuple):
    peers: int
    witnesses: int
    bot: int
    dialable: tuple[int, ...] | None = None


NETWORKS = {
    "guest": (Network(2, 1, 1), Network(3, 1, 1), Network(3, 1, 1, (0,)), Network(5, 4, 4)),
    "sole witness": (Network(2, 1, 0), Network(3, 1, 0), Network(3, 1, 0, (0,))),
    "one of several witnesses": (Network(3, 2, 1), Network(4, 4, 0), Network(4, 4, 1)),
}
"""By the role of the bot's peer."""


class Case(NamedTuple):
    network: Network
    latency_s: tuple[float, float] = (0.1, 0.1)
    pauses_s: tuple[float, ...] = (3,)
    """The lengths from which each pause is drawn."""
    reads: bool = False
    """Whether the bot reads the book while it computes."""
    seed: int = 0


def play_pauses(seed: int, *, size: int = 12) -> Counter[str]:
    """Check ``size`` cases, in which the bot has each role in turn."""
    draws, roles = random.Random(seed), list(NETWORKS)
    counts: Counter[str] = Counter()
    for number in range(size):
        case = Case(
            draws.choice(NETWORKS[roles[number % len(roles)]]),
            latency_s=draws.choice(((0.005, 0.05), (0.03, 0.03), (0.1, 0.1), (0.1, 0.2))),
            pauses_s=draws.choice(((3,), (2.2, 3, 3.5), (2.5, 4), (3, 3, 3, 3, 3, 9))),
            reads=draws.random() < 0.5,
            seed=draws.randrange(65_536),
        )
        counts += check_case(case)
    return counts


def check_case(case: Case) -> Counter[str]:
    """Run the case, and return its event counts. Raises Violation."""
    peers, witnesses, _, dialable = case.network
    counts = Counter({"schedules": 1, "schedules with a pausing bot": 1})
    timeline = Timeline()

    async def main() -> None:
        async with testing.open_cluster(
            gb.Genesis("pauses", [ROUNDS, ALWAYS_OPEN]),
            peers,
            witnesses=witnesses,
            link=gb.Link(latency=case.latency_s),
            dialable=dialable,
            seed=case.seed,
            timeline=timeline,
        ) as cluster:
            await _Run(case, cluster, counts).play()

    try:
        has_ended = run_deterministically(main, seed=case.seed, limit_s=LIMIT_S)
        require(has_ended, "the bot's orders and rounds go on", f"not over after {LIMIT_S} s")
    except Exception as error:
        error.add_note(f"\nTimeline:\n{timeline}\n\nTo reproduce: check_case({case})")
        raise
    return counts


class _Known(NamedTuple):
    """What every peer but the bot's has at one time."""

    time_s: float
    seal: int
    entry_count: int
    closes: datetime
    bought: Decimal
    """The quantity of the bot's final trades. It never sells."""
    sold: Decimal
    """The same for the seller, who never buys."""


@dataclass(eq=False)
class _Call:
    name: str
    known: _Known
    """What the answer must include."""
    pause_count: int = 0


class _Run:
    def __init__(self, case: Case, cluster: testing.LiveCluster, counts: Counter[str]) -> None:
        self._case, self._cluster, self._counts = case, cluster, counts
        self._bot = cluster.peers[case.network.bot]
        self._others = [peer for peer in cluster.peers if peer is not self._bot]
        self._seller = self._others[-1]
        self._known = [self._known_now()]
        self._calls: list[_Call] = []
        self._closes = gb.HALTED  # the latest that the host has approved
        self._trades_at_closes: list[tuple[datetime, int]] = []
        self._is_over = False
        self._before_pause = trio.Event()

    async def play(self) -> None:
        cluster, network = self._cluster, self._case.network
        asks = [self._ask_caught_up, self._ask_closed, self._ask_bill]
        if network.bot < network.witnesses:
            asks.append(self._ask_approval)
        for index in range(network.witnesses):
            cluster.start_soon(index, _answer_requests, cluster.peers[index])
        for peer in self._others[-2:]:
            side = "sell" if peer is self._seller else "buy"
            cluster.start_soon(cluster.peers.index(peer), _trade, peer, side)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_others)
            ends = [start_at(cluster, HOST, self._host_rounds)]
            ends += [start_at(cluster, network.bot, self._keep_asking, ask) for ask in asks]
            bot_ended = start_at(cluster, network.bot, self._compute_and_place, ends)
            await bot_ended.wait()
            nursery.cancel_scope.cancel()
        await self._check_closes()

    # ---------------------------------------------------------------- the bot

    async def _compute_and_place(self, ends: list[trio.Event]) -> None:
        while self._bot.genesis.market(ROUNDS.symbol).closes == gb.HALTED:
            await trio.sleep(0.1)  # pauses could delay the first listing until it has closed
        while not all(end.is_set() for end in ends):
            self._before_pause.set()
            self._before_pause = trio.Event()
            await trio.testing.wait_all_tasks_blocked()  # some calls begin, but no time passes
            self._count_pause()
            await self._block(random.choice(self._case.pauses_s))
            with suppress(*OUTAGES):
                await self._bot.place(_order(self._bot, "buy"))

    async def _block(self, seconds: float) -> None:
        """Do what ``time.sleep`` does to a peer: its other tasks stand still, its clocks run on,
        and frames wait for it. ``LiveCluster.sleep`` would drop those.
        """
        own_task = trio.lowlevel.current_task()
        machine = self._cluster._hosts[self._case.network.bot]._process.nursery.parent_task
        tasks = [task for task in with_descendants(machine) if task is not own_task]
        self._cluster.timeline.add(f"blocks its loop for {seconds} s", self._case.network.bot)
        driver = self._bot._driver
        running_clock = driver.now
        suspension = Suspension(driver, tasks, stops_clock=False)
        driver.now = running_clock  # unlike a sleeping program, this one sees the time pass
        self._bot.running.expect_pauses(True)
        try:
            for _ in range(READS_PER_PAUSE):
                await trio.sleep(seconds / READS_PER_PAUSE)
                if self._case.reads:
                    self._bot.book(ROUNDS.symbol)
        finally:
            suspension.end()

    def _count_pause(self) -> None:
        self._counts["pauses of the bot"] += 1
        may_be_open = self._seller.now() < self._closes + BACKDATING
        for call in self._calls:
            if call.name == "wait_until_closed" and may_be_open:
                call.pause_count = 0
            else:
                call.pause_count += 1
            detail = f"{call.name} still waits after {MAX_PAUSES} pauses"
            require(call.pause_count <= MAX_PAUSES, RETURNS, detail)

    # ---------------------------------------------------------------- its other tasks

    async def _keep_asking(self, ask: Callable[[], Awaitable[None]]) -> None:
        """Call just before a pause, or at any time, which is mostly just after one."""
        is_last = False
        while not is_last:
            if random.random() < 0.4:
                await self._before_pause.wait()
            else:
                await trio.sleep(random.uniform(0, 4))
            is_last = self._is_over
            await ask()

    @contextmanager
    def _calling(self, name: str) -> Iterator[_Known]:
        """Have the pauses during a call counted, and yield what its answer must include."""
        latest_s = trio.current_time() - GOSSIP_S
        earlier = (known for known in reversed(self._known) if known.time_s <= latest_s)
        self._calls.append(call := _Call(name, next(earlier, self._known[0])))
        try:
            yield call.known
        finally:
            self._calls.remove(call)
        self._counts[f"{name} across pauses"] += call.pause_count > 0

    async def _ask_caught_up(self) -> None:
        with self._calling("wait_until_caught_up") as known:
            await self._bot.wait_until_caught_up()
        self._require_seal("wait_until_caught_up", known)
        detail = f"wait_until_caught_up returns with {self._bot.entry_count} entries, after {known}"
        require(self._bot.entry_count >= known.entry_count, IS_CURRENT, detail)

    async def _ask_closed(self) -> None:
        with self._calling("wait_until_closed") as known:
            await self._bot.wait_until_closed(ROUNDS.symbol)
        self._require_seal("wait_until_closed", known)
        detail = f"wait_until_closed returns at {self._seller.now()}, after {known}"
        require(self._seller.now() >= known.closes, IS_CURRENT, detail)
        self._trades_at_closes.append((known.closes, (await self._bot.ledger(ROUNDS.symbol)).next))

    async def _ask_bill(self) -> None:
        trader = random.choice((self._bot, self._seller))
        with self._calling("bill") as known:
            bill = await self._bot.bill(ROUNDS.symbol, member=trader.peer_id)
        least = known.bought if trader is self._bot else known.sold
        detail = f"the bill of {trader!r} is {bill}, after {known}"
        require(abs(bill.quantity) >= least, IS_CURRENT, detail)
        require(bill.cash == -PRICE * bill.quantity, "every bill equals the ledger", detail)
        self._counts["bills of a pausing bot with trades"] += bill.quantity != 0

    async def _ask_approval(self) -> None:
        """Approve a new cap, or the one that is in effect."""
        cap = self._bot.genesis.market(ALWAYS_OPEN.symbol).max_open_orders + random.choice((0, 1))
        change = gb.ListMarket(gb.Market(ALWAYS_OPEN.symbol, max_open_orders=cap))
        with self._calling("approve") as known:
            await _approve(self._bot, change, wait=True)
        self._require_seal("approve", known)
        market = self._bot.genesis.market(ALWAYS_OPEN.symbol)
        rule = "approve(wait=True) returns once the change is in effect"
        require(market.max_open_orders == cap, rule, f"{change}, but {market}")

    def _require_seal(self, name: str, known: _Known) -> None:
        seal = self._bot.finality.seal
        require(seal >= known.seal, IS_CURRENT, f"{name} returns at seal {seal}, after {known}")

    # ---------------------------------------------------------------- the other peers

    async def _host_rounds(self) -> None:
        host = self._cluster.peers[HOST]
        for _ in range(2):
            self._closes = host.now() + ROUND_LENGTH
            listing = gb.ListMarket(gb.Market(ROUNDS.symbol, closes=self._closes))
            await _approve(host, listing, wait=False)
            await trio.sleep(ROUND_LENGTH.total_seconds() + random.uniform(6, 12))
        self._is_over = True

    async def _watch_others(self) -> None:
        while True:
            await trio.sleep(GOSSIP_S / 4)
            self._known.append(self._known_now())

    def _known_now(self) -> _Known:
        others, symbol = self._others, ROUNDS.symbol

        def final_quantity(trader: gb.Peer) -> Decimal:
            positions = (peer.position(symbol, trader.peer_id, final=True) for peer in others)
            return min(abs(position.quantity) for position in positions)

        return _Known(
            trio.current_time(),
            seal=min(peer.finality.seal for peer in others),
            entry_count=min(peer.entry_count for peer in others),
            closes=min(peer.genesis.market(symbol).closes for peer in others),
            bought=final_quantity(self._bot),
            sold=final_quantity(self._seller),
        )

    async def _check_closes(self) -> None:
        """Check that each ``wait_until_closed`` has returned with all trades of its round."""
        await self._seller.wait_until_closed(ROUNDS.symbol)
        trades = await self._seller.ledger(ROUNDS.symbol)
        for closes, cursor in self._trades_at_closes:
            later = [trade for trade in trades if trade.time < closes][cursor:]
            require(not later, "no trade follows wait_until_closed", f"{later[:1]}")
        self._counts["trades"] += len(trades)


def start_at(
    cluster: testing.LiveCluster, index: int, function: Callable[..., Awaitable], *arguments
) -> trio.Event:
    """Start a task on a peer's machine, and return an event that is set when it returns."""
    ended = trio.Event()

    async def task() -> None:
        await function(*arguments)
        ended.set()

    cluster.start_soon(index, task)
    return ended


async def _trade(peer: gb.Peer, side: gb.Side) -> None:
    """Keep submitting orders, also while the bot's pauses hold up their finality."""
    while True:
        with suppress(*OUTAGES):
            await peer.submit(_order(peer, side))
        await trio.sleep(random.uniform(0.5, 1.5))


def _order(peer: gb.Peer, side: gb.Side) -> gb.LimitOrder:
    """Return an order for the round, or for the other market if no round is open."""
    is_open = peer.now() < peer.genesis.market(ROUNDS.symbol).closes
    symbol = ROUNDS.symbol if is_open else ALWAYS_OPEN.symbol
    return gb.LimitOrder(symbol, side, price=PRICE, quantity=1)


async def _approve(peer: gb.Peer, change: gb.ListMarket, *, wait: bool) -> None:
    while True:
        with suppress(*OUTAGES):
            return await peer.approve(change, wait=wait)
        await trio.sleep(0.5)


async def _answer_requests(peer: gb.Peer) -> None:
    async with peer.events(buffer=10_000) as events:
        async for event in events:
            if isinstance(event, gb.ApprovalRequested):
                await _approve(peer, event.change, wait=False)
