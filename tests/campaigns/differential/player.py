"""Plays a program on one release in virtual time, and records its results as plain values."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from math import inf
from types import ModuleType
from typing import Any, NamedTuple

import trio
from campaigns.differential.programs import (
    DEADLINE_LEAD_S,
    NAMES,
    READ_AT_S,
    TURN_S,
    Amend,
    AwaitClose,
    Ban,
    BillRound,
    Cut,
    Heal,
    Listing,
    Order,
    Program,
    Retry,
    Sleep,
    Step,
    Stop,
    Who,
)
from support.trio_peers import PeerTasks
from support.virtual_time import run_in_virtual_time

from gossipbook.errors import GossipbookError

EPOCH = datetime(2026, 1, 1, tzinfo=UTC)
"""The time at which a ``MockClock`` starts."""
FIRST_TURN_S = 1
PAUSE_S = 0.1
"""The pause in which both peers see a step's effect."""


class Place(NamedTuple):
    """Where a program has obtained a result."""

    turn: int
    step: int | None
    """The index of a step in the turn; None for the reads at its end."""
    name: str


Results = dict[Place, Any]
"""In the order of time, except that those of background tasks come last."""


def play(program: Program, release: ModuleType) -> Results:
    async def main() -> Results:
        async with trio.open_nursery() as nursery:
            results = await _Player(program, release, nursery).play()
            nursery.cancel_scope.cancel()
        return results

    trio._core._run._r.seed(0)
    return run_in_virtual_time(main)


