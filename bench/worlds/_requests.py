"""Requests to a live peer in a process of its own.

Each public coroutine of ``PeerRequests`` is a request; its result, which JSON can carry, is the
answer. Times are those of ``time.monotonic``, the one clock that all processes of a machine share
(trio's has an offset of its own).
"""

from __future__ import annotations

import gc
import json
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from hashlib import sha256
from importlib import import_module
from itertools import islice
from math import inf
from time import monotonic, process_time
from typing import Any

import trio

import gossipbook as gb
from bench.worlds._platform import peak_memory_bytes
from gossipbook.randomness import SeededRandom

Answer = dict[str, Any]
POLL_S = 0.002


def keypair_of(name: str) -> gb.Keypair:
    """The key of the peer of that name, the same in every run."""
    return gb.Keypair.from_seed(sha256(b"peer process " + name.encode()).digest())


class PeerRequests:
    """The requests to a peer. The first is ``open``."""

    def __init__(
        self, name: str, genesis: gb.Genesis, store: str | None, nursery: trio.Nursery
    ) -> None:
        self.peer_id = keypair_of(name).peer_id
        self._name, self._genesis, self._store, self._nursery = name, genesis, store, nursery
        self._peer: gb.Peer | None = None
        self._leaving, self._left = trio.Event(), trio.Event()
        self._trading: _Submits | None = None
        self._changes: list[tuple[float, str, str, str]] = []
        self._events: list[str] = []
        self._seen_s: dict[str, float] = {}

    async def ask(self, what: str, **arguments: Any) -> Any:
        """As ``PeerProcess.ask``, without a process."""
        return await getattr(self, what)(**arguments)

    async def ready(self) -> Answer:
        """Answer that the process is ready."""
        return {}

    async def open(
        self,
        *,
        listen: str | None = None,
        advertise: str | None = None,
        transport: Any = None,
        **options: Any,
    ) -> Answer:
        """Open the peer: over TLS, unless there is a transport, or neither ``listen`` nor
        ``bootstrap``. ``options`` are those of ``open_peer``."""
        if self._peer is not None:
            raise ValueError(f"{self._name} has opened its peer already; start another process")
        if listen is not None or options.get("bootstrap"):
            transport = transport or gb.TlsTransport(listen, advertise=advertise)
        began_s = monotonic()
        keypair, options = keypair_of(self._name), {"store": self._store, **options}
        opening = gb.open_peer(self._genesis, keypair, transport=transport, **options)
        peer = await self._nursery.start(self._live, opening)
        times = {"began_s": began_s, "opened_s": monotonic()}  # it has listened since ``opened_s``
        held = {"entries": peer.entry_count, "damage": list(peer.damage)}
        return {"address": peer.address, **times, **held}

    async def leave(self) -> Answer:
        """Say goodbye and close the peer; reading goes on working."""
        self._leaving.set()
        if self._peer is not None:
            await self._left.wait()
        return {}

    async def call(self, *, function: str, **arguments: Any) -> Any:
        """Call a coroutine function of a world: ``history:place`` is ``place`` in ``history.py``.
        Its first argument is the peer, or None if none is open."""
        module, _, name = function.partition(":")
        called = getattr(import_module(f"bench.worlds.{module}"), name)
        return await called(self._peer, **arguments)

    async def submit(
        self,
        *,
        count: int,
        batch: int = 1,
        orders_per_s: float | None = None,
        start_s: float = 0.0,
        until_final: bool = False,
        seed: int = 1,
    ) -> Answer:
        """Submit ``count`` random orders, ``batch`` in each submit: one submit after the other, or
        from ``start_s`` on at a fixed rate, without waiting for earlier ones.

        With ``until_final``, return when all are final, with the time that each took.
        """
        submits = self._submits(batch, seed, until_final=until_final)
        await submits.flow(orders_per_s, start_s or monotonic(), count)
        return submits.result()

    async def trade(self, *, orders_per_s: float, batch: int = 1, seed: int = 1) -> Answer:
        """Submit random orders at a fixed rate until ``rest``; answers at once. Each acknowledged
        entry is reported (``PeerProcess.acknowledged``)."""
        if self._trading is not None:
            raise ValueError("this peer trades already; ask it to rest first")
        self._trading = self._submits(batch, seed, tell=True)
        self._nursery.start_soon(self._trading.flow, orders_per_s, monotonic(), inf)
        return {}

    async def rest(self) -> Answer:
        """Stop trading. Answers like ``submit``, when every submit has returned."""
        if self._trading is None:
            raise ValueError("this peer does not trade; ask it to trade first")
        trading, self._trading = self._trading, None
        await trading.stop()
        return trading.result()

    def _submits(self, batch: int, seed: int, **options: Any) -> _Submits:
        return _Submits(self.peer, random_orders(self.peer, seed), batch, **options)

    async def watch(self) -> Answer:
        """From now on, note when each command's first event comes out of a subscription."""
        await self._nursery.start(self._watch)
        return {}

    async def seen(self, *, count: int) -> Answer:
        """Answer when ``watch`` has noted ``count`` commands: {"AUTHOR:SEQ:INDEX": time}."""
        while len(self._seen_s) < count:
            await trio.sleep(POLL_S)
        return {"seen_s": self._seen_s}

    async def hold(self, *, entries: int = 0, frontier: dict[str, int] | None = None) -> Answer:
        """Answer when the peer holds so many entries, in all and of each author in ``frontier``,
        and then has settled its books: with both moments, and the processor time until the
        second."""
        replica = self.peer.replica
        lengths = {
            gb.PeerId(bytes.fromhex(one)): length for one, length in (frontier or {}).items()
        }
        while replica.entry_count < entries or any(
            replica.frontier.get(author).length < length for author, length in lengths.items()
        ):
            await trio.sleep(POLL_S)
        held_s, roots = monotonic(), self._roots()
        while replica.needs_settling:  # a read does not hurry an expensive replay
            await trio.sleep(POLL_S)
            roots = self._roots()
        return {**roots, "held_s": held_s, "processor_s": process_time()}

    async def status(self) -> Answer:
        """The state of the peer: entries, books, links and their history, processor time and
        memory."""
        peer = self.peer
        statistics = peer.statistics()
        return {
            **self._roots(),
            "commands": statistics.applied_commands - statistics.undone_commands,
            "undone_commands": statistics.undone_commands,
            "sent_bytes": statistics.gossip.total_sent_bytes,
            "proofs": len(peer.proofs()),
            "frontier": {head.author.hex(): head.length for head in peer.replica.frontier.heads()},
            "peers": [peer_id.hex() for peer_id in peer.peers()],
            "changes": self._changes,  # (time, "up" or "down", peer id, reason)
            "events": self._events,
            "processor_s": process_time(),
            "peak_memory_bytes": peak_memory_bytes(),
        }

    def _roots(self) -> Answer:
        return {
            "entries": self.peer.entry_count,
            "frontier_root": self.peer.frontier_root.hex(),
            "book_root": self.peer.root.hex(),
            "settled_s": monotonic(),
        }

    @property
    def peer(self) -> gb.Peer:
        if self._peer is None:
            raise ValueError(f"{self._name} has no peer yet; ask it to open first")
        return self._peer

    async def _live(
        self, opening: Any, task_status: trio.TaskStatus[gb.Peer] = trio.TASK_STATUS_IGNORED
    ) -> None:
        async with opening as self._peer, trio.open_nursery() as nursery:
            await nursery.start(self._note_events)
            task_status.started(self.peer)
            await self._leaving.wait()
            nursery.cancel_scope.cancel()
        self._left.set()

    async def _note_events(
        self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        async with self.peer.events(buffer=10_000) as events:
            task_status.started()
            async for event in events:
                if isinstance(event, gb.PeerUp):
                    self._changes.append((monotonic(), "up", event.peer_id.hex(), ""))
                elif isinstance(event, gb.PeerDown):
                    self._changes.append((monotonic(), "down", event.peer_id.hex(), event.reason))
                elif not isinstance(event, gb.CaughtUp | gb.FellBehind):
                    self._events.append(repr(event))

    async def _watch(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with self.peer.subscribe(buffer=100_000) as updates:
            for _ in self.peer.replica.genesis.markets:
                await anext(updates)  # the updates with the history
            task_status.started()
            async for update in updates:
                now_s = monotonic()
                for event in update.events:
                    command = event.command_id
                    name = f"{command.author.hex()}:{command.seq}:{command.index}"
                    self._seen_s.setdefault(name, now_s)


class _Submits:
    """Submits under way, and the results of earlier ones."""

    def __init__(
        self,
        peer: gb.Peer,
        orders: Iterator[gb.LimitOrder],
        batch: int,
        *,
        tell: bool = False,
        until_final: bool = False,
    ) -> None:
        self._peer, self._orders, self._batch = peer, orders, batch
        self._tell, self._until_final = tell, until_final
        self._submits: list[tuple[int, int, float, float]] = []
        self._final_s: list[float] = []
        self._failures: list[str] = []
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

    async def flow(self, orders_per_s: float | None, start_s: float, count: float) -> None:
        """Submit ``count`` orders, or until ``stop``: with a rate, each submit at its time and in a
        task of its own; otherwise one after the other."""
        async with trio.open_nursery() as nursery:
            with self._scope:
                submitted = 0
                while submitted < count:
                    size = int(min(self._batch, count - submitted))
                    if orders_per_s is None:
                        await self._submit(size, monotonic())
                    else:
                        due_s = start_s + submitted / orders_per_s
                        await trio.sleep(max(0.0, due_s - monotonic()))
                        nursery.start_soon(self._submit, size, due_s)
                    submitted += size
        self._stopped.set()

    async def stop(self) -> None:
        """Submit nothing more, and return when all submits have returned."""
        self._scope.cancel()
        await self._stopped.wait()

    async def _submit(self, size: int, due_s: float) -> None:
        try:
            receipt = (await self._peer.submit(list(islice(self._orders, size))))[0]
        except gb.GossipbookError as error:
            self._failures.append(f"{type(error).__name__}: {error}")
            return
        command = receipt.command_id
        self._submits.append((command.seq, command.index, due_s, monotonic()))
        if self._tell:
            write_line({"acknowledged": receipt.entry_id.hex()})
        if self._until_final:
            await self._peer.wait_until_final(receipt)
            self._final_s.append(monotonic() - due_s)

    def result(self) -> Answer:
        """The results, as JSON can carry them."""
        return {
            "submits": self._submits,  # (seq, index of its first order, due, returned)
            "final_s": self._final_s,
            "failed": Counter(failure.split(":")[0] for failure in self._failures),
            "failures": self._failures[:10],
        }


def random_orders(peer: gb.Peer, seed: int) -> Iterator[gb.LimitOrder]:
    """Limit orders around one price, so that nearly half of them trade when they come in."""
    market, random = peer.replica.genesis.markets[0], SeededRandom(seed).child(peer.peer_id.hex())
    while True:
        yield gb.LimitOrder(
            market.symbol,
            ("buy", "sell")[random.below(2)],
            price=market.ticks_to_price(6_400_000 + random.between(-6_000, 6_000)),
            quantity=market.lots_to_quantity(random.between(1, 9_999)),
        )


# ==================================================================== what worlds share


async def ask_all(peers: Sequence[Any], what: str, **arguments: Any) -> list[Answer]:
    """Ask all peers the same at once; their answers, in order."""
    return await all_of([partial(peer.ask, what, **arguments) for peer in peers])


async def all_of(calls: Sequence[Callable[[], Any]]) -> list[Any]:
    """Make all calls at once; their results, in order."""
    results: list[Any] = [None] * len(calls)

    async def make(at: int) -> None:
        results[at] = await calls[at]()

    async with trio.open_nursery() as nursery:
        for at in range(len(calls)):
            nursery.start_soon(make, at)
    return results


async def open_linked(peers: Sequence[Any], ways: Iterable[Answer] = ()) -> list[str]:
    """Open the peers, linked to each other over TLS or with these options of ``open``. Returns
    their addresses."""
    addresses: list[str] = []
    for peer, way in zip(peers, ways or [{"listen": "127.0.0.1:0"}] * len(peers), strict=True):
        opened = await peer.ask("open", bootstrap=addresses[:], alone=True, **way)
        addresses.append(opened["address"])
    await until_linked(peers)
    return addresses


async def until_linked(peers: Sequence[Any]) -> None:
    """Return when each lists all others."""
    while any(len(one["peers"]) < len(peers) - 1 for one in await ask_all(peers, "status")):
        await trio.sleep(10 * POLL_S)


async def until_equal(peers: Sequence[Any]) -> list[Answer]:
    """The ``status`` of all peers, once they hold the same entries and books."""
    with trio.fail_after(60):
        while True:
            answers = await ask_all(peers, "status")
            if len({(one["frontier_root"], one["book_root"]) for one in answers}) == 1:
                return answers
            await trio.sleep(10 * POLL_S)


def percentile(values: Sequence[float], percent: int) -> float:
    """The value that ``percent`` of the values do not exceed (nearest rank)."""
    return sorted(values)[max(-(-len(values) * percent // 100), 1) - 1]


def collect_rarely() -> None:
    """Run the garbage collector rarely, as ``gossipbook peer`` does, for a peer has many objects
    that live long."""
    gc.set_threshold(50_000, 20, 100)


def write_line(what: Answer) -> None:
    """Write a line unbuffered, so that it arrives even if the process is killed right after."""
    data = (json.dumps(what) + "\n").encode()
    while data:
        data = data[os.write(1, data) :]
