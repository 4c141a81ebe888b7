"""The trio driver: it carries out what the protocol decides, and decides nothing itself.

``gossip/interface.py`` numbers the driver's duties. The protocol object is called from one trio
thread, one input at a time, and every call is synchronous; its outputs are carried out on the spot,
in order. Work that takes time is done by a task, and its result comes back as an input::

                     .-- timer task        TimerFired
    handle(input) <--+-- writer task       Persisted, PersistFailed   one transaction after another
         |           +-- a task per dial   LinkUp, DialFailed
      outputs        +-- two per link      Received, LinkDown         reading, and sending the rest
         |           +-- a task per block  BlockRead, BlocksWritten   the ledger (``ledger_io``)
         v           '-- a task per bulk   Verified                   signatures in a worker thread
     carry out

A frame leaves at once, until the connection is full. Then frames wait in a queue, which drops
pushes above 1 MiB (gossip brings their entries another way) and gives the link up above 16 MiB, for
its other end does not read. Writes that wait for the store take no more memory than the replica,
which holds the same entries. Subscribers have buffers of their own (``subscriptions``).

Cancellation. The tasks run shielded until ``close``, because a task that uses the peer may be
cancelled and still have orders to submit. When the driver ends, it writes what waits for the store
and answers every submit that it took.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from math import inf

import trio

from gossipbook.book.payload import Instruction
from gossipbook.errors import (
    ConnectionLost,
    GossipbookError,
    PeerClosed,
    RemoteError,
    Unreachable,
    WriteRolledBack,
    WriteUndecided,
)
from gossipbook.genesis import time_at
from gossipbook.gossip import interface as gossip
from gossipbook.gossip.flow_control import slowest_round_trip_us
from gossipbook.gossip.interface import PUBLIC, Address, LinkId
from gossipbook.histogram import Histogram
from gossipbook.identity import PeerId, short
from gossipbook.log.clock import Instant
from gossipbook.log.entry import Entry
from gossipbook.log.verification import Verifier
from gossipbook.peer.event_log import EventLog
from gossipbook.peer.junction import Junction
from gossipbook.peer.ledger_io import LedgerIo
from gossipbook.peer.subscriptions import Audience
from gossipbook.peer_view import COMMIT_TIMES_S
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.replica.market import Update
from gossipbook.replica.stored import Write
from gossipbook.storage.interface import LedgerStore, OpenStore
from gossipbook.transport.interface import Connection, Endpoint, TunnelEndpoint
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.limits import drop_oldest

log = logging.getLogger("gossipbook.links")

DROP_PUSHES_ABOVE_BYTES = 1024 * 1024
GIVE_UP_ABOVE_BYTES = 16 * 1024 * 1024

BULK_SIGNATURES = 16
"""From so many signatures on, a worker thread checks them, while all other tasks go on. Handing
over fewer costs more than it saves."""

TURN_US = 2_000
"""The time for which one link's frames may be handled before other tasks have a turn."""

READ_UP_TO_BYTES = 64 * 1024
"""The most bytes of a link that may wait for their signatures to be checked, before no more is read
from it. So the sender waits, instead of sending dropped entries again, and forged entries are
noticed before many more are decoded."""

ALL_QUEUES_BYTES = 16 * GIVE_UP_ABOVE_BYTES
"""Beyond this sum, a link is dropped where it would otherwise only lose its pushes."""

FLUSH_POLL_S = 0.005

LOOK_AGAIN_S = 1.0
"""The pause before a failed store is tried again."""

SLOW_DIAL_S = 20.0
"""A dial that has timed out for the protocol runs on for so long, one for each address. Its line
may be slow, while a fresh dial finds a peer that was unreachable sooner."""

FAREWELL_S = 1.0
"""The time for which a closing link may still send its queue; a peer that leaves adds the slowest
round trip."""

PROGRESS_S = 10.0
"""The time between two log lines about a state sync."""


