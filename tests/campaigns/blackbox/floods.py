"""Black-box floods: a guest's bot submits batches or replaces its quotes, without a sleep.

    the bot ---- a line of 36 kB/s ---- the host ---- a thinner line ---- the last guest

Virtual time has no CPU time, so the lines are the bottleneck, which keeps a run cheap. The other
members keep placing orders, and another task of the bot sometimes calls ``cancel_orders``.
"""

import random
from collections import Counter
from typing import Literal, NamedTuple

import trio
from campaigns.blackbox.history import Violation, require
from campaigns.blackbox.pauses import start_at

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing.determinism import run_deterministically
from gossipbook.testing.timeline import Timeline

STAYS_FINAL = "the others' orders become final beside a runaway bot"
CANCELS_AT_ONCE = "cancel_orders is not delayed"
IS_BOUNDED = "a runaway bot does not outrun its line"
IS_NAMED = "each witness names the member that floods, and no other"

MARKET = gb.Market("TEA", max_open_orders=100)
QUOTES = [gb.LimitOrder("TEA", "sell", price=2**40 + step, quantity=2**40) for step in range(100)]
"""Large numbers fill a line with few commands."""

BOT_BYTES_PER_S = 36_000
FLOOD_S = 20
MAX_CALLS = 450
"""A call takes over 2 kB. This many exceed what the line carries, the window and both reserves."""
FINAL_S = 10
"""The time for an order to become final. It includes the onset, before anybody is throttled."""
CANCEL_S = 0.1
"""The time for ``cancel_orders``: a few writes, but no seal."""
LIMIT_S = 120


class Network(NamedTuple):
    """The last two peers are the bot's and the one on the thin line."""

    peers: int
    witnesses: int
    dialable: tuple[int, ...] | None = None


NETWORKS = Network(3, 1, (0,)), Network(4, 1, (0,)), Network(3, 1), Network(4, 2, (0, 1))


class Case(NamedTuple):
    network: Network
    loop: Literal["batches", "requotes"]
    thin_bytes_per_s: int = 20_000
    """Well above the least rate of a throttled bot, so that the backlog of the onset drains."""
    latency_s: tuple[float, float] = (0.005, 0.05)
    seed: int = 0


def play_floods(seed: int, *, size: int = 4) -> Counter[str]:
    """Check ``size`` cases, with each loop in turn."""
    draws = random.Random(seed)
    counts: Counter[str] = Counter()
    for number in range(size):
        case = Case(
            draws.choice(NETWORKS),
            ("batches", "requotes")[(seed + number) % 2],
            thin_bytes_per_s=draws.choice((20_000, 24_000)),
            latency_s=draws.choice(((0.002, 0.002), (0.005, 0.05), (0.1, 0.1))),
            seed=draws.randrange(65_536),
        )
        counts += check_case(case)
    return counts


