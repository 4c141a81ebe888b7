"""A peer on trio: open it, submit to it, read from it, listen to it.

Applications use this module. ``open_peer`` puts together a protocol object, a store, a transport,
and a ``Driver`` that runs them. ``Peer`` translates between the user's commands with Decimals and
the driver's instructions. No rule of the protocol and no task is here.

    open_peer --- store and transport open --- driver runs --- body --- goodbye --- closed
"""

from __future__ import annotations

import os
import secrets
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from math import inf
from threading import get_ident
from typing import Any, Literal, overload

import trio

from gossipbook.book.commands import CancelOrder, Command, OrderId
from gossipbook.book.events import Carried, OrderStatus
from gossipbook.book.payload import MAX_COMMANDS, Instruction, to_instructions
from gossipbook.continuation.migration import listed_network, replica_of
from gossipbook.errors import (
    InvalidCommand,
    NotAMember,
    OrderVoided,
    PeerClosed,
    StoreError,
    UnknownMarket,
    UsageError,
)
from gossipbook.genesis import Genesis, time_at
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.flow_control import slowest_round_trip_us
from gossipbook.gossip.interface import (
    LOOPBACK,
    PUBLIC,
    Address,
    CaughtUp,
    Learn,
    LinkId,
    PeerEvent,
    PeerUp,
)
from gossipbook.histogram import Distribution
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.ledger.query import LedgerPage, Query
from gossipbook.log.verification import Verifier
from gossipbook.market_data.aggregate import Aggregate, Change
from gossipbook.peer.driver import Driver
from gossipbook.peer.subscriptions import Subscription
from gossipbook.peer_view import (
    LinkStatus,
    Order,
    OrderResult,
    PeerView,
    Reachability,
    Receipt,
    checked_client_id,
    hold_equal_books,
    make_receipts,
)
from gossipbook.protocol.machine import GossipProtocol, TransportTraits
from gossipbook.randomness import SeededRandom
from gossipbook.replica.checkpoint import parse_checkpoint
from gossipbook.replica.final_position import is_position
from gossipbook.replica.listing import ListMarket, Upgrade, listings_in
from gossipbook.replica.market import ReplicaSettings, Update
from gossipbook.replica.membership import MemberChange
from gossipbook.replica.own_orders import orders_that_may_rest
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState
from gossipbook.storage.interface import LedgerStore, OpenStore, Store
from gossipbook.storage.memory import MemoryStore
from gossipbook.storage.memory_ledger import MemoryLedger
from gossipbook.transport.interface import Endpoint, Transport, TunnelEndpoint
from gossipbook.util.clocks import default_clock

POLL_S = 0.02

CATCH_UP_S = 10.0
"""The longest wait of a resumed aggregate for what it missed. If the peer is offline, it then goes
on without."""