@dataclass(slots=True, eq=False)
class PendingSubmit:
    """A submit that waits for its answer."""

    answered: trio.Event = field(default_factory=trio.Event)
    answer: gossip.Submitted | GossipbookError | None = None


@dataclass(slots=True, eq=False)
class _Link:
    """A connection and the frames that wait to be sent over it."""

    connection: Connection
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_full: bool = False
    """Whether the connection takes nothing at present: frames wait in ``outgoing``."""
    outgoing: deque[bytes] = field(default_factory=deque)
    queued_bytes: int = 0
    closing: bool = False
    drop_reason: str = ""
    lost_because: str = "the connection closed"
    violation: bool = False
    wake: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)


class Driver:
    """Runs one protocol object, between ``run`` and ``close``."""

    def __init__(
        self,
        protocol: GossipProtocol,
        *,
        store: OpenStore,
        endpoint: Endpoint | None,
        clock: Callable[[], float],
        verifier: Verifier,
        ledger: LedgerStore,
    ) -> None:
        self.protocol = protocol
        self.ledger = LedgerIo(ledger, self.give)
        self.junction = Junction(protocol, self.give)
        self.updates: Audience[Update] = Audience()
        self.events: Audience[gossip.PeerEvent] = Audience()
        self.queue_drops = 0
        self.commits = Histogram(COMMIT_TIMES_S)
        """The durations of the store's transactions, in seconds."""
        self.log = EventLog(protocol.own_id)
        self._own = {"own": short(protocol.own_id)}  # for log records
        self.damage = store.stored.damage
        self.started = trio.Event()
        self.sealed = trio.lowlevel.ParkingLot()
        """The tasks that wait for the next seal."""
        self.closing = False
        """Nothing more is submitted; what was taken is finished."""
        self.closed = False
        self._store = store
        self.endpoint = endpoint
        if endpoint is not None:
            endpoint.admits = protocol.may_link
        self._clock = clock
        self._verifier = verifier
        self._threads = not is_virtual_time()
        self._checkers = trio.CapacityLimiter(max(1, (os.cpu_count() or 1) - 1))
        self._verified = trio.lowlevel.ParkingLot()
        self._links: dict[LinkId, _Link] = {}
        self._next_link = 1
        self._next_submit = 1
        self._submits: dict[int, PendingSubmit] = {}
        self._writes: list[gossip.Persist] = []
        self._writer = trio.lowlevel.ParkingLot()
        self._timer = trio.CancelScope()
        self._timer_s: float = inf
        self.refusals: dict[Address, gossip.DialRefused] = {}
        """The latest refusal by address, until a dial there succeeds."""
        self._unreachable: set[Address] = set()  # among the addresses that the user named
        self._dials: dict[Address, list[trio.CancelScope]] = {}  # oldest first
        self._inputs: deque[gossip.Input] = deque()
        self._handling = False
        self._nursery: trio.Nursery | None = None
        self._scope = trio.CancelScope(shield=True)
        self._flushing: dict[_Link, None] = {}  # closing links that still send their queues
        self._said_goodbye = False
        self._farewell_s = FAREWELL_S
        self._written = trio.Event()

    # ---------------------------------------------------------------- for the peer

    async def run(self) -> None:
        """Run until ``close``. No other cancellation stops it: a task that uses the peer may have
        something left to submit when it is cancelled."""
        try:
            with self._scope:
                async with trio.open_nursery() as self._nursery:
                    self._nursery.start_soon(self._run_timer)
                    self._nursery.start_soon(self._run_writer)
                    self._nursery.start_soon(self._log_progress)
                    if self.endpoint is not None:
                        self._nursery.start_soon(self._accept, self.endpoint)
                    if isinstance(self.endpoint, TunnelEndpoint):
                        self._nursery.start_soon(self.junction.run, self.endpoint)
                    self._carry_out(self.protocol.start(self.now()))
                    self.started.set()
        finally:
            self.started.set()
            self._end()

    async def close(self, *, orderly: bool) -> None:
        """Stop; ``orderly`` sends what is due and says goodbye first, within about a second and a
        round trip.

        Whatever was handed to the store is written. Not to be cancelled: shield it.
        """
        self.closing = True
        with trio.move_on_after(FAREWELL_S):
            while orderly and self.protocol.own.in_flight is not None and not self.closed:
                await trio.sleep(FLUSH_POLL_S)
        if orderly:
            self._farewell_s += slowest_round_trip_us(self.protocol.links) / 1e6
            self.give(gossip.Leave())
            with trio.move_on_after(self._farewell_s):
                while self._flushing:
                    await trio.sleep(FLUSH_POLL_S)
        self._said_goodbye = True
        self._writer.unpark_all()
        await self._written.wait()
        self.settle()
        self._scope.cancel()
        self._end()

    def _end(self) -> None:
        """Mark the driver as closed, and wake all waiting tasks."""
        self.closed = self.closing = True
        self._written.set()
        self.sealed.unpark_all()
        self.ledger.close()
        self.updates.end()
        self.events.end()
        undecided = "the peer ended while the order was written; if it is in the store, it stands"
        unsigned = "the peer was closed before it signed the order"
        for token in list(self._submits):
            is_unsigned = self.protocol.own.is_queued(token)
            self._answer(token, PeerClosed(unsigned) if is_unsigned else WriteUndecided(undecided))

    def give(self, what: gossip.Input) -> None:
        """Hand the protocol an input, and carry out its outputs.

        An input that comes up while outputs are carried out has to wait until all are: they have an
        order, and an earlier timer must not replace a later one.
        """
        self._inputs.append(what)
        if self._handling:
            return
        self._handling = True
        seal_number = self.protocol.replica.sealed.number
        try:
            while self._inputs:
                what = self._inputs.popleft()
                if not self.closed:
                    self._carry_out(self.protocol.handle(what, self.now()))
        finally:
            self._handling = False
        if self.protocol.replica.sealed.number != seal_number:
            self.sealed.unpark_all()

    def settle(self) -> None:
        """Bring the books up to date, for a reader."""
        if not self.closed:
            self._carry_out(self.protocol.settle_now(self.now()))

    def queued_bytes(self, link: LinkId) -> int:
        """The bytes that wait to be sent over a link."""
        known = self._links.get(link)
        return 0 if known is None else known.queued_bytes

    def now(self) -> Instant:
        """Trio's clock for timers, the wall clock for entries; both in microseconds."""
        return Instant(round(trio.current_time() * 1e6), round(self._clock() * 1e6))

    def local_time(self) -> datetime:
        """The peer's clock, corrected by those of its links."""
        return time_at(self.protocol.clock.local_ms(self.now().wall_us))

    async def submit(
        self, instructions: tuple[Instruction, ...], approval: bytes = b"", client_id: int = 0
    ) -> gossip.Submitted:
        """Have commands, or an approval, signed and stored. If this is cancelled, nothing was
        submitted: once an entry holds the commands, the call waits for the store and returns."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if self.closing:
            raise PeerClosed("this peer is closed; submit inside its `async with` block")
        token = self._next_submit
        self._next_submit += 1
        pending = self._submits[token] = PendingSubmit()
        self.give(gossip.Submit(token, instructions, approval, client_id))
        try:
            await pending.answered.wait()
        except trio.Cancelled:
            if self.protocol.own.is_queued(token):
                self.give(gossip.Withdraw(token))
                self._submits.pop(token, None)
                raise
            with trio.CancelScope(shield=True):
                await pending.answered.wait()
            if not isinstance(pending.answer, gossip.Submitted | WriteUndecided):
                raise  # nothing was submitted after all
        if isinstance(pending.answer, gossip.Submitted):
            return pending.answer
        assert pending.answer is not None
        raise pending.answer

    # ---------------------------------------------------------------- outputs

    def _carry_out(self, outputs: list[gossip.Output]) -> None:
        for output in outputs:
            kind = type(output)
            if kind is gossip.Send:
                self._send(output)  # type: ignore[arg-type]
            elif kind is gossip.SetTimer:
                self._set_timer(output.at_us)  # type: ignore[union-attr]
            else:
                self._carry_out_rarer(output)

    def _carry_out_rarer(self, output: gossip.Output) -> None:
        assert self._nursery is not None
        match output:
            case gossip.Verify():
                self._verify(output)
            case gossip.Persist():
                self._writes.append(output)
                self._writer.unpark_all()
            case gossip.Emit(event):
                self._emit(event)
            case gossip.Submitted(token):
                self._answer(token, output)
            case gossip.Refused(token, error):
                self._answer(token, error)
            case gossip.Dial():
                self._nursery.start_soon(self._dial, output)
            case gossip.OpenTunnel():
                self._nursery.start_soon(self._open_tunnel, output)
            case gossip.DropLink(link, reason, violation):
                self._drop(link, reason, violation)
            case gossip.ReadBlock():
                self._nursery.start_soon(self.ledger.read, output)
            case gossip.WriteBlocks():
                self._nursery.start_soon(self.ledger.write, output)
            case gossip.BlockLoaded():
                self.ledger.on_loaded(output)
            case _:
                raise AssertionError(f"the driver does not know {output!r}")

    def _answer(self, token: int, answer: gossip.Submitted | GossipbookError) -> None:
        pending = self._submits.pop(token, None)
        if pending is not None:
            pending.answer = answer
            pending.answered.set()

    def _send(self, send: gossip.Send) -> None:
        link = self._links.get(send.link)
        if link is None or link.closing:
            return
        if not link.is_full:
            link.is_full = not link.connection.send_now((send.data,))
            if link.is_full:
                link.wake.unpark_all()
            return
        if send.droppable and link.queued_bytes > DROP_PUSHES_ABOVE_BYTES:
            self.queue_drops += 1
            return
        link.outgoing.append(send.data)
        link.queued_bytes += len(send.data)
        if link.queued_bytes > GIVE_UP_ABOVE_BYTES or self._takes_too_much_of_all(link):
            link.lost_because = f"it has not read the last {link.queued_bytes:,} bytes"
            link.scope.cancel()  # LinkDown follows

    def _takes_too_much_of_all(self, link: _Link) -> bool:
        if link.queued_bytes <= DROP_PUSHES_ABOVE_BYTES:
            return False
        return sum(other.queued_bytes for other in self._links.values()) > ALL_QUEUES_BYTES

    def _drop(self, link_id: LinkId, reason: str, violation: bool) -> None:
        link = self._links.pop(link_id, None)
        if link is not None:
            if violation:
                link.connection.penalize()
            link.closing, link.drop_reason = True, reason
            self._flushing[link] = None
            link.scope.deadline = trio.current_time() + self._farewell_s
            link.wake.unpark_all()

    def _set_timer(self, at_us: int) -> None:
        self._timer_s = at_us / 1e6
        self._timer.deadline = self._timer_s

    def _emit(self, event: gossip.Event) -> None:
        if isinstance(event, Update):
            self.updates.publish(event)
            return
        address = via = None
        if isinstance(event, gossip.PeerUp | gossip.PeerDown):
            address = self.protocol.address_book.address_of(event.peer_id)
            via = link.via if (link := self.protocol.link_to(event.peer_id)) else None
        self.log.event(event, address, trio.current_time(), via)
        self.events.publish(event)

    def _verify(self, verify: gossip.Verify) -> None:
        assert self._nursery is not None
        if self._threads and len(verify.entries) >= BULK_SIGNATURES:
            self._nursery.start_soon(self._verify_in_thread, verify)
        else:
            self.give(gossip.Verified(verify.token, self._verifier.check(verify.entries)))

    # ---------------------------------------------------------------- tasks

    async def _run_timer(self) -> None:
        while True:
            with trio.CancelScope(deadline=self._timer_s) as self._timer:
                await trio.sleep_forever()
            if trio.current_time() >= self._timer_s:
                self._timer_s = inf
                self.give(gossip.TimerFired())

    async def _log_progress(self) -> None:
        while True:
            await trio.sleep(PROGRESS_S)
            if (progress := self.protocol.sync_progress) is not None:
                self.log.syncing(progress)

    async def _run_writer(self) -> None:
        """Write all that waits in one transaction, and then all that came meanwhile."""
        while True:
            while self._writes:
                writes, self._writes = self._writes, []
                failure = await self._write(writes)
                if failure is None:
                    for write in writes:
                        self.give(gossip.Persisted(write.token))
                else:
                    self._writes.clear()
                    self.give(gossip.PersistFailed(writes[0].token, failure))
            if self._said_goodbye:
                self._written.set()
                return
            await self._writer.park()

    async def _write(self, writes: Sequence[gossip.Persist]) -> str | None:
        """Make one transaction. Returns the reason if it failed."""
        write = Write.merged(persist.write for persist in writes)
        started_s = trio.current_time()
        try:
            await self._store.write(write)
        except WriteRolledBack as error:
            return str(error)
        except WriteUndecided as error:
            self.give(gossip.PersistUndecided(writes[0].token, str(error)))
            return await self._find_out(write.entries, str(error))
        self.commits.add(trio.current_time() - started_s)
        return None

    async def _find_out(self, entries: Sequence[Entry], reason: str) -> str | None:
        """Read the store until it shows whether it holds a write. Returns the reason if it does
        not.

        If the peer is closed before, it writes nothing more, and its next start reads the store.
        """
        while not self.closing:
            await trio.sleep(LOOK_AGAIN_S)
            try:
                return None if await self._store.was_written(entries) else reason
            except WriteUndecided as error:
                reason = str(error)
        self._written.set()
        await trio.sleep_forever()
        raise AssertionError("the driver has ended")

    async def _verify_in_thread(self, verify: gossip.Verify) -> None:
        verified = await trio.to_thread.run_sync(
            self._verifier.check, verify.entries, abandon_on_cancel=True, limiter=self._checkers
        )
        self.give(gossip.Verified(verify.token, verified))
        self._verified.unpark_all()

    async def _accept(self, endpoint: Endpoint) -> None:
        assert self._nursery is not None
        while True:
            connection = await endpoint.accept()
            self._nursery.start_soon(self._run_link, connection, connection.address, False)

    async def _dial(self, dial: gossip.Dial) -> None:
        address, where, is_reported = dial.address, gossip.shown(dial.address), False
        timeout_s = self.protocol.config.dial_timeout_us / 1e6
        scope = trio.CancelScope(deadline=trio.current_time() + timeout_s + SLOW_DIAL_S)
        dials = self._dials.setdefault(address, [])
        dials.append(scope)

        def report(problem: str) -> None:
            nonlocal is_reported
            if not is_reported:
                is_reported = True
                self.give(gossip.DialFailed(address, problem))

        async def time_out() -> None:
            await trio.sleep(timeout_s)
            if dials[0] is not scope:
                scope.cancel()
            self._tell_unreachable(address, f"nobody answers at {where}")
            report(f"nobody answers at {where}")

        outcome: Connection | str = ""
        with scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(time_out)
                outcome = await self._connect(dial)
                nursery.cancel_scope.cancel()
        dials.remove(scope)
        if not dials:
            del self._dials[address]
        if isinstance(outcome, str):
            report(outcome)
            return
        for other in dials:
            other.cancel()
        self.refusals.pop(address, None)
        self._unreachable.discard(address)
        await self._run_link(outcome, address, True)

    async def _connect(self, dial: gossip.Dial) -> Connection | str:
        """Return a connection, or why there is none."""
        try:
            return "" if self.endpoint is None else await self.endpoint.dial(*dial)
        except Unreachable as error:
            self._tell_unreachable(dial.address, str(error))
            return str(error)
        except RemoteError as error:
            self._tell_refusal(dial.address, str(error))
            return f"no link to {gossip.shown(dial.address)}: {error}"

    async def _open_tunnel(self, tunnel: gossip.OpenTunnel) -> None:
        assert isinstance(self.endpoint, TunnelEndpoint), "the protocol was told that it is one"
        witness, relay, address, timeout_us = tunnel
        connection = None
        with trio.move_on_after(timeout_us / 1e6), suppress(Unreachable, RemoteError):
            connection = await self.endpoint.open_tunnel(address, relay, witness)
        if connection is None:
            self.give(gossip.TunnelFailed(witness, relay))
        else:
            await self._run_link(connection, None, False, relay)

    def _tell_unreachable(self, address: Address, reason: str) -> None:
        """Log that no peer answers at an address that the user named: once, until one has
        answered."""
        if address not in self._unreachable and self.protocol.address_book.is_bootstrap(address):
            self._unreachable.add(address)
            log.warning(
                "%s; it is tried again", reason, extra={**self._own, "address": address.decode()}
            )

    def _tell_refusal(self, address: Address, reason: str) -> None:
        refusal = gossip.DialRefused(gossip.shown(address), reason)
        if self.refusals.get(address) != refusal:
            self.refusals[address] = refusal
            drop_oldest(self.refusals, self.protocol.config.address_book_limit)
            self._emit(refusal)

    async def _run_link(
        self,
        connection: Connection,
        address: Address | None,
        dialled: bool,
        via: PeerId | None = None,
    ) -> None:
        """One link, from its first frame to its last."""
        link_id = self._next_link
        self._next_link += 1
        link = self._links[link_id] = _Link(connection)
        process = getattr(connection, "process", b"")  # a user's transport may lack it
        scope = getattr(connection, "scope", PUBLIC)
        scope = scope if isinstance(scope, str) else PUBLIC
        self.give(gossip.LinkUp(link_id, connection.peer_id, address, dialled, process, via, scope))
        if link.drop_reason:
            now_s = trio.current_time()
            self.log.refused(connection.peer_id, link.drop_reason, address, now_s)
        try:
            with link.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._receive_frames, link_id, link, nursery.cancel_scope)
                    await self._send_frames(link)
                    nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + FAREWELL_S):
                await connection.aclose()
            self._flushing.pop(link, None)
        if self._links.pop(link_id, None) is not None:
            self.give(gossip.LinkDown(link_id, link.lost_because, link.violation))

    async def _send_frames(self, link: _Link) -> None:
        """Send what could not leave at once, until the link is to be closed."""
        try:
            while True:
                while link.is_full:
                    frames = list(link.outgoing)
                    link.outgoing.clear()
                    await link.connection.send(frames)
                    link.queued_bytes -= sum(map(len, frames))
                    link.is_full = bool(link.outgoing)
                if link.closing:
                    return
                await link.wake.park()
        except ConnectionLost:
            pass

    async def _receive_frames(self, link_id: LinkId, link: _Link, scope: trio.CancelScope) -> None:
        try:
            while not link.closing:
                turn_began_us = 0
                for frame in await _receive(link.connection):
                    self.give(gossip.Received(link_id, frame))
                    now_us = self.protocol.now_us
                    turn_began_us = turn_began_us or now_us
                    if now_us - turn_began_us > TURN_US:
                        await trio.lowlevel.checkpoint()
                        turn_began_us = 0
                while self.protocol.verifying_bytes(link_id) > READ_UP_TO_BYTES:
                    await self._verified.park()
        except ConnectionLost:
            scope.cancel()
        except RemoteError as error:
            link.lost_because, link.violation = str(error), True
            link.connection.penalize()
            scope.cancel()


async def _receive(connection: Connection) -> Sequence[bytes]:
    """Receive the next frames. An unforeseen exception of a transport ends this link only."""
    try:
        return await connection.receive()
    except (ConnectionLost, RemoteError):
        raise
    except Exception as error:
        log.exception("the link to %s failed", short(connection.peer_id))
        raise ConnectionLost(f"the transport failed: {error!r}") from error
