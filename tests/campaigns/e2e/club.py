"""End-to-end harness: a club of peer processes that trade continuously while faults are injected.

Each trader places one order after another, with increasing client ids. If an order is refused, or
the process dies before it responds, the trader retries the same command until it is acknowledged.
"""

import itertools
import shutil
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from decimal import Decimal
from functools import partial
from pathlib import Path
from random import Random

import trio
from campaigns.e2e.conditions import CLEAR, Condition, ConditionTable
from campaigns.e2e.folder_market import FolderMarket
from campaigns.e2e.history import History, Violation
from campaigns.e2e.machines import TODAY, Answer, Machine
from campaigns.e2e.proxy import FaultProxy

import gossipbook as gb
from gossipbook.cli.demo.processes import ProcessFailed, check_stores
from gossipbook.cli.prompt.control_socket import exchange

FOUNDERS = ("alice", "bob", "carol", "dave", "erin")
MARKETS = "TEA", "RICE"
HEALTHY_WITHIN_S = 60.0
POLL_S = 0.25
SWEEP_S = 3.0
SWEEP_LIMIT = 500
"""The number of orders and trades that each poll of a peer reads. It exceeds the number that occur
between two polls, even after a stall.
"""
LEDGER_PAGE = 10_000
TRADE_FIELDS = "taker", "maker", "price", "quantity", "time"
DIVERGENCE_TEXTS = "different books at cut", "corrupt in memory"
"""What a peer logs of a ``Divergence``, whatever its status."""