@asynccontextmanager
async def open_peer(
    genesis: Genesis,
    keypair: Keypair,
    *,
    transport: Transport | None = None,
    bootstrap: Iterable[str] = (),
    store: Store | str | os.PathLike[str] | None = None,
    alone: bool | None = None,
    keep: Literal["recent", "all"] = "recent",
    checkpoint: str | None = None,
    clock: Callable[[], float] | None = None,
    config: GossipConfig | None = None,
    settings: ReplicaSettings | None = None,
    seed: int | None = None,
    verifier: Verifier | None = None,
    keep_trades: timedelta | None = None,
) -> AsyncIterator[Peer]:
    """A running peer, for the length of the ``async with`` block.

    - ``transport`` connects it to other peers (``MemoryNetwork.transport``). Without one it is on
      its own.
    - ``bootstrap`` names addresses to dial; peers tell each other of more.
    - ``store`` keeps its logs: the path of a file, or a store. Without one they are in memory and
      end with the block.
    - ``alone`` says whether ``submit`` signs before another peer has confirmed how long this key's
      log is. By default it waits for that if there is a bootstrap address, if the store remembers
      other peers, and if it is a file without entries of this key in a network that lists other
      members (its disk may have been replaced). ``alone=True`` does not wait, for the very first
      start of a network. ``alone=False`` always waits, for peers that will be found later
      (``join``, a LAN) or will dial this one.
    - ``keep="all"`` has the store at this path keep what came before the latest checkpoints, for
      audits and tapes.
    - ``keep_trades`` limits how long this peer keeps final trades in its ledger; by default for
      ever. Older ones can still be read while a linked peer keeps them.
    - ``checkpoint`` is the ``peer.checkpoint`` of a person you trust: a newcomer then believes no
      other history, even if keys of former witnesses were stolen.
    - ``clock`` gives seconds since 1970: by default the machine's, and trio's under a MockClock.
    - ``seed`` fixes the choice of peers to gossip with, for tests; trio's scheduler has its own.
    - ``verifier`` may be shared by peers of one process, so that each signature is checked once for
      all of them.

    At the end of the block the peer says goodbye and closes, within about a second. If the body
    raises an exception or is cancelled, the peer closes without goodbye, and the exception arrives
    as itself. The peer runs until the body has ended, so a cancelled body may still submit inside a
    shielded scope (to cancel its orders, say). The store holds what was submitted either way.

    In a network with witnesses, members may change: a key that the genesis does not list can open a
    peer, and write once it is admitted.

    Raises NotAMember, StoreError, and UsageError if arguments do not fit together, or if trio does
    not run, as under asyncio and in notebooks (docs/guides/asyncio.md).
    """
    if not trio.lowlevel.in_trio_task():
        raise UsageError(
            "gossipbook.open_peer needs trio, which does not run here. With asyncio and in "
            "notebooks, use gossipbook.aio.open_peer, with the same arguments: `async with "
            "aio.open_peer(...) as peer`. In plain code, anyio gives trio a thread: "
            '`start_blocking_portal("trio")`. See docs/guides/asyncio.md'
        )
    _check_types(genesis, keypair)
    if not (genesis.is_member(keypair.peer_id) or genesis.witnesses):
        raise NotAMember(
            f"{short(keypair.peer_id)} is not a member of {genesis.name!r}; open the peer with a "
            "member's key, or make a genesis that lists this one"
        )
    addresses, keep_trades_ms = _addresses(transport, bootstrap), _retention_ms(keep_trades)
    failure: BaseException | None = None
    async with AsyncExitStack() as stack:
        place = _store(store, keep, checkpoint)
        opened = await stack.enter_async_context(place.open(genesis.origin, keypair.peer_id))
        if (held := getattr(opened, "genesis", genesis)).network_id != genesis.network_id:
            genesis = held.named_like(genesis)  # the network was continued since
        ledger = getattr(opened, "ledger", None)
        if not isinstance(ledger, LedgerStore):
            ledger = MemoryLedger()
        if alone is None and _may_have_a_past(keypair.peer_id, genesis, opened.stored, place):
            alone = False
        if _ends_at_legacy_listing(genesis, opened.stored, keypair.peer_id):
            genesis, checkpoint = (
                await _follow_legacy_listing(genesis, opened, keypair.peer_id),
                None,
            )
        endpoint = None
        if transport is not None:
            endpoint = await stack.enter_async_context(transport.open(genesis.origin, keypair))
        protocol = GossipProtocol(
            genesis,
            keypair,
            random=SeededRandom(secrets.token_bytes(32) if seed is None else seed),
            bootstrap=addresses,
            stored=opened.stored,
            alone=alone,
            config=config,
            settings=settings,
            trusted=None if checkpoint is None else parse_checkpoint(checkpoint),
            keep_trades_ms=keep_trades_ms,
            backfill_bytes=getattr(ledger, "max_bytes", None),
            transport=_traits_of(endpoint),
        )
        driver = Driver(
            protocol,
            store=opened,
            ledger=ledger,
            endpoint=endpoint,
            clock=clock or default_clock(),
            verifier=verifier or Verifier(),
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(driver.run)
            with trio.CancelScope(shield=True):
                await driver.started.wait()
            peer = Peer(driver, transport)
            driver.log.opened(genesis.name, peer.address, **_sizes(peer))
            try:
                yield peer
            except BaseException as error:  # raised below, outside the nursery, which would wrap it
                failure = error
            with trio.CancelScope(shield=True):
                await driver.close(orderly=failure is None)
            driver.log.closed(**_sizes(peer))
    if failure is not None:
        raise failure


class Peer(PeerView):
    """A peer that runs. ``open_peer`` makes it; reading goes on working after it is closed.

    While it runs, it belongs to the thread that opened it, and raises UsageError in any other. Its
    results can be read in every thread.
    """

    def __init__(self, driver: Driver, transport: Transport | None) -> None:
        self._runner = driver
        self._thread_id = get_ident()
        self._transport = transport
        address = None if driver.endpoint is None else driver.endpoint.address
        self.address = None if address is None else address.decode()
        """The address at which others can dial this peer; None without a transport."""

    @property
    def peer_id(self) -> PeerId:
        """The public key that names this peer and signs its orders."""
        return self._runner.protocol.own_id  # from any thread

    @property
    def _driver(self) -> Driver:
        """The driver of this peer. All calls use this property, so that a call from a wrong thread
        fails."""
        if get_ident() != self._thread_id and not self._runner.closed:
            raise UsageError(
                "this peer runs in another thread. With asyncio, use gossipbook.aio.open_peer; "
                'in plain code, call it there, as in portal.call(peer.book, "BTC-USD"): see '
                "docs/guides/asyncio.md"
            )
        return self._runner

    @property
    def damage(self) -> tuple[str, ...]:
        """The damage found in the store when it was opened, and in the ledger since, in words.
        Other peers send what is lost again; if our own log is damaged, ``submit`` waits until they
        have."""
        return (*self._driver.damage, *self._driver.ledger.damage)

    def __repr__(self) -> str:
        protocol = self._runner.protocol  # from any thread: notebooks print a peer
        links = len(protocol.linked_peers)
        state = "closed" if self._runner.closed else f"{links} link{'s' * (links != 1)}"
        return f"<Peer {short(self.peer_id)}, {protocol.replica.entry_count} entries, {state}>"

    @overload
    async def submit(self, command: Command, *, client_id: int | None = None) -> Receipt: ...

    @overload
    async def submit(
        self, command: Sequence[Command], *, client_id: int | None = None
    ) -> list[Receipt]: ...

    async def submit(
        self, command: Command | Sequence[Command], *, client_id: int | None = None
    ) -> Receipt | list[Receipt]:
        """Place, cancel or replace orders: one command, or a list of up to 256.

        Returns when the store holds it: a receipt, or one per command. A list is one entry, all or
        nothing, in this order. Submits that arrive while another is being written share an entry.
        ``order`` and ``commands`` show the result: a cancel that comes too late is no error here.

        Backpressure: while many of this peer's orders await finality and seals are advancing, the
        call waits for a seal. It never does if it holds a cancel, if the peer is cut off, or if
        finality is stalled.

        Before the peer has ``caught_up``, its books lack orders that others hold: an order that
        seems to match nothing may be filled a moment later, when they are here. So a program that
        reads prices or results calls ``wait_until_caught_up`` first.

        With a ``client_id`` the call can be repeated safely, even after it was cancelled, after a
        crash, or with a lost store: nothing is placed twice, and the first receipts are returned.
        Take a whole number that rises from call to call, such as ``max(last + 1, time.time_ns())``,
        and write it down before the call.

        If the call raises one of these, it submitted nothing:

        - UsageError (InvalidCommand, UnknownMarket): the commands are wrong in any state of the
          book.
        - OwnHeadUnconfirmed: no peer has confirmed within 5 s how long our log is.
        - ClientIdTooOld: no peer knows any more whether this call was placed before.
        - ClockError, IdentityForked, WriteRolledBack, PeerClosed.

        WriteUndecided leaves it open, because the disk failed: the commands stand if they are on
        the disk.

        If the call ends as cancelled, nothing was submitted. Once the commands are in an entry, the
        call ignores its cancellation until the store has answered, and returns the receipt.
        """
        instructions = await self._instructions(command)
        client_id = checked_client_id(client_id)
        receipts = make_receipts(
            instructions,
            await self._driver.submit(instructions, client_id=client_id),
            genesis=self.genesis,
            author=self.peer_id,
            seen_by=self.running.seen_by,
        )
        return receipts if isinstance(command, list | tuple) else receipts[0]

    async def _instructions(self, command: Command | Sequence[Command]) -> tuple[Instruction, ...]:
        """Convert commands by the sealed market table. If they need a revision that only the
        network file announces so far, wait for its seal."""
        deadline = inf
        while True:
            try:
                return to_instructions(command, self.replica.genesis, self.peer_id)
            except (UnknownMarket, InvalidCommand) as error:
                if self.genesis is self.replica.genesis:
                    raise
                to_instructions(command, self.genesis, self.peer_id)  # raises if it is wrong anyway
                self._require_open()
                deadline = min(deadline, trio.current_time() + self._catch_up_s)
                if trio.current_time() >= deadline:
                    raise type(error)(
                        f"{error}. The network file announces a listing that this peer has not "
                        "received yet; submit again once it has caught up"
                    ) from None
            with trio.move_on_at(deadline):
                await self._driver.sealed.park()

    @overload
    async def place(self, order: Order, *, client_id: int | None = None) -> OrderResult: ...

    @overload
    async def place(
        self, order: Sequence[Order], *, client_id: int | None = None
    ) -> list[OrderResult]: ...

    async def place(
        self, order: Order | Sequence[Order], *, client_id: int | None = None
    ) -> OrderResult | list[OrderResult]:
        """Place an order, or a list of up to 256, and return its result once that is final: usually
        after four or five message delays.

        An order that the book refuses is no error here: its ``state`` is "rejected". Lists and
        ``client_id`` work as in ``submit``.

        The call waits while too few witnesses are linked: bring a timeout, such as
        ``with trio.fail_after(10)``, and read why in ``PeerView.stall``. *If the call is
        cancelled, the order stands*, unless it was cancelled before the order was signed.
        ``receipts(client_id)`` tells whether it was, and ``cancel_orders`` cancels what rests.

        Raises NoFinality in a network without witnesses (``submit`` works there); OrderVoided if
        the order does not count because its author forked its log or was removed; HistoryForgotten
        if the order was placed, but the peer has pruned its result or cannot recover it; and
        all that ``submit`` raises. After PeerClosed, too, the order stands if it was signed.
        """
        receipts = await self.submit(self._to_place(order), client_id=client_id)
        await self._wait_for_results(receipts)
        results = [self._result_of(receipt) for receipt in receipts]
        return results if isinstance(order, list | tuple) else results[0]

    async def receipts(self, client_id: int) -> list[Receipt]:
        """The receipts of the call with this id, if it was submitted. Places nothing.

        Waits until that is certain, as ``submit`` would. If only a checkpoint remembers the call,
        the list has those of its orders that ``order`` still knows; if there are none,
        ClientIdTooOld is raised. Raises all that ``submit`` raises, too.
        """
        submitted = await self._driver.submit((), client_id=checked_client_id(client_id))
        return self._receipts_of(client_id, submitted)

    async def cancel_orders(self, market: str | None = None) -> list[Receipt]:
        """Cancel all our open orders in one market or in all. Returns a receipt for each.

        After a start it first waits, as ``submit`` would, until our own log is recovered. In a
        network with witnesses it also cancels, without a receipt, the orders that would rest again
        if a tentative trade were rolled back.

        Raises and is cancelled as ``submit``: of more than 256 orders some may then be cancelled.
        """
        receipts: list[Receipt] = []
        await self._cancel_orders(market, receipts)
        return receipts

    async def _cancel_orders(self, market: str | None, receipts: list[Receipt]) -> None:
        """Do ``cancel_orders``, and add to ``receipts`` batch by batch, for callers that report
        how far a failed call got."""
        cancels = [CancelOrder(order_id) for order_id in await self._orders_to_cancel(market)]
        in_books = {order.order_id for order in self._own_in_books(market)}
        for start in range(0, len(cancels), MAX_COMMANDS):
            batch = await self.submit(cancels[start : start + MAX_COMMANDS])
            receipts += [receipt for receipt in batch if receipt.order_id in in_books]

    async def _orders_to_cancel(self, market: str | None) -> list[OrderId]:
        """Wait until our log is recovered, and return all our orders that rest or may rest."""
        symbols = self._symbols(market)
        if not self.running.own.is_recovered:
            await self._driver.submit(())
        order_ids = [order.order_id for order in self._own_in_books(market)]
        for symbol in symbols if self.genesis.witnesses else ():
            order_ids += orders_that_may_rest(self.replica, self.peer_id, symbol)
        return list(dict.fromkeys(order_ids))

    async def ledger(
        self,
        market: str,
        start: int | None = None,
        *,
        limit: int | None = None,
        author: PeerId | None = None,
        after: datetime | None = None,
        before: datetime | None = None,
        since: int | None = None,
    ) -> LedgerPage:
        """The final trades of a market, oldest first, up to the latest seal that this peer has::

            page = await peer.ledger("TEA", limit=1_000)
            page = await peer.ledger("TEA", page.next, limit=1_000)

        - ``start``: the number of the first trade to consider, such as the ``next`` of a page. By
          default the ledger's beginning, which in a network upgraded from 0.3 is the checkpoint
          before activation: the page says so (``LedgerPage.begins``).
        - ``limit``: the most trades to return.
        - ``author``: only trades in which this key bought or sold.
        - ``after``, ``before``: only trades with ``after <= trade.time < before``.
        - ``since``: only trades after this ``final_position`` of an update.

        What this peer lacks is fetched from linked peers, and verified. The call never skips a
        trade: it raises HistoryForgotten, naming the gap, if no linked peer sends a block within
        20 s, or if the range reaches back before the ledger. Raises NoFinality in a network without
        witnesses, UnknownMarket, and PeerClosed. Cancelling it changes nothing.
        """
        query = Query(start=start, limit=limit, author=author, after=after, before=before)
        await trio.lowlevel.checkpoint()
        reading = self._read_ledger(market, since, query)
        while (reference := reading.advance()) is not None:
            reading.supply(await self._driver.ledger.load(reference))
        return reading.page

    async def approve(
        self, change: MemberChange | ListMarket | Upgrade, *, force: bool = False
    ) -> None:
        """Approve that a member or witness is admitted, removed or replaced: ``Admit(key)``,
        ``Remove(key)``, ``Replace(old, new)``; that a market is listed or gets other units, funds
        or hours: ``ListMarket(market)``; or that the upgrade from 0.3 is activated now:
        ``Upgrade()``.

        Returns when the store holds the approval. The change takes effect when a quorum of the
        witnesses has approved it, a seal after the last of them;
        ``membership`` shows it, and a ``MembersChanged`` event reports it. The orders of a key that
        is removed or replaced are cancelled, and it never writes again. A listing shows in
        ``Peer.listings`` until ``genesis.markets`` has it, which ``NetworkContinued`` reports.

        Raises NoFinality in a network without witnesses, and UsageError if our approval would not
        count, if new funds would overdraw a member, or if too few witnesses would be linked
        afterwards to decide anything; ``force=True`` overrides the last. A witness may have 64
        listings pending; with ``force`` one more withdraws the oldest. Raises and is cancelled as
        ``submit``.
        """
        await self._driver.submit((), self._approval(change, force=force))

    @overload
    def subscribe(
        self,
        market: str | None = None,
        *,
        final: bool = False,
        buffer: int = 256,
        history: bool = True,
        since: int | None = None,
    ) -> AbstractAsyncContextManager[Subscription[Update]]: ...

    @overload
    def subscribe(
        self,
        market: str,
        *,
        aggregate: Aggregate[Change],
        final: bool = False,
        buffer: int = 256,
        since: int | None = None,
    ) -> AbstractAsyncContextManager[Subscription[Change]]: ...

    @asynccontextmanager
    async def subscribe(
        self,
        market: str | None = None,
        *,
        aggregate: Aggregate[Any] | None = None,
        final: bool = False,
        buffer: int = 256,
        history: bool = True,
        since: int | None = None,
    ) -> AsyncIterator[Subscription[Any]]:
        """The history of a market (or of all), then every change to it, without a gap.

        ``async for update in updates`` gives first one Update with the history of each market,
        taken before the body runs; then net changes: take back ``update.undone`` and add
        ``update.events``. A trade in ``undone`` is busted. An order's resting quantity is a sum
        over its events (see ``Replaced``), so their order does not matter. Iteration ends when the
        peer is closed.

        - ``aggregate``, such as a new ``market_data.Candles``, is fed the updates, and the
          iteration gives its changes. Each subscription needs its own. With ``final`` it can be
          saved, together with the subscription's ``final_position``, and passed here with ``since``
          after a restart. Then the peer first catches up, for up to 10 s. HistoryForgotten says
          that trades are missing, and that the newest window may lack some.
        - ``final``: updates contain final events only. ``undone`` is then empty, except for
          ``Carried`` orders if the peer was away for too long.
        - ``buffer``: a reader that is more updates behind gets those that the buffer holds, then
          SubscriberLagged.
        - ``history=False`` leaves the history out, because making the events of 100,000 old orders
          takes seconds. ``undone`` may then name events that the reader never got.
        - ``since``, the ``final_position`` of an update: the first update has only what came later,
          so a program goes on after a restart where it stopped. Each final event is then read once;
          drop what you saved of the others. It works at any peer of the network, and waits until
          that peer has come so far. Raises HistoryForgotten if the position lies before the oldest
          checkpoint that the peer keeps.

        Raises UnknownMarket, PeerClosed, and NoFinality for ``final`` and ``since`` in a network
        without witnesses, where nothing is ever final. Cancelling leaves nothing behind.
        """
        audience = self._driver.updates
        if market is not None:
            self.genesis.market_index(market)
        if final:
            self._require_witnesses()
        if aggregate is not None and (market is None or not history):
            raise UsageError(
                "an aggregate follows the whole history of one market: name the market, and leave "
                "out history="
            )
        if since is not None:
            if market is None or not history or not is_position(since):
                raise UsageError(
                    f"since={since!r} is the final_position of an update; it goes with a market, "
                    "and not with history=False"
                )
            if aggregate is not None and not final:
                raise UsageError(
                    "an aggregate can go on after a restart only if nothing in it is taken back: "
                    "subscribe with final=True, before and after it is saved"
                )
            await self._wait_until_so_far(market, since, with_sums=aggregate is not None)
        await trio.lowlevel.checkpoint()
        self._require_open()
        replica = self._settled()
        snapshot: list[Update] = []
        if since is not None and market is not None:
            snapshot = [replica.market(market).history_since(since)]
        elif history:
            snapshot = replica.snapshot() if market is None else [replica.history(market)]
        wants = None if market is None else lambda update: update.market == market
        if aggregate is None:
            feed = _final_part if final else None
            subscription: Subscription[Any] = Subscription(buffer, snapshot, wants, feed)
        else:
            follower = _Follower(aggregate, self._driver.local_time, final=final)
            subscription = Subscription(buffer, snapshot, wants, follower.feed, follower.wait_s)
        replica.watched = True
        audience.add(subscription)
        self._settled()  # from now on the peer notices by itself that an order has ended
        try:
            yield subscription
        finally:
            audience.remove(subscription)
            replica.watched = len(audience) > 0

    @property
    def _catch_up_s(self) -> float:
        """``CATCH_UP_S``, plus the round trips that a short catch-up takes."""
        return CATCH_UP_S + 8 * slowest_round_trip_us(self.running.links) / 1e6

    async def _wait_until_so_far(
        self, market: str, final_position: int, *, with_sums: bool
    ) -> None:
        """Wait until history is final here up to this position. ``with_sums`` also waits for the
        sums of trades before the peer's history, and first, for a while, for the entries that
        others hold."""
        self._require_witnesses()
        if with_sums:
            with trio.move_on_after(self._catch_up_s):
                await self.wait_until_caught_up()
        while not (
            self._settled().market(market).has_come_to(final_position)
            and (self.replica.past.is_agreed or not with_sums)
        ):
            self._require_open()
            await self._driver.sealed.park()

    @asynccontextmanager
    async def events(self, *, buffer: int = 256) -> AsyncIterator[Subscription[PeerEvent]]:
        """This peer's events besides trading, from now on: PeerUp and DialRefused (first those that
        hold already), PeerDown, CaughtUp, FellBehind, ForkProven, ClockSkew, Divergence,
        FinalityStalled, FinalityResumed, MembersChanged, NetworkContinued.

        Ends, lags and is cancelled as ``subscribe``. Raises PeerClosed.
        """
        audience = self._driver.events
        await trio.lowlevel.checkpoint()
        self._require_open()
        standing: list[PeerEvent] = [
            *map(PeerUp, self.peers()),
            *self._driver.dialer.refusals.values(),
        ]
        subscription: Subscription[PeerEvent] = Subscription(buffer, standing)
        audience.add(subscription)
        try:
            yield subscription
        finally:
            audience.remove(subscription)

    async def wait_until_caught_up(self) -> None:
        """Return when this peer has ``caught_up``; at once if it has.

        A subscription that is opened afterwards begins with the complete history. Without a timeout
        this may wait for ever (no peer answers): bring one, such as ``with trio.fail_after(10)``.
        Raises PeerClosed. Cancelling it changes nothing.
        """
        async with self.events() as events:
            if self.caught_up:
                return
            async for event in events:
                if isinstance(event, CaughtUp) and self.caught_up:
                    return
        raise PeerClosed("this peer was closed before it had caught up")

    async def wait_until_final(self, receipt: Receipt) -> OrderStatus | None:
        """Return once the command's effects are final: the order's status after the latest seal, or
        None if a cancel or replace named an order that never existed.

        That usually takes four or five message delays, but it waits while too few witnesses are
        linked: bring a timeout. Raises NoFinality in a network without witnesses, OrderVoided if
        the order does not count because its author forked its log or was removed, and PeerClosed.
        Cancelling it changes nothing.
        """
        self._require_witnesses()
        await self._wait_for_results([receipt])
        return self._final_status(receipt.order_id)

    async def _wait_for_results(self, receipts: Sequence[Receipt]) -> None:
        """Wait until the final effects of these commands can be read."""
        await trio.lowlevel.checkpoint()
        for receipt in receipts:
            await self._wait_for_seal(receipt)
            while self._is_being_recovered(receipt.order_id) and not self._driver.closed:
                await trio.sleep(POLL_S)
        due_s = self._replay_due_us(receipts) / 1e6
        if due_s > trio.current_time():
            await trio.sleep_until(due_s)
        if self._driver.closed:  # nothing else would finish the replay
            self.replica.settle(now_us=0, local_ms=self.running.local_ms, at_once=True)

    async def _wait_for_seal(self, receipt: Receipt) -> None:
        order_id = receipt.order_id
        while not self._is_sealed(receipt):
            log = self.replica.logs.get(receipt.command_id.author)
            if log is not None and log.is_closed:
                raise OrderVoided(
                    f"{order_id} does not count: its author forked its log, or was removed"
                )
            if self._driver.closed:
                raise PeerClosed(f"this peer was closed before {order_id} was final; it stands")
            if self.replica.sealed.listed:
                raise PeerClosed(f"{order_id} stands, but is not final: {self.submit_obstacle}")
            await self._driver.sealed.park()

    def _is_being_recovered(self, order_id: OrderId) -> bool:
        """Return whether the order closed during an absence, and backfill may still show how."""
        is_missed = any(missed.includes(order_id) for missed in self.replica.past.missed)
        return is_missed and self.running.backfill.is_running

    @property
    def can_dial(self) -> bool:
        """Whether it has a transport, with which it can dial others."""
        return self._driver.endpoint is not None

    @property
    def reachability(self) -> Reachability:
        """The address that this peer advertises, and whether others have dialled it."""
        reached_ms = self.running.reached_ms
        if PUBLIC in reached_ms:
            return Reachability(self.address, "internet", time_at(reached_ms[PUBLIC]))
        if private_ms := [time_ms for scope, time_ms in reached_ms.items() if scope != LOOPBACK]:
            return Reachability(self.address, "private network", time_at(max(private_ms)))
        if LOOPBACK in reached_ms:
            return Reachability(self.address, "this machine", time_at(reached_ms[LOOPBACK]))
        return Reachability(self.address, None, None)

    def join(self, address: str, *, peer_id: PeerId | None = None) -> None:
        """Dial this address, too: now, and whenever no link to the peer there stands.

        It counts as one of the ``bootstrap`` addresses. With ``peer_id`` it counts as a gossiped
        address of this peer: it is dialled when a link is wanted, and forgotten if no peer answers
        for long. Naming an address twice changes nothing. Returns at once; ``events`` tells when
        the peer is linked. Raises PeerClosed, and UsageError if this is no address.
        """
        self._require_open()
        (dialled,) = _addresses(self._transport, [address])
        self._driver.give(Learn(dialled, peer_id))

    def peers(self) -> list[PeerId]:
        """The peers it has links to, sorted; none when it is closed."""
        return [] if self._driver.closed else super().peers()

    def links(self) -> list[LinkStatus]:
        """The state of each link, sorted by peer; none when it is closed. Costs a look-up per link
        and author."""
        return [] if self._driver.closed else super().links()

    @property
    def running(self) -> GossipProtocol:
        """The protocol object, for debugging. Give it no inputs."""
        return self._driver.protocol

    def _settled(self) -> Replica:
        self._driver.settle()
        return self._driver.protocol.replica

    def _queue_drops(self) -> int:
        return self._driver.connections.queue_drops

    def _queued_bytes(self, link: LinkId) -> int:
        return self._driver.connections.queued_bytes(link)

    def _relayed(self) -> tuple[int, int]:
        junction = self._driver.junction
        return junction.tunnel_count, junction.relayed_bytes

    def _commit_times(self) -> Distribution:
        return self._driver.writer.commits.distribution()

    def _require_open(self) -> None:
        if self._driver.closed:
            raise PeerClosed("this peer is closed; its `async with` block has ended")


async def wait_until_equal(peers: Iterable[Peer]) -> None:
    """Return when all these peers hold the same entries and the same books.

    Without a timeout it may wait for ever (a peer that is cut off): bring one, such as
    ``with trio.fail_after(10)``. Raises PeerClosed if all of them are closed and will never be
    equal. Cancelling it changes nothing.
    """
    waiting = list(peers)
    while not hold_equal_books(waiting):
        if all(peer._driver.closed for peer in waiting):
            raise PeerClosed("these peers are closed, and they do not hold the same")
        await trio.sleep(POLL_S)
    await trio.lowlevel.checkpoint()


def _final_part(update: Update) -> Update | None:
    """The final part of an update, or None."""
    carried = tuple(event for event in update.undone if isinstance(event, Carried))
    if not (update.final or carried or update.forgotten):
        return None
    return replace(update, undone=carried, events=update.final)


class _Follower:
    """Feeds updates to an aggregate, and sets its time when that changes it."""

    def __init__(
        self, aggregate: Aggregate[Any], clock: Callable[[], datetime], *, final: bool
    ) -> None:
        self._aggregate = aggregate
        self._clock = clock
        self._final = final

    def feed(self, update: Update | None) -> Any:
        if self._final and update is not None:
            update = _final_part(update)
        self._aggregate.set_time(self._clock())
        return self._aggregate.changes() if update is None else self._aggregate.feed(update)

    def wait_s(self) -> float:
        """The time until the aggregate changes by itself."""
        changes_at = self._aggregate.changes_at
        return inf if changes_at is None else (changes_at - self._clock()).total_seconds()


def _store(
    store: Store | str | os.PathLike[str] | None,
    keep: Literal["recent", "all"],
    checkpoint: str | None,
) -> Store:
    if isinstance(store, str | os.PathLike):
        from gossipbook.storage.sqlite.store import (
            SqliteStore,  # only now: it takes a while to load
        )

        return SqliteStore(store, keep=keep, checkpoint=checkpoint)
    if keep != "recent":
        raise UsageError(
            f"keep={keep!r} is for a store in a file: name its path, or write SqliteStore(path, "
            f"keep={keep!r})"
        )
    return MemoryStore() if store is None else store


def _retention_ms(keep_trades: timedelta | None) -> int | None:
    if keep_trades is None:
        return None
    if not isinstance(keep_trades, timedelta) or keep_trades < timedelta(0):
        raise UsageError(
            f"invalid keep_trades={keep_trades!r}: give a duration such as timedelta(days=90), or "
            "None to keep all trades"
        )
    return keep_trades // timedelta(milliseconds=1)


def _traits_of(endpoint: Endpoint | None) -> TransportTraits:
    opens_tunnels = isinstance(endpoint, TunnelEndpoint)
    listens = endpoint is not None and endpoint.address is not None
    traits = TransportTraits(opens_tunnels, relays_tunnels=opens_tunnels and listens)
    return traits._replace(scope_of=getattr(endpoint, "scope_of", traits.scope_of))


def _ends_at_legacy_listing(genesis: Genesis, stored: StoredState, owner: PeerId) -> bool:
    has_approvals = any(listing.is_legacy for _, listing in listings_in(stored.entries))
    return has_approvals and bool(replica_of(genesis, stored, owner).sealed.listed)


async def _follow_legacy_listing(genesis: Genesis, opened: OpenStore, owner: PeerId) -> Genesis:
    """Move a store whose network witnesses running 0.3 have ended into the next network."""
    genesis, write, _ = listed_network(
        replica_of(genesis, opened.stored, owner), opened.stored.peers
    )
    if not hasattr(opened, "go_on"):
        raise StoreError(
            f"witnesses that run 0.3 have listed a market, so {genesis.name!r} continues as "
            f"network {genesis.network_id.hex()[:16]}, and this store cannot follow; open a peer "
            "with that network's file and a new store"
        )
    await opened.go_on(genesis, write)
    return genesis


def _may_have_a_past(peer_id: PeerId, genesis: Genesis, stored: StoredState, store: Store) -> bool:
    """Whether other members may hold entries of this key although its file has none: the disk may
    have been replaced. A store in memory ends with its process, so a new one is no sign of a
    loss."""
    has_others = any(member != peer_id for member in genesis.members or ())
    if stored.own_length or not has_others or isinstance(store, MemoryStore):
        return False
    from gossipbook.storage.sqlite.store import SqliteStore  # only now: it takes a while to load

    return isinstance(store, SqliteStore)


def _sizes(peer: Peer) -> dict[str, int]:
    return {"entries": peer.entry_count, "authors": len(peer.replica.frontier)}


def _addresses(transport: Transport | None, texts: Iterable[str]) -> list[Address]:
    """The addresses to dial, as the transport parses them."""
    if isinstance(texts, str):
        raise UsageError(f"bootstrap={texts!r}; give a list of addresses: [{texts!r}]")
    addresses = list(texts)
    if transport is None:
        if addresses:
            raise UsageError(f"address {addresses[0]!r} needs a transport; pass transport=")
        return []
    if not hasattr(transport, "parse_address"):
        listen = transport if isinstance(transport, str) else "0.0.0.0:7000"
        raise UsageError(
            f"transport={transport!r}; write transport=gb.TlsTransport({listen!r}), or in one "
            "process network.transport() of a gb.MemoryNetwork()"
        )
    return [transport.parse_address(address) for address in addresses]


def _check_types(genesis: object, keypair: object) -> None:
    if not isinstance(genesis, Genesis):
        raise UsageError(f"open_peer({genesis!r}, ...): the first argument is a Genesis")
    if not isinstance(keypair, Keypair):
        raise UsageError(
            f"open_peer(genesis, {type(keypair).__name__}): the second argument is a Keypair, "
            "such as Keypair.generate()"
        )
