"""Friends who trade with each other all the time, whatever becomes of their machines.

Each trader writes one order after the other, with a client id that rises. If the order is refused,
or the process dies before it answers, the same line is written again, until it is acknowledged.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from decimal import Decimal
from functools import partial
from pathlib import Path
from random import Random

import trio
from e2e.conditions import CLEAR, Way, Ways
from e2e.history import Broken, Ledger
from e2e.machines import TODAY, Answer, Machine
from e2e.proxy import FaultProxy

import gossipbook as gb
from gossipbook.cli.demo.processes import ProcessFailed, check_stores
from gossipbook.cli.prompt.control_socket import exchange

FIRST = ("alice", "bob", "carol", "dave", "erin")
MARKETS = "TEA", "RICE"
WELL_WITHIN_S = 60.0
LOOK_S = 0.25
SWEEP_S = 3.0
SWEPT = 500
"""More than happens between two sweeps, also after a stall."""
LEDGER_PAGE = 10_000


class Club:
    """The machines, their traders, and what these were told. ``founded`` makes one."""

    def __init__(
        self, folder: Path, nursery: trio.Nursery, usual: Way, *, orders_per_s: float, seed: int
    ) -> None:
        self.folder = folder
        self.ways = Ways(usual)
        self.has_witnesses = True
        self.machines: list[Machine] = []
        self.symbols = [*MARKETS]
        self.ticks = defaultdict[str, Decimal](lambda: Decimal(1))
        self.ledger = Ledger()
        self.refusals: dict[str, str] = {}
        """What each trader was told last instead of an acknowledgement."""
        self._nursery = nursery
        self._orders_per_s = orders_per_s
        self._seed = seed
        self._traders: dict[Machine, trio.CancelScope] = {}
        self._client_ids = defaultdict[Machine, Iterator[int]](partial(itertools.count, 1))

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.runs]

    async def buy(self, name: str, software: Path = TODAY) -> Machine:
        """A new machine, with an empty disk and no key, which does not belong to the club yet."""
        proxy = FaultProxy(name, self.ways, pids=self._pids, seed=self._seed)
        await self._nursery.start(proxy.run)
        return Machine(self.folder, proxy, software)

    def _pids(self) -> dict[str, int]:
        return {machine.name: machine.peer.process.pid for machine in self.running}

    async def start(self, machine: Machine, *options: str) -> None:
        """The same command each time, as it stands in a service file."""
        others = [other.proxy.address for other in self.machines if other is not machine]
        await machine.start("--join", *others, *options)

    # ---------------------------------------------------------------- the network between them

    def isolate(self, group: Sequence[Machine], way: Way) -> None:
        """Put this way between the group and all others."""
        others = [machine.name for machine in self.machines if machine not in group]
        self.ways.set_both(way, [machine.name for machine in group], others)

    def cut(self, machine: Machine) -> None:
        """Break every connection of a machine, whoever dialled."""
        machine.proxy.cut()
        for other in self.machines:
            other.proxy.cut(dialler=machine.name)

    def heal(self) -> None:
        """The usual way everywhere, and all can be dialled."""
        self.ways.heal()
        for machine in self.machines:
            machine.proxy.listen_again()

    # ---------------------------------------------------------------- trading

    def trade(self, machine: Machine) -> None:
        """Let its user place orders from now on."""
        self._traders[machine] = trio.CancelScope()
        self._nursery.start_soon(self._trade, machine, self._traders[machine])

    def retire(self, machine: Machine) -> None:
        """Its user trades no more."""
        self._traders.pop(machine).cancel()

    async def _trade(self, machine: Machine, scope: trio.CancelScope) -> None:
        with scope:
            for client_id in self._client_ids[machine]:
                random = Random(f"{self._seed} {machine.name} {client_id}")
                side, amount = random.choice(["buy", "sell"]), random.randint(1, 9)
                price, symbol = random.randint(95, 105), random.choice(self.symbols)
                line = f"{side} {amount} {price} in {symbol} id {client_id}"
                while not await self._place(machine, client_id, line):
                    await trio.sleep(LOOK_S)
                await trio.sleep(random.expovariate(self._orders_per_s))

    async def _place(self, machine: Machine, client_id: int, line: str) -> bool:
        """Whether the order was acknowledged."""
        try:
            order = (await machine.ask(line))["order"]
        except ProcessFailed:
            return False
        except gb.UsageError as error:
            self.refusals[machine.name] = str(error)
            return False
        self.refusals.pop(machine.name, None)
        self.ledger.acknowledge(order["id"].split("/")[1], client_id, order)
        return True

    async def watch(self) -> None:
        """Write down what the peers tell their users, for ever."""
        while True:
            for machine in self.running:
                with suppress(ProcessFailed, gb.UsageError):
                    await self.sweep(machine)
                await trio.sleep(SWEEP_S / len(self.machines))
            await trio.sleep(LOOK_S)

    async def sweep(self, machine: Machine) -> None:
        """Write down what a peer tells its user about orders and trades."""
        orders = await machine.ask(f"orders all {SWEPT}")
        self.ledger.note_orders(machine.name, orders["orders"])
        for symbol in self.symbols:
            trades = await machine.ask(f"trades {SWEPT} in {symbol}")
            self.ledger.note_trades(trades["trades"])

    # ---------------------------------------------------------------- is all well?

    async def until_well(self, within_s: float = WELL_WITHIN_S) -> float:
        """How many seconds it takes until each running peer can sign, is linked, knows the books,
        and tells of new seals if there are witnesses. Raises Broken with all that the peers say."""
        start_s, before = trio.current_time(), dict[Machine, int]()
        with trio.move_on_after(within_s):
            for machine in self.running:
                while not await self._is_well(machine, before):
                    await trio.sleep(LOOK_S)
            return trio.current_time() - start_s
        raise Broken(f"not well after {within_s:g} s:\n{await self.tell()}")

    async def _is_well(self, machine: Machine, before: dict[Machine, int]) -> bool:
        status = await machine.ask("status")
        seals = before.setdefault(machine, status["seals"])
        is_final = status["seals"] > seals and not status["finality_stalled"]
        is_current = status["can_sign"] and status["caught_up"] and status["links"] > 0
        return is_current and (is_final or not self.has_witnesses)

    async def tell(self, machines: Iterable[Machine] = ()) -> str:
        """All that a user sees who asks what is wrong, at some peers or at all."""
        told = []
        for machine in machines or self.running:
            lines = ("status", "members", "health")
            told += [f"{machine.name}> {line}\n{await say(machine, line)}" for line in lines]
            refusal = self.refusals.get(machine.name)
            told += [f"{machine.name}'s latest order: {refusal}"] if refusal else []
        return "\n".join(told)

    # ---------------------------------------------------------------- the end

    async def end(self, within_s: float = WELL_WITHIN_S) -> float:
        """Let all friends stop trading, and then their peers: how many seconds it takes until these
        have equal books, all of it final. Every order that was acknowledged has to be accounted
        for, all ledgers have to be equal, and the stores have to amount to what the peers told.
        Raises AssertionError."""
        for machine in [*self._traders]:
            self.retire(machine)
        start_s, told = trio.current_time(), dict[Machine, Answer]()
        with trio.move_on_after(within_s):
            while not self._are_equal(told.values()):
                await trio.sleep(LOOK_S)
                told = {machine: await machine.ask("status") for machine in self.running}
        if not self._are_equal(told.values()):
            raise Broken(f"not settled after {within_s:g} s:\n{await self.tell()}")
        took_s = trio.current_time() - start_s
        forked = [machine.name for machine, status in told.items() if status["fork_proofs"]]
        assert not forked, f"{forked} hold proof that a key has two histories"
        for machine in self.running:
            await self.sweep(machine)
        self.ledger.check_trades(await self._find_open())
        for symbol in self.symbols if self.has_witnesses else ():
            pages = [await _read_ledger(machine, symbol) for machine in self.running]
            self.ledger.check_ledgers(symbol, pages)
        for machine in self.machines:
            await machine.stop()
        check_stores({machine.peer: status["root"] for machine, status in told.items()})
        for log in self.folder.glob("*.log"):
            assert "Traceback" not in log.read_text(), f"an exception is in {log}"
        return took_s

    def _are_equal(self, told: Collection[Answer]) -> bool:
        roots = {(status["root"], status["frontier_root"]) for status in told}
        is_final = all(status["all_final"] for status in told) or not self.has_witnesses
        return len(roots) == 1 and is_final

    async def _find_open(self) -> dict[str, Decimal]:
        """How much is filled of each order that has not ended. Raises Broken for one that nobody
        knows."""
        filled, lost = dict[str, Decimal](), []
        for order_id in self.ledger.unfinished:
            if order := await self._find(order_id):
                filled[order_id] = Decimal(order["filled"])
            elif not self.ledger.is_forgotten(order_id):
                lost.append(f"{self.ledger.latest[order_id]:9} {order_id}")
        if lost:
            told = "\n".join(lost)
            raise Broken(f"{len(lost)} acknowledged orders are lost, and were last told as\n{told}")
        return filled

    async def _find(self, order_id: str) -> Answer | None:
        for machine in self.running:
            with suppress(gb.UsageError):
                order: Answer = (await machine.ask(f"order {order_id}"))["order"]
                return order
        return None


async def _read_ledger(machine: Machine, symbol: str) -> Answer:
    """A market's whole ledger, as one page."""
    whole = page = await machine.ask(f"ledger {LEDGER_PAGE} in {symbol}")
    while len(page["trades"]) == LEDGER_PAGE:
        page = await machine.ask(f"ledger {LEDGER_PAGE} in {symbol} from {page['next']}")
        whole["trades"] += page["trades"]
    return whole


