"""Black-box rounds as markets: the guide's two loops run under drawn schedules.

After the schedule's own faults, the host is killed during a listing, and a biller is cut off
around a close. Every bill that any peer has read must equal the ledger.
"""

import random
import re
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from functools import cache, partial
from unittest.mock import patch

import trio
from campaigns.blackbox.guests import GuestCluster
from campaigns.blackbox.history import require
from campaigns.blackbox.run import ROUND_NETWORKS, SETTINGS, Case, cases
from hypothesis import Phase, given, settings
from hypothesis import seed as with_seed
from support.programs import ROOT

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing.player import Player

LOBBY = gb.Market("MUG-0", closes=gb.HALTED, max_open_orders=100)
FUNDS = gb.Funds(quantity=6, cash=30)
LENGTH = timedelta(seconds=2)
HOST = 0

MISHAPS = ("kill the host", "cut off a biller")
PATIENCE_S = 60
OUTAGES = (*gb.RETRYABLE_ERRORS, gb.WriteUndecided)
ENDINGS = gb.NotAMember, gb.IdentityForked


@cache
def guide_loops():
    """Return the source of the guide's loops, so that the page itself is under test."""
    page = (ROOT / "docs/guides/markets.md").read_text("utf-8")
    return re.search(r"^## Rounds\n.*?```python\n(.*?)```", page, re.DOTALL | re.MULTILINE)[1]


def play_cases(seed, *, size=50, shrink=1):
    """Check ``size`` distinct schedules, of which about half have one witness and her guests."""
    faults, counts, passed = testing.FAULT_KINDS, Counter(), set()
    has_failed = False
    usual = cases(faults, networks=ROUND_NETWORKS)

    @with_seed(seed)
    @settings(SETTINGS, max_examples=4 * size, phases=[Phase.generate, Phase.shrink][: 1 + shrink])
    @given(case=usual | cases(faults, has_guests=True))
    def check(case):
        nonlocal has_failed
        is_needed = case.schedule not in passed and len(passed) < size
        # After a failure, Hypothesis must get true results, or it calls the failure flaky.
        if not (is_needed or has_failed):
            return
        try:
            counts.update(check_case(case))
        except BaseException:
            has_failed = True
            raise
        passed.add(case.schedule)

    check()
    return counts


def check_case(case: Case):
    """Run the case, and return its event counts. Raises Violation or NotConverged."""
    run = _Run()
    genesis = case._replace(markets=(*case.markets, LOBBY), is_open=False).genesis
    indices = range(max(1, case.schedule.peers - 1))  # the last peer is the counterparty
    cluster_type = GuestCluster if case.has_guests else testing.LiveCluster
    with (
        patch("gossipbook.testing.runner.Player", partial(_MishapPlayer, run)),
        patch("gossipbook.testing.cluster.LiveCluster", cluster_type),
    ):
        programs = {index: partial(run.program, index) for index in indices}
        testing.run_programs(
            case.schedule,
            genesis,
            programs,
            check=run.check,
            seed=case.seed,
            grace=0,
            allow_idle=True,  # a mishap empties a round
        )
    return run.counts + Counter(schedules=1)


class _Run:
    """The programs of one run, and the bills that they have read."""

    def __init__(self):
        self.counts = Counter()
        self._loops = {"gb": gb, "trio": trio}
        exec(guide_loops(), self._loops)
        self._bills = []

    async def program(self, index, peer):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_answer_requests, peer)
            if index == HOST:
                nursery.start_soon(_again_after_outages, self._host, peer)
            settle = partial(self._settle, peer)
            await _again_after_outages(self._loops["follow_rounds"], peer, _trade, settle)

    async def _host(self, peer):
        with suppress(gb.UsageError):  # the schedule may have made her a plain member
            await self._loops["host_rounds"](peer, FUNDS, LENGTH)
        require(peer.peer_id not in peer.membership.witnesses, "the host's loop never fails", "")

    def _settle(self, peer, symbol, bill):
        self._bills.append((symbol, peer.keys_of(peer.peer_id), bill))

    async def check(self, peers):
        listed = [it.symbol for it in peers[0].genesis.revisions if it.symbol.startswith("MUG-")]
        in_order = [f"MUG-{number}" for number in range(len(listed))]
        require(listed == in_order, "each round is listed once, in order", str(listed))
        ledgers = {symbol: await peers[0].ledger(symbol) for symbol in listed}
        for symbol, keys, bill in self._bills:
            _require_equal(bill, ledgers[symbol], keys)
        for symbol in listed[1:-1]:  # the last may be open
            await self._check_round(peers, symbol, ledgers[symbol])
        self.counts["rounds"] += len(listed) - 1
        self.counts["bills of bots"] += len(self._bills)

    async def _check_round(self, peers, symbol, ledger):
        """Have every peer bill every member that has traded."""
        authors = sorted({fill.order_id.author for trade in ledger for fill in trade.fills})
        self.counts["trades"] += len(ledger)
        for peer in peers:
            for author in authors:
                with suppress(*ENDINGS), trio.fail_after(PATIENCE_S):
                    bill = await peer.bill(symbol, member=author)
                    _require_equal(bill, ledger, peer.keys_of(author))
                    self.counts["bills at the end"] += 1


