"""The requests that a peer process serves, and helpers that send them to several peers.

Each public coroutine of ``PeerRequests`` is a request, and returns a JSON-serializable answer.
Times come from ``time.monotonic``, which all processes of a machine share; trio's clock has a
per-process offset.
"""

import gc
import json
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from functools import partial
from hashlib import sha256
from importlib import import_module
from itertools import islice
from math import inf
from time import monotonic, process_time
from typing import Any

import trio

import gossipbook as gb
from gossipbook.experiments.worlds._platform import peak_memory_bytes
from gossipbook.randomness import SeededRandom

Answer = dict[str, Any]
POLL_S = 0.002


def keypair_of(name: str) -> gb.Keypair:
    """Return a keypair derived from a peer's name, so that it is the same in every run."""
    return gb.Keypair.from_seed(sha256(b"peer process " + name.encode()).digest())


class PeerRequests:
    """The request handlers of one peer process. Most require an earlier ``open``."""

    def __init__(
        self, name: str, genesis: gb.Genesis, store: str | None, nursery: trio.Nursery
    ) -> None:
        self.peer_id = keypair_of(name).peer_id
        self._name, self._genesis, self._store, self._nursery = name, genesis, store, nursery
        self._peer: gb.Peer | None = None
        self._leaving, self._left = trio.Event(), trio.Event()
        self._trading: _Submitter | None = None
        self._changes: list[tuple[float, str, str, str]] = []
        self._events: list[str] = []
        self._seen_s: dict[str, float] = {}
        self._traded = Decimal(0)

    async def ask(self, operation: str, **arguments: Any) -> Any:
        """Dispatch a request by name: the in-process counterpart of ``PeerProcess.ask``."""
        return await getattr(self, operation)(**arguments)

    async def ready(self) -> Answer:
        """Return immediately. The reply shows the parent that this process is serving requests."""
        return {}

    async def open(
        self,
        *,
        listen: str | None = None,
        advertise: str | None = None,
        transport: Any = None,
        **options: Any,
    ) -> Answer:
        """Open the peer, passing ``options`` to ``open_peer``.

        If ``listen`` or ``bootstrap`` is given without a ``transport``, the peer uses TLS.
        """
        if self._peer is not None:
            raise ValueError(f"{self._name} has already opened its peer; start another process")
        if listen is not None or options.get("bootstrap"):
            transport = transport or gb.TlsTransport(listen, advertise=advertise)
        began_s = monotonic()
        keypair, options = keypair_of(self._name), {"store": self._store, **options}
        opening = gb.open_peer(self._genesis, keypair, transport=transport, **options)
        peer = await self._nursery.start(self._run_peer, opening)
        times = {"began_s": began_s, "opened_s": monotonic()}  # listening since ``opened_s``
        held = {"entries": peer.replica.entry_count, "damage": list(peer.damage)}
        return {"address": peer.address, **times, **held}

    async def leave(self) -> Answer:
        """Close the peer gracefully. Requests that only read still work afterwards."""
        self._leaving.set()
        if self._peer is not None:
            await self._left.wait()
        return {}

    async def call(self, *, function: str, **arguments: Any) -> Any:
        """Call a harness's coroutine function: ``history:place`` is ``place`` in ``history.py``.

        The function receives the peer as its first argument, or None if no peer is open.
        """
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
        """Submit ``count`` random orders in batches of ``batch``.

        With ``orders_per_s``, submit at that rate from ``start_s``, without waiting for earlier
        batches; otherwise submit sequentially. With ``until_final``, call ``place`` instead of
        ``submit``, and measure the time to finality.
        """
        submits = self._submits(batch, seed, until_final=until_final)
        began_cpu_s = process_time()
        await submits.flow(orders_per_s, start_s or monotonic(), count)
        return submits.result() | {"cpu_s": process_time() - began_cpu_s}

    async def start_trading(self, *, orders_per_s: float, batch: int = 1, seed: int = 1) -> Answer:
        """Start submitting random orders at a fixed rate in the background, until ``stop_trading``.

        Each acknowledged entry is reported to ``PeerProcess.acknowledged``.
        """
        if self._trading is not None:
            raise ValueError("the peer is already trading; request stop_trading first")
        self._trading = self._submits(batch, seed, report=True)
        self._nursery.start_soon(self._trading.flow, orders_per_s, monotonic(), inf)
        return {}

    async def stop_trading(self) -> Answer:
        """Stop trading, wait for pending submissions, and return the same results as ``submit``."""
        if self._trading is None:
            raise ValueError("the peer is not trading; request start_trading first")
        trading, self._trading = self._trading, None
        await trading.stop()
        return trading.result()

    def _submits(self, batch: int, seed: int, **options: Any) -> _Submitter:
        return _Submitter(self.peer, random_orders(self.peer, seed), batch, **options)

    async def start_reading(self, *, history: bool = True) -> Answer:
        """Start a subscriber that reads every update, and maintains the traded quantity."""
        await self._nursery.start(self._read, history)
        return {}

    async def watch(self) -> Answer:
        """Start recording when each command's first event reaches a subscriber."""
        await self._nursery.start(self._watch)
        return {}

    async def wait_until_seen(self, *, count: int) -> Answer:
        """Wait until ``watch`` has recorded ``count`` commands, and return the time at which each
        command was seen.
        """
        while len(self._seen_s) < count:
            await trio.sleep(POLL_S)
        return {"seen_s": self._seen_s}

    async def wait_for_entries(
        self, *, entries: int = 0, frontier: dict[str, int] | None = None
    ) -> Answer:
        """Wait until the peer has received and applied the given entries.

        ``entries`` is the total number of entries to wait for, and ``frontier`` is the log length
        to wait for per author. The answer has the time when all were received (``received_s``), the
        time when all were applied (``applied_s``), and the CPU time so far.
        """
        replica = self.peer.replica
        lengths = {
            gb.PeerId(bytes.fromhex(author)): length for author, length in (frontier or {}).items()
        }
        while replica.entry_count < entries or any(
            replica.frontier.get(author).length < length for author, length in lengths.items()
        ):
            await trio.sleep(POLL_S)
        received_s, roots = monotonic(), self._roots()
        while replica.has_pending_work:  # a read does not force an expensive replay
            await trio.sleep(POLL_S)
            roots = self._roots()
        return {**roots, "received_s": received_s, "cpu_s": process_time()}

    async def status(self) -> Answer:
        """Return the peer's entry counts, roots, links, link history, CPU time and peak memory."""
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
            "traded": str(self._traded),  # according to ``start_reading``
            "cpu_s": process_time(),
            "peak_memory_bytes": peak_memory_bytes(),
        }

    def _roots(self) -> Answer:
        return {
            "entries": self.peer.entry_count,
            "frontier_root": self.peer.frontier_root.hex(),
            "book_root": self.peer.root.hex(),
            "applied_s": monotonic(),
        }

    @property
    def peer(self) -> gb.Peer:
        if self._peer is None:
            raise ValueError(f"{self._name} has no peer yet; request open first")
        return self._peer

    async def _run_peer(
        self, opening: Any, task_status: trio.TaskStatus[gb.Peer] = trio.TASK_STATUS_IGNORED
    ) -> None:
        async with opening as self._peer, trio.open_nursery() as nursery:
            await nursery.start(self._record_events)
            task_status.started(self.peer)
            await self._leaving.wait()
            nursery.cancel_scope.cancel()
        self._left.set()

    async def _record_events(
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

    async def _read(
        self, history: bool, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        async with self.peer.subscribe(history=history, buffer=100_000) as updates:
            task_status.started()
            async for update in updates:
                self._traded += _traded(update.events) - _traded(update.undone)

    async def _watch(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with self.peer.subscribe(buffer=100_000) as updates:
            for _ in self.peer.replica.genesis.markets:
                await anext(updates)  # skip each market's initial update
            task_status.started()
            async for update in updates:
                now_s = monotonic()
                for event in update.events:
                    command = event.command_id
                    name = f"{command.author.hex()}:{command.seq}:{command.index}"
                    self._seen_s.setdefault(name, now_s)


class _Submitter:
    """A load generator that submits orders to a peer and collects their timings."""

    def __init__(
        self,
        peer: gb.Peer,
        orders: Iterator[gb.LimitOrder],
        batch: int,
        *,
        report: bool = False,
        until_final: bool = False,
    ) -> None:
        self._peer, self._orders, self._batch = peer, orders, batch
        self._report, self._until_final = report, until_final
        self._submits: list[tuple[int, int, float, float]] = []
        self._final_s: list[float] = []
        self._failures: list[str] = []
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

    async def flow(self, orders_per_s: float | None, start_s: float, count: float) -> None:
        """Submit ``count`` orders, or fewer if ``stop`` is called.

        With ``orders_per_s``, each submission starts on schedule in its own task; otherwise
        submissions are sequential.
        """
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
        """Stop submitting, and wait for the pending submissions."""
        self._scope.cancel()
        await self._stopped.wait()

    async def _submit(self, size: int, due_s: float) -> None:
        orders = list(islice(self._orders, size))
        try:
            if self._until_final:
                receipt = (await self._peer.place(orders))[0].receipt
                self._final_s.append(monotonic() - due_s)
            else:
                receipt = (await self._peer.submit(orders))[0]
        except gb.GossipbookError as error:
            self._failures.append(f"{type(error).__name__}: {error}")
            return
        command = receipt.command_id
        self._submits.append((command.seq, command.index, due_s, monotonic()))
        if self._report:
            write_line({"acknowledged": receipt.entry_id.hex()})

    def result(self) -> Answer:
        """Return the timings and failures in JSON-serializable form."""
        return {
            "submits": self._submits,  # (seq, index of its first order, due, returned)
            "final_s": self._final_s,
            "failed": Counter(failure.split(":")[0] for failure in self._failures),
            "failures": self._failures[:10],
        }


def _traded(events: Iterable[object]) -> Decimal:
    return sum((event.quantity for event in events if isinstance(event, gb.Trade)), Decimal(0))


def random_orders(peer: gb.Peer, seed: int) -> Iterator[gb.LimitOrder]:
    """Yield limit orders around one price, of which nearly half trade on arrival."""
    market = peer.replica.genesis.markets[0]
    for side, ticks, lots in random_terms(peer.peer_id, seed):
        yield gb.LimitOrder(
            market.symbol,
            ("buy", "sell")[side],
            price=market.ticks_to_price(ticks),
            quantity=market.lots_to_quantity(lots),
        )


def random_terms(author: gb.PeerId, seed: int) -> Iterator[tuple[int, int, int]]:
    """Yield the side, the price in ticks and the quantity in lots of an author's random orders."""
    random = SeededRandom(seed).child(author.hex())
    while True:
        yield random.below(2), 6_400_000 + random.between(-6_000, 6_000), random.between(1, 9_999)


# ==================================================================== helpers for harnesses


async def ask_all(peers: Sequence[Any], operation: str, **arguments: Any) -> list[Answer]:
    """Send the same request to all peers concurrently, and return their answers in order."""
    return await gather([partial(peer.ask, operation, **arguments) for peer in peers])


async def gather(calls: Sequence[Callable[[], Any]]) -> list[Any]:
    """Run the calls concurrently, and return their results in order."""
    results: list[Any] = [None] * len(calls)

    async def make(index: int) -> None:
        results[index] = await calls[index]()

    async with trio.open_nursery() as nursery:
        for index in range(len(calls)):
            nursery.start_soon(make, index)
    return results


async def open_linked(peers: Sequence[Any], peer_options: Iterable[Answer] = ()) -> list[str]:
    """Open the peers, wait until they form a full mesh, and return their addresses.

    ``peer_options`` has each peer's arguments for ``open``; the default is TLS on loopback.
    """
    addresses: list[str] = []
    for peer, options in zip(
        peers, peer_options or [{"listen": "127.0.0.1:0"}] * len(peers), strict=True
    ):
        opened = await peer.ask("open", bootstrap=addresses[:], alone=True, **options)
        addresses.append(opened["address"])
    await wait_until_linked(peers)
    return addresses


async def wait_until_linked(peers: Sequence[Any]) -> None:
    """Wait until every peer is linked to all others."""
    while any(len(status["peers"]) < len(peers) - 1 for status in await ask_all(peers, "status")):
        await trio.sleep(10 * POLL_S)


async def wait_until_converged(peers: Sequence[Any]) -> list[Answer]:
    """Wait until all peers have the same entries and books, and return their ``status``."""
    with trio.fail_after(60):
        while True:
            answers = await ask_all(peers, "status")
            if len({(status["frontier_root"], status["book_root"]) for status in answers}) == 1:
                return answers
            await trio.sleep(10 * POLL_S)


def tune_gc() -> None:
    """Raise the garbage collector's thresholds, as ``gossipbook peer`` does, because a peer has
    many long-lived objects.
    """
    gc.set_threshold(50_000, 20, 100)


def write_line(message: Answer) -> None:
    """Write a JSON line to stdout unbuffered, so that it survives a kill of the process."""
    data = (json.dumps(message) + "\n").encode()
    while data:
        data = data[os.write(1, data) :]