class Club:
    """The machines of an end-to-end test, their traders, and the history that the traders observed.
    See ``open_club``.
    """

    def __init__(
        self,
        folder: Path,
        nursery: trio.Nursery,
        default: Condition,
        *,
        orders_per_s: float,
        seed: int,
    ) -> None:
        self.folder = folder
        self.conditions = ConditionTable(default)
        self.has_witnesses = True
        self.machines: list[Machine] = []
        self.symbols = [*MARKETS]
        self.ticks = defaultdict[str, Decimal](lambda: Decimal(1))
        self.history = History()
        self.folder_market = FolderMarket(folder / "folders")
        self.refusals: dict[str, str] = {}
        """Each trader's latest error, unless an order was acknowledged since."""
        self._nursery = nursery
        self._orders_per_s = orders_per_s
        self._seed = seed
        self._traders: dict[Machine, trio.CancelScope] = {}
        self._client_ids = defaultdict[Machine, Iterator[int]](partial(itertools.count, 1))

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.is_running]

    async def new_machine(self, name: str, software: Path = TODAY) -> Machine:
        """Return a new machine with an empty disk and no key. It is not yet in ``machines``."""
        proxy = FaultProxy(name, self.conditions, pids=self._pids, seed=self._seed)
        await self._nursery.start(proxy.run)
        return Machine(self.folder, proxy, software)

    def _pids(self) -> dict[str, int]:
        return {machine.name: machine.peer.process.pid for machine in self.running}

    async def start(self, machine: Machine, *options: str) -> None:
        """Start a machine's peer with all others as bootstrap addresses. The command is the same on
        every start, as under a service manager.
        """
        others = [other.proxy.address for other in self.machines if other is not machine]
        await machine.start("--join", *others, *options)

    # ---------------------------------------------------------------- network faults

    def isolate(self, group: Sequence[Machine], condition: Condition) -> None:
        """Apply a link condition between the group and all other machines."""
        others = [machine.name for machine in self.machines if machine not in group]
        self.conditions.set_both(condition, [machine.name for machine in group], others)

    def cut(self, machine: Machine) -> None:
        """Reset all inbound and outbound connections of a machine."""
        machine.proxy.cut()
        for other in self.machines:
            other.proxy.cut(dialler=machine.name)

    def heal(self) -> None:
        """Restore the default condition on all links, and accept connections everywhere."""
        self.conditions.heal()
        for machine in self.machines:
            machine.proxy.listen_again()

    # ---------------------------------------------------------------- trading

    def trade(self, machine: Machine) -> None:
        """Start the machine's trader."""
        self._traders[machine] = trio.CancelScope()
        self._nursery.start_soon(self._trade, machine, self._traders[machine])

    def stop_trading(self, machine: Machine) -> None:
        """Stop the machine's trader."""
        self._traders.pop(machine).cancel()

    async def _trade(self, machine: Machine, scope: trio.CancelScope) -> None:
        with scope:
            for client_id in self._client_ids[machine]:
                random = Random(f"{self._seed} {machine.name} {client_id}")
                side, amount = random.choice(["buy", "sell"]), random.randint(1, 9)
                price, symbol = random.randint(95, 105), random.choice(self.symbols)
                line = f"{side} {amount} {price} in {symbol} id {client_id}"
                while not await self._place(machine, client_id, line):
                    await trio.sleep(POLL_S)
                await trio.sleep(random.expovariate(self._orders_per_s))

    async def _place(self, machine: Machine, client_id: int, line: str) -> bool:
        """Place an order, and return whether it was acknowledged."""
        try:
            order = (await machine.ask(line))["order"]
        except ProcessFailed:
            return False
        except gb.UsageError as error:
            self.refusals[machine.name] = str(error)
            return False
        self.refusals.pop(machine.name, None)
        self.history.acknowledge(order["id"].split("/")[1], client_id, order)
        return True

    async def watch(self) -> None:
        """Poll all running peers in turn for their orders and trades, until cancelled."""
        while True:
            for machine in self.running:
                with suppress(ProcessFailed, gb.UsageError):
                    await self.sweep(machine)
                await trio.sleep(SWEEP_S / len(self.machines))
            await trio.sleep(POLL_S)

    async def sweep(self, machine: Machine) -> None:
        """Record the orders and trades that a peer reports."""
        orders = await machine.ask(f"orders all {SWEEP_LIMIT}")
        self.history.record_orders(machine.name, orders["orders"])
        for symbol in self.symbols:
            trades = await machine.ask(f"trades {SWEEP_LIMIT} in {symbol}")
            self.history.record_trades(trades["trades"])

    # ---------------------------------------------------------------- health

    async def until_healthy(self, within_s: float = HEALTHY_WITHIN_S) -> float:
        """Wait until each running peer is healthy, and return the seconds that this took.

        A healthy peer can sign, has a link, has caught up and, if there are witnesses, reports a
        new seal. On timeout, raises ``Violation`` with the peers' diagnostics.
        """
        start_s, before = trio.current_time(), dict[Machine, int]()
        with trio.move_on_after(within_s):
            for machine in self.running:
                while not await self._is_healthy(machine, before):
                    await trio.sleep(POLL_S)
            return trio.current_time() - start_s
        raise Violation(f"not healthy after {within_s:g} s:\n{await self.diagnostics()}")

    async def _is_healthy(self, machine: Machine, before: dict[Machine, int]) -> bool:
        status = await machine.ask("status")
        seals = before.setdefault(machine, status["seals"])
        is_final = status["seals"] > seals and not status["finality_stalled"]
        is_current = status["can_sign"] and status["caught_up"] and status["links"] > 0
        return is_current and (is_final or not self.has_witnesses)

    async def diagnostics(self, machines: Iterable[Machine] = ()) -> str:
        """Return the status, members, health and latest order error of these peers, or of all."""
        parts = []
        for machine in machines or self.running:
            lines = ("status", "members", "health")
            parts += [
                f"{machine.name}> {line}\n{await ask_as_text(machine, line)}" for line in lines
            ]
            refusal = self.refusals.get(machine.name)
            parts += [f"{machine.name}'s latest order: {refusal}"] if refusal else []
        return "\n".join(parts)

    # ---------------------------------------------------------------- final checks

    async def finish(self, within_s: float = HEALTHY_WITHIN_S) -> float:
        """Stop trading, wait for equal and final books, check the outcome, and stop the peers.

        Returns the seconds until convergence. Raises AssertionError unless every acknowledged order
        is accounted for, all ledgers are equal, and each store replays to the root that its peer
        reported. Without witnesses, the latest trades must be equal, and no peer may have diverged.
        """
        for machine in [*self._traders]:
            self.stop_trading(machine)
        start_s, statuses = trio.current_time(), dict[Machine, Answer]()
        with trio.move_on_after(within_s):
            while not self._are_equal(statuses.values()):
                await trio.sleep(POLL_S)
                statuses = {machine: await machine.ask("status") for machine in self.running}
        if not self._are_equal(statuses.values()):
            raise Violation(f"not converged after {within_s:g} s:\n{await self.diagnostics()}")
        took_s = trio.current_time() - start_s
        forked = [machine.name for machine, status in statuses.items() if status["fork_proofs"]]
        assert not forked, f"{forked} hold a fork proof"
        for machine in self.running:
            await self.sweep(machine)
        self.history.check_trades(await self._find_open())
        for symbol in self.symbols if self.has_witnesses else ():
            pages = [await _read_ledger(machine, symbol) for machine in self.running]
            self.history.check_ledgers(symbol, pages)
        if not self.has_witnesses:
            await self._check_tentative_trades()
            self._check_no_divergence()
        for machine in self.machines:
            await machine.stop()
        check_stores({machine.peer: status["root"] for machine, status in statuses.items()})
        for log in self.folder.glob("*.log"):
            assert "Traceback" not in log.read_text(), f"{log} contains a traceback"
        return took_s

    async def _check_tentative_trades(self) -> None:
        for symbol in self.symbols:
            first, *others = [await read_trades(machine, symbol) for machine in self.running]
            assert all(trades == first for trades in others), f"the trades of {symbol} differ"

    def _check_no_divergence(self) -> None:
        """Read the logs, which also cover the processes that were killed."""
        for machine in self.machines:
            for line in machine.log.read_text().splitlines():
                assert not any(text in line for text in DIVERGENCE_TEXTS), f"{machine.name}: {line}"

    def _are_equal(self, statuses: Collection[Answer]) -> bool:
        roots = {(status["root"], status["frontier_root"]) for status in statuses}
        is_final = all(status["all_final"] for status in statuses) or not self.has_witnesses
        return len(roots) == 1 and is_final

    async def _find_open(self) -> dict[str, Decimal]:
        """Return the filled quantity of each order without a final outcome.

        Raises ``Violation`` if an acknowledged order is unknown to every peer.
        """
        filled, lost = dict[str, Decimal](), []
        for order_id in self.history.unfinished:
            if order := await self._find(order_id):
                filled[order_id] = Decimal(order["filled"])
            elif not (self.history.is_filled(order_id) or self.history.may_be_pruned(order_id)):
                lost.append(f"{self.history.latest[order_id]:9} {order_id}")
        if lost:
            orders = "\n".join(lost)
            raise Violation(
                f"{len(lost)} acknowledged orders are lost; their last states:\n{orders}"
            )
        return filled

    async def _find(self, order_id: str) -> Answer | None:
        for machine in self.running:
            with suppress(gb.UsageError):
                order: Answer = (await machine.ask(f"order {order_id}"))["order"]
                return order
        return None