def _require_equal(bill, ledger, keys):
    quantity = cash = 0
    for trade in ledger:
        taker_sign = 1 if trade.taker_side == "buy" else -1
        for order_id, sign in (trade.taker, taker_sign), (trade.maker, -taker_sign):
            if order_id.author in keys:
                quantity += sign * trade.quantity
                cash -= sign * trade.quantity * trade.price
    is_equal = (bill.quantity, bill.cash) == (quantity, cash)
    require(is_equal, "every bill equals the ledger", f"{bill}, not {quantity} for {cash}")


async def _again_after_outages(function, *arguments):
    """Restart a loop that fails, as a service manager would, until its key has ended."""
    with suppress(*ENDINGS):
        while True:
            with suppress(*OUTAGES):
                return await function(*arguments)
            await trio.sleep(1)


async def _trade(peer, symbol):
    """Send limit and market orders, which wait through an outage and so may be late."""
    while True:
        await trio.sleep(random.uniform(0.05, 0.5))
        side = random.choice(("buy", "sell"))
        order = gb.LimitOrder(symbol, side, price=random.randint(4, 6), quantity=2)
        if random.random() < 0.3:
            order = gb.MarketOrder(symbol, side, quantity=1)
        with suppress(*OUTAGES, *ENDINGS):
            await peer.submit(order)


async def _answer_requests(peer):
    async def answer(change):
        await trio.sleep(random.choice((0, 0, 0.3, 3)))
        with suppress(gb.UsageError):
            await _again_after_outages(peer.approve, change)

    with suppress(*ENDINGS):
        async with peer.events(buffer=10_000) as events, trio.open_nursery() as nursery:
            async for event in events:
                is_request = isinstance(event, gb.ApprovalRequested)
                if is_request and getattr(event.change, "market", LOBBY) != LOBBY:
                    nursery.start_soon(answer, event.change)


class _MishapPlayer(Player):
    """Plays a schedule, and then the mishaps that have to hit a listing or a close."""

    def __init__(self, run, *arguments, **options):
        super().__init__(*arguments, **options)
        self._counts = run.counts
        offsets_s = [it.seconds for it in self._schedule.faults if type(it) is testing.ClockOffset]
        # What was dated by a fast clock becomes final only at that time.
        self._patience_s = PATIENCE_S + max([0, *offsets_s])

    @property
    def _host(self):
        return self._cluster.peers[HOST]

    async def play(self):
        await super().play()
        for mishap in random.sample(MISHAPS, len(MISHAPS)):
            await self._cluster.wait_until_recovered(240)
            if self._host.peer_id not in self._host.membership.witnesses:
                return
            await (self._kill_host() if mishap == "kill the host" else self._cut_off_biller())
            self._counts[mishap] += 1
        await self._cluster.wait_until_recovered(240)
        count = len(self._host.genesis.markets)
        await self._until(lambda: len(self._host.genesis.markets) > count, 0.1)

    async def _kill_host(self):
        """Kill her while she signs a listing, or a moment later."""
        host, count = self._host, len(self._host.genesis.markets)
        approvals = host.running.finality.own_approvals

        def is_listing():
            return approvals.unsealed_listings() or len(host.genesis.markets) > count

        with trio.move_on_after(self._patience_s):
            await host._driver.waits.until(is_listing)
        require(is_listing(), "the rounds go on", str(host.listings))
        await trio.sleep(random.choice((0, 0.001, 0.01, 0.1)))
        await self._cluster.crash(HOST)
        await trio.sleep(random.choice((0.1, 2, 6)))
        await self._cluster.restart(HOST)

    async def _cut_off_biller(self):
        """Cut a bot off shortly before a close, for up to several rounds. On slow links, a round
        is listed only after its closing time, and so closes as soon as it is listed.
        """
        host, count = self._host, len(self._host.genesis.markets)

        def is_closing():
            closes = [market.closes for market in host.genesis.markets if market.closes]
            left_s = (max(closes) - host.now()).total_seconds()
            is_new = len(host.genesis.markets) > count
            return left_s < 1 and (left_s > 0 or is_new)

        await self._until(is_closing, 0.1)
        biller = random.randrange(max(1, self._schedule.peers - 1))
        one_way = random.random() < 0.3 and len(self._cluster.peers) > 1
        self._cluster.partition({biller}, one_way=one_way)
        await trio.sleep(random.choice((2, 4, 9)))
        self._cluster.heal()

    async def _until(self, condition, poll_s):
        with trio.move_on_after(self._patience_s):
            while not condition():
                await self._cluster._pause(poll_s)
            return
        pending = [self._host.why_pending(listing) for listing in self._host.listings]
        require(False, "the rounds go on", str(pending))