def check_case(case: Case) -> Counter[str]:
    """Run the case, and return its event counts. Raises Violation."""
    peers, witnesses, dialable = case.network
    counts = Counter({"schedules": 1, "schedules with a runaway bot": 1})
    timeline = Timeline()

    def link(sender: str, receiver: str) -> gb.Link:
        if receiver == f"peer-{peers - 1}":  # its links to the witnesses share the thin line
            return gb.Link(case.latency_s, bandwidth=case.thin_bytes_per_s // witnesses)
        is_bot = sender == f"peer-{peers - 2}"
        return gb.Link(case.latency_s, bandwidth=BOT_BYTES_PER_S if is_bot else None)

    async def main() -> None:
        async with testing.open_cluster(
            gb.Genesis("floods", [MARKET]),
            peers,
            witnesses=witnesses,
            link=link,
            dialable=dialable,
            seed=case.seed,
            timeline=timeline,
        ) as cluster:
            await _Run(case, cluster, counts).play()

    try:
        has_ended = run_deterministically(main, seed=case.seed, limit_s=LIMIT_S)
        require(has_ended, "a flood's backlog drains", f"not over after {LIMIT_S} s")
    except Exception as error:
        error.add_note(f"\nTimeline:\n{timeline}\n\nTo reproduce: check_case({case})")
        raise
    return counts


class _Run:
    def __init__(self, case: Case, cluster: testing.LiveCluster, counts: Counter[str]) -> None:
        self._case, self._cluster, self._counts = case, cluster, counts
        self._bot = cluster.peers[-2]
        self._is_throttled = case.network.witnesses == 1
        self._reports: dict[int, list[gb.FloodDetected]] = {}  # by peer
        self._is_over = False

    async def play(self) -> None:
        cluster, network = self._cluster, self._case.network
        bot = network.peers - 2
        # Several witnesses slow nobody, so the thin line falls behind for as long as a flood lasts.
        served = network.peers if self._is_throttled else bot
        ends = []
        for index in range(network.peers):
            cluster.start_soon(index, self._record_reports, index)
            if index != bot and index < served:
                ends.append(start_at(cluster, index, self._keep_placing, index))
        await trio.sleep(random.uniform(2, 4))
        ends.append(start_at(cluster, bot, self._keep_cancelling))
        await start_at(cluster, bot, self._flood).wait()
        self._is_over = True
        for end in ends:
            await end.wait()
        self._check_reports()
        await self._check_end()

    # ---------------------------------------------------------------- the bot

    async def _flood(self) -> None:
        with trio.move_on_after(FLOOD_S if self._is_throttled else FLOOD_S / 2):
            await self._run_away()

    async def _run_away(self) -> None:
        cancels: list[gb.CancelOrder] = []
        for _ in range(MAX_CALLS):
            receipts = await self._bot.submit([*cancels, *QUOTES])
            self._counts["calls of runaway bots"] += 1
            if self._case.loop == "requotes":
                cancels = [gb.CancelOrder(receipt.order_id) for receipt in receipts[len(cancels) :]]
        raise Violation(IS_BOUNDED, f"it has made {MAX_CALLS} calls")

    async def _keep_cancelling(self) -> None:
        while not self._is_over:
            await self._cancel_orders()
            await trio.sleep(random.uniform(3, 6))

    async def _cancel_orders(self) -> None:
        were_open = {order.order_id for order in self._bot.orders()}
        with trio.move_on_after(CANCEL_S) as scope:
            await self._bot.cancel_orders()
        require(not scope.cancelled_caught, CANCELS_AT_ONCE, f"it takes over {CANCEL_S} s")
        left = were_open & {order.order_id for order in self._bot.orders()}
        require(not left, CANCELS_AT_ONCE, f"{len(left)} orders are still open")
        self._counts["cancel_orders in a flood"] += bool(were_open)

    # ---------------------------------------------------------------- the other peers

    async def _keep_placing(self, index: int) -> None:
        is_last = False
        while not is_last:
            is_last = self._is_over
            order = gb.LimitOrder("TEA", random.choice(("buy", "sell")), price=10, quantity=1)
            with trio.move_on_after(FINAL_S) as scope:
                await self._cluster.peers[index].place(order)
            detail = f"an order of peer {index} takes over {FINAL_S} s"
            require(not scope.cancelled_caught, STAYS_FINAL, detail)
            self._counts["final orders beside a runaway bot"] += 1
            await trio.sleep(random.uniform(0.5, 1.5))

    async def _record_reports(self, index: int) -> None:
        self._reports[index] = []
        async with self._cluster.peers[index].events(buffer=10_000) as events:
            async for event in events:
                if isinstance(event, gb.FloodDetected):
                    self._reports[index].append(event)

    def _check_reports(self) -> None:
        report = gb.FloodDetected(self._bot.peer_id, self._is_throttled)
        for index, reports in self._reports.items():
            expected = [report] if index < self._case.network.witnesses else []
            require(reports == expected, IS_NAMED, f"peer {index} has emitted {reports}")

    async def _check_end(self) -> None:
        """Check that the bot can withdraw all its quotes, and that every peer learns of that."""
        await self._cancel_orders()
        await self._cluster.wait_until_converged()
        for peer in self._cluster.peers:
            quotes = [order for order in peer.book("TEA").orders if order.price >= QUOTES[0].price]
            require(not quotes, "cancel_orders leaves no order", f"{len(quotes)} at {peer!r}")