async def read_trades(machine: Machine, symbol: str) -> list[tuple[str, ...]]:
    """Return a market's latest trades, without the fields that depend on the reader."""
    trades = (await machine.ask(f"trades {LEDGER_PAGE} in {symbol}"))["trades"]
    return [tuple(trade[name] for name in TRADE_FIELDS) for trade in trades]


async def _read_ledger(machine: Machine, symbol: str) -> Answer:
    """Return a market's whole ledger as one page."""
    whole = page = await machine.ask(f"ledger {LEDGER_PAGE} in {symbol}")
    while len(page["trades"]) == LEDGER_PAGE:
        page = await machine.ask(f"ledger {LEDGER_PAGE} in {symbol} from {page['next']}")
        whole["trades"] += page["trades"]
    return whole


async def ask_as_text(machine: Machine, line: str) -> str:
    """Return the text that `gossipbook ask` prints for a command, or its error."""
    try:
        reply = await trio.to_thread.run_sync(exchange, str(machine.store), line)
    except gb.UsageError as error:
        return str(error)
    return reply.get("error") or "\n".join(text for text, _ in reply["lines"])


@asynccontextmanager
async def open_club(
    folder: Path,
    software: Path = TODAY,
    *,
    has_witnesses: bool = True,
    default: Condition = CLEAR,
    orders_per_s: float = 2.0,
    checkpoint_every: int = 2048,
    seed: int = 0,
) -> AsyncIterator[Club]:
    """Run five trading peers, of which all or none are witnesses. Kills the processes on exit."""
    async with trio.open_nursery() as nursery:
        club = Club(folder, nursery, default, orders_per_s=orders_per_s, seed=seed)
        club.has_witnesses = has_witnesses
        try:
            await _start_founders(club, software, checkpoint_every)
            nursery.start_soon(club.watch)
            yield club
        finally:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                for machine in club.machines:
                    await machine.kill()


async def _start_founders(club: Club, software: Path, checkpoint_every: int) -> None:
    club.machines = [await club.new_machine(name, software) for name in FOUNDERS]
    members = {
        machine.name: gb.Keypair.load_or_create(machine.key).peer_id for machine in club.machines
    }
    terms: dict[str, object] = {"members": members, "witnesses": []}
    if club.has_witnesses:
        terms |= {"witnesses": [*members.values()], "checkpoint_every": checkpoint_every}
    first, *others = club.machines
    await first.create_network("club", MARKETS, terms)
    for machine in others:
        shutil.copy(first.network, machine.network)
    await first.start("--alone")
    async with trio.open_nursery() as nursery:
        for machine in others:
            nursery.start_soon(club.start, machine)
    for machine in club.machines:
        club.trade(machine)