async def say(machine: Machine, line: str) -> str:
    """What `gossipbook ask` prints, as a person reads it; also if it fails."""
    try:
        reply = await trio.to_thread.run_sync(exchange, str(machine.store), line)
    except gb.UsageError as error:
        return str(error)
    return reply.get("error") or "\n".join(text for text, _ in reply["lines"])


@asynccontextmanager
async def founded(
    folder: Path,
    software: Path = TODAY,
    *,
    has_witnesses: bool = True,
    usual: Way = CLEAR,
    orders_per_s: float = 2.0,
    seed: int = 0,
) -> AsyncIterator[Club]:
    """Five friends who trade, and all decide what is final, or nobody does. At the end all
    processes are gone."""
    async with trio.open_nursery() as nursery:
        club = Club(folder, nursery, usual, orders_per_s=orders_per_s, seed=seed)
        club.has_witnesses = has_witnesses
        try:
            await _found(club, software)
            nursery.start_soon(club.watch)
            yield club
        finally:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                for machine in club.machines:
                    await machine.kill()


async def _found(club: Club, software: Path) -> None:
    club.machines = [await club.buy(name, software) for name in FIRST]
    members = {one.name: gb.Keypair.load_or_create(one.key).peer_id for one in club.machines}
    witnesses = None if club.has_witnesses else []
    markets = [gb.Market(symbol) for symbol in MARKETS]
    genesis = gb.Genesis("club", markets, members, witnesses=witnesses, checkpoint_every=2048)
    for machine in club.machines:
        genesis.save(machine.network)
    first, *others = club.machines
    await first.start("--alone")
    async with trio.open_nursery() as nursery:
        for machine in others:
            nursery.start_soon(club.start, machine)
    for machine in club.machines:
        club.trade(machine)