class _Player:
    def __init__(self, program: Program, release: Any, nursery: trio.Nursery) -> None:
        self._program, self._gb = program, release
        self._keys = {
            who: release.Keypair.from_seed(bytes([number]) * 32)
            for number, who in enumerate(NAMES, 1)
        }
        members = {who: key.peer_id for who, key in self._keys.items()}
        tea = release.Market("TEA", closes=_time_of(program.closes))
        self._genesis = release.Genesis("club", [tea], members, witnesses=[members["host"]])
        self._network = release.MemoryNetwork(link=release.Link(latency=(0.002, 0.002)), seed=1)
        self._stores = {who: release.MemoryStore() for who in NAMES}
        self._peers = PeerTasks(nursery)
        self._tasks: dict[Who, trio.Nursery] = {}
        self._orders: dict[Who, list[Any]] = {who: [] for who in NAMES}  # by client id, from 1
        self._latest_ids: dict[Who, Any] = {}
        self._task_results: Results = {}
        self._bill_starts: dict[str, int] = {}
        self._linked_from_turn: float = 0
        """The first turn whose reads find the guest linked again; infinite during a cut."""

    async def play(self) -> Results:
        results: Results = {}
        for who in NAMES:
            await self._peer(who)
        for turn, steps in enumerate(self._program.turns):
            start_s = FIRST_TURN_S + turn * TURN_S
            await trio.sleep_until(start_s)
            for index, step in enumerate(steps):
                try:
                    outcome = await self._take(step, turn, index)
                except GossipbookError as error:
                    outcome = {"error": type(error).__name__}
                for name, value in {"error": None, **outcome}.items():
                    results[Place(turn, index, name)] = value
                is_hurried = isinstance(step, Listing) and step.next_step_s is not None
                await trio.sleep(step.next_step_s if is_hurried else PAUSE_S)
            results[Place(turn, None, "is on time")] = trio.current_time() < start_s + READ_AT_S
            await trio.sleep_until(start_s + READ_AT_S)
            for who in self._readers(turn):
                for name, value in (await self._read(self._peers.running[who])).items():
                    results[Place(turn, None, f"{who}: {name}")] = value
        return results | self._task_results

    # ---------------------------------------------------------------- steps

    async def _take(self, step: Step, turn: int, index: int) -> dict[str, Any]:
        match step:
            case Order(who):
                self._orders[who].append(self._order(step))
                return await self._place(who, self._orders[who][-1])
            case Retry(who, is_same) if self._orders[who]:
                order = self._orders[who][-1]
                side = "buy" if order.side == "sell" else "sell"
                return await self._place(who, order if is_same else replace(order, side=side))
            case Amend(who) if who in self._latest_ids:
                return await self._amend(step, turn)
            case Listing():
                await self._list(step)
            case AwaitClose(who):
                await self._peer(who)
                place = Place(turn, index, "closed in turn")
                self._task_results[place] = None
                self._tasks[who].start_soon(self._await_close, step, place)
            case Stop(who) if who in self._peers.running:
                await self._stop(who)
            case BillRound(symbol):
                guest, place = await self._peer("guest"), Place(turn, index, "bill")
                self._task_results[place] = None
                self._tasks["guest"].start_soon(self._bill_round, guest, symbol, place)
            case Sleep(duration_s):
                await trio.sleep(duration_s)
            case Cut():
                await self._peer("guest")
                self._network.partition(["guest"])
                self._linked_from_turn = inf
            case Heal():
                self._network.heal()
                self._linked_from_turn = turn + 1
            case Ban(how):
                await self._ban(how)
        return {}

    def _order(self, step: Order) -> Any:
        _, symbol, side, price, quantity, kind, expires = step
        if kind == "market":
            return self._gb.MarketOrder(symbol, side, quantity=quantity)
        terms = {"post_only": True} if kind == "post only" else {"time_in_force": kind}
        terms["expires"] = timedelta(hours=1) if expires == "in an hour" else _time_of(expires)
        return self._gb.LimitOrder(symbol, side, price=price, quantity=quantity, **terms)

    async def _place(self, who: Who, order: Any) -> dict[str, Any]:
        peer = await self._peer(who)
        if who == "guest" and self._linked_from_turn == inf:
            await peer.submit(order, client_id=len(self._orders[who]))
            return {}
        result = await peer.place(order, client_id=len(self._orders[who]), retry=True)
        is_repeated = self._latest_ids.get(who) == result.order.order_id
        self._latest_ids[who] = result.order.order_id
        return {"is repeated": is_repeated, **dict(_fields_of(result.order))}

    async def _amend(self, step: Amend, turn: int) -> dict[str, Any]:
        peer, order_id = await self._peer(step.who), self._latest_ids[step.who]
        command = {
            "cancel": self._gb.CancelOrder(order_id),
            "price": self._gb.ReplaceOrder(order_id, price=10),
            "expiry": self._gb.ReplaceOrder(order_id, expires=_time_of(turn + 2)),
        }[step.how]
        await peer.wait_until_final(await peer.submit(command))
        return dict(_fields_of(peer.order(order_id)))

    async def _list(self, step: Listing) -> None:
        gb, host = self._gb, await self._peer("host")
        terms = {"opens": _time_of(step.opens)}
        terms["closes"] = gb.HALTED if step.closes == "halt" else _time_of(step.closes)
        if step.lots:
            terms["funds"] = gb.Funds(step.lots, 11 * step.lots)
        if step.tick_size:
            terms["tick_size"] = step.tick_size
        change = gb.ListMarket(gb.Market(step.symbol, **terms), clear=step.clear)
        await host.approve(change, wait=step.next_step_s is None)

    async def _ban(self, how: str) -> None:
        host, stranger = await self._peer("host"), self._gb.Keypair.from_seed(bytes(32)).peer_id
        change = self._gb.Remove(stranger) if how == "remove" else self._gb.Demote(stranger)
        await host.approve(change, wait=True)

    async def _await_close(self, step: AwaitClose, place: Place) -> None:
        await self._peers.running[step.who].wait_until_closed(step.symbol)
        turn = int((trio.current_time() - FIRST_TURN_S) // TURN_S)
        is_redialling = step.who == "guest" and turn + 1 == self._linked_from_turn
        self._task_results[place] = turn + 1 if is_redialling else turn

    async def _bill_round(self, guest: Any, symbol: str, place: Place) -> None:
        await guest.wait_until_closed(symbol)
        start = self._bill_starts.get(symbol, 0)
        bill = await guest.bill(symbol, start)
        self._bill_starts[symbol] = (await guest.ledger(symbol, start)).next
        self._task_results[place] = bill.quantity, bill.cash

    # ---------------------------------------------------------------- peers

    async def _peer(self, who: Who) -> Any:
        """Return a peer, which is started and caught up first if it is stopped."""
        if who not in self._peers.running:
            await self._peers.begin(who, self._open(who))
            if who == "guest":
                await self._peers.running[who].wait_until_caught_up()
        return self._peers.running[who]

    async def _stop(self, who: Who) -> None:
        """The guest stops with the host, since releases redial at different times."""
        await self._peers.close(who)
        if who == "host":
            if "guest" in self._peers.running:
                await self._peers.close("guest")
            await self._peer("host")

    @asynccontextmanager
    async def _open(self, who: Who) -> AsyncIterator[Any]:
        options = {"alone": True} if who == "host" else {"bootstrap": ["host"]}
        opening = self._gb.open_peer(
            self._genesis,
            self._keys[who],
            transport=self._network.transport(who),
            store=self._stores[who],
            seed=1,
            **options,
        )
        async with opening as peer, trio.open_nursery() as self._tasks[who]:
            yield peer
            self._tasks[who].cancel_scope.cancel()

    def _readers(self, turn: int) -> list[str]:
        """Return the peers whose reads in this turn do not depend on the time of a redial."""
        if self._linked_from_turn == inf:
            return ["host"]
        return sorted(self._peers.running) if turn >= self._linked_from_turn else []

    async def _read(self, peer: Any) -> dict[str, Any]:
        read = {}
        for market in peer.genesis.markets:
            symbol = market.symbol
            position = peer.position(symbol, final=True)
            bill = await peer.bill(symbol)
            trades = await peer.ledger(symbol)
            values = {
                "terms": (market.tick_size, _turn_of(market.opens), _turn_of(market.closes)),
                "depth": [[tuple(level) for level in side] for side in peer.depth(symbol)],
                "ledger": [(trade.taker_side, trade.price, trade.quantity) for trade in trades],
                "position": (position.quantity, position.cash),
                "bill": (bill.quantity, bill.cash),
                "available": (funds := peer.available(symbol)) and tuple(funds),
            }
            orders = [*peer.orders(symbol), *peer.orders(symbol, closed=True)]
            for number, order in enumerate(sorted(orders, key=lambda order: order.order_id.seq)):
                values |= {f"order {number} {name}": value for name, value in _fields_of(order)}
            read |= {f"{symbol} {name}": value for name, value in values.items()}
        return read


def _fields_of(order: Any) -> Iterator[tuple[str, Any]]:
    """Yield an order's status. Ids are left out: releases sign different entries of their own."""
    yield "status", (order.state, order.reason, order.price, order.quantity, order.filled)
    yield "expires" if order.state == "open" else "last expiry", _turn_of(order.expires)


def _time_of(turn: int | None) -> datetime | None:
    if turn is None:
        return None
    return EPOCH + timedelta(seconds=FIRST_TURN_S + turn * TURN_S - DEADLINE_LEAD_S)


def _turn_of(time: datetime | None) -> int | None:
    """Return the turn that a time belongs to, which begins with its deadlines."""
    if time is None:
        return None
    return int(((time - EPOCH).total_seconds() - FIRST_TURN_S + DEADLINE_LEAD_S) // TURN_S)
