"""The readable half of a peer: books, trades, orders, receipts, links, counters.

``PeerView`` is the same for a peer on trio and in the simulator: each derives from it, and adds its
protocol object and the way to settle it. Reading brings the books up to date first, so an answer
counts every entry that has arrived. Nothing here waits.
"""

from collections.abc import Callable, Iterable, Sequence
from copy import deepcopy
from dataclasses import dataclass, field, replace
from datetime import datetime
from decimal import Decimal
from functools import cached_property
from typing import Any, Literal, TypeAlias

from gossipbook.book.commands import CommandId, LimitOrder, MarketOrder, OrderId
from gossipbook.book.events import Event, Fill, OrderState, OrderStatus, Trade
from gossipbook.book.order_book import Book, PriceLevel
from gossipbook.book.payload import Instruction, Placement
from gossipbook.book.reports import CommandRecord
from gossipbook.encoding import MAX_INTEGER
from gossipbook.errors import ClientIdTooOld, HistoryForgotten, NoFinality, UsageError
from gossipbook.genesis import Funds, Genesis
from gossipbook.gossip.interface import (
    Address,
    Finality,
    FinalityStalled,
    LinkId,
    Submitted,
    SyncProgress,
    UpgradeStatus,
    WitnessStatus,
    shown,
)
from gossipbook.gossip.link import Link
from gossipbook.gossip.outbox import GossipStatistics
from gossipbook.histogram import Distribution, Histogram
from gossipbook.identity import PeerId, short
from gossipbook.ledger.query import Query, Reading
from gossipbook.log.entry import NO_ENTRY, EntryId
from gossipbook.log.fork import ForkProof
from gossipbook.log.seal import FinalSeal
from gossipbook.market_data.exact import ZERO, add, average, multiply
from gossipbook.market_data.positions import Position, position_of
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.replica.approving import approval_of, pending_listings, require_room, why_pending
from gossipbook.replica.final_position import is_position, unpack_position
from gossipbook.replica.listing import UPGRADE_APPROVAL, Listing, ListMarket, Upgrade
from gossipbook.replica.market import Update
from gossipbook.replica.membership import (
    MemberChange,
    Membership,
    decode_change,
    encode_change,
    new_key,
)
from gossipbook.replica.pruned import newest
from gossipbook.replica.replica import Replica
from gossipbook.util.pickles import with_defaults_for_old_pickles

Order: TypeAlias = LimitOrder | MarketOrder
"""An order to place."""

COMMIT_TIMES_S = (
    0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0
)  # fmt: skip
"""Bounds of the histogram of commits: from memory to a disk in trouble."""


@with_defaults_for_old_pickles(guests=0, tunnels=0, relayed_tunnels=0, relayed_bytes=0)
@dataclass(frozen=True, slots=True)
class PeerStatistics:
    """Counts of one peer since it was opened; a copy that does not change any more."""

    entries: int
    held_back_entries: int
    """Entries that wait for the time at which they are dated."""
    authors: int
    trades: int
    busted_trades: int
    """Trades that were taken back, counted while the peer has subscribers."""
    applied_commands: int
    undone_commands: int
    """Commands that were taken back because an earlier one arrived late."""
    deepest_undo: int
    latest_undo: int
    undo_depths: Distribution
    """The number of commands that each undo took back."""
    fork_proofs: int
    """Authors that are proven to have signed two histories."""
    divergences: dict[str, int]
    """``Divergence`` events by status: "claimed", "healed", "unresolved"."""
    links: int
    caught_up: bool
    queued_submits: int
    queue_drops: int
    """Pushes that were left out because a link was too slow; gossip brings their entries later."""
    commits: int
    commit_times_s: Distribution
    """The durations of the store's transactions; all 0 in virtual time."""
    gossip: GossipStatistics
    seals: int = 0
    """The number of the latest seal."""
    unsealed_entries: int = 0
    """Entries that wait for the next seal."""
    final_trades: int = 0
    finality_stalled: bool = False
    """Whether nothing has become final for seconds, although something should have."""
    unsigned_checkpoints: int = 0
    """The latest checkpoints that too few witnesses have signed. While there are any, nothing more
    is forgotten."""
    guests: int = 0
    """Links beyond ``GossipConfig.link_limit``, whose peers are asked to move if they can."""
    tunnels: int = 0
    """Links of this peer that run through a relay."""
    relayed_tunnels: int = 0
    """Tunnels between other witnesses that run through this peer."""
    relayed_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Reachability:
    """Whether other peers can dial this one, judged by the links that they have opened to it.

    A peer that has dialled all others first is never dialled, so None does not prove a closed port.
    """

    address: str | None
    """The address that it advertises; None if it does not listen. With a host that stands for all
    addresses, such as 0.0.0.0, each peer uses the one from which this peer connects."""
    reached_from: Literal["internet", "private network", "this machine"] | None
    """The farthest place from which a link has come in since the start; None if none has."""
    reached_at: datetime | None
    """When the latest link came in from there."""


@with_defaults_for_old_pickles(book_equal=None, via=None)
@dataclass(frozen=True, slots=True)
class LinkStatus:
    """A link to another peer; a copy that does not change any more."""

    peer_id: PeerId
    address: str | None
    """The address at which the peer can be dialled; None if it is unknown."""
    dialled: bool
    """Whether we dialled the peer; otherwise it dialled us."""
    since_s: float
    """The link's age."""
    phi: float
    """The suspicion that its silence raises: at 3, a working link is silent for so long once in
    1,000 times. A link is given up at ``GossipConfig.phi_threshold_milli`` / 1,000."""
    round_trip_s: float | None
    """The median duration of the latest pings; None before the first came back."""
    clock_offset_s: float | None
    """The peer's clock minus ours, by the fastest recent ping."""
    entries_ahead: int | None
    """Entries that the peer claims to hold and we do not; None until it has told what it holds."""
    entries_behind: int
    """Entries that we hold and the peer, as far as we know, does not."""
    queued_bytes: int
    """Bytes that wait to be sent to the peer."""
    book_equal: bool | None = None
    """Whether its books were like ours when they were last compared, about a second ago; None
    before the first time."""
    via: PeerId | None = None
    """The relay, if this is a tunnel between two witnesses."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """A submitted command, which is on disk.

    - ``order_id``: the order placed, or the target of a cancel or replace.
    - ``entry_id``: all zeros for a repeated call that only a checkpoint remembers.
    - ``seen_by()``: the number of linked peers that are known to hold the entry by now. It is 0 at
      first, because peers take a while to say so. In a pickled receipt it does not change any more.
    """

    command_id: CommandId
    order_id: OrderId
    entry_id: EntryId
    _seen_by: Callable[[int], int] = field(repr=False, compare=False)

    def seen_by(self) -> int:
        return self._seen_by(self.command_id.seq)

    def __reduce__(self) -> tuple[type["Receipt"], tuple[object, ...]]:
        seen_by = _AsItWas(self.seen_by())
        return Receipt, (self.command_id, self.order_id, self.entry_id, seen_by)

    def __deepcopy__(self, _: object) -> "Receipt":
        return self


@dataclass(frozen=True, slots=True)
class _AsItWas:
    """The number of peers that held an entry when its receipt was pickled."""

    count: int

    def __call__(self, _: int) -> int:
        return self.count


@dataclass(frozen=True, slots=True)
class OrderResult:
    """The final result of an order: it traded, it rests, or it was rejected. A resting order may
    trade later; ``peer.order(result.order.order_id)`` follows it.

    ``fills`` are its trades so far, oldest first. ``str()`` gives the result in words: "buy 5 at
    10.00 in TEA: 3 resting, 2 filled; 9.95 on average".
    """

    order: OrderStatus
    fills: tuple[Fill, ...]
    receipt: Receipt

    @property
    def state(self) -> OrderState:
        """ "filled", "open" while some of it rests, "cancelled" or "rejected"."""
        return self.order.state

    @property
    def filled(self) -> Decimal:
        """The quantity that it traded."""
        return self.order.filled

    @property
    def remaining(self) -> Decimal:
        """The quantity that rests and can still trade."""
        return self.order.remaining

    @property
    def reason(self) -> str | None:
        """The reason for which it was rejected or its rest cancelled; None if neither happened."""
        return self.order.reason

    @property
    def average_price(self) -> Decimal | None:
        """The average price of its trades; None if it has not traded, or if this peer has forgotten
        some of the trades."""
        quantity, amount = ZERO, ZERO
        for fill in self.fills:
            quantity = add(quantity, fill.quantity)
            amount = add(amount, multiply(fill.quantity, fill.price))
        return average(amount, quantity) if quantity and quantity == self.filled else None

    def __str__(self) -> str:
        price = self.average_price
        return str(self.order) if price is None else f"{self.order}; {price:f} on average"


class PeerView:
    """The readable half of a peer. Raises UnknownMarket for a symbol that the genesis lacks."""

    @property
    def peer_id(self) -> PeerId:
        """The public key that names this peer and signs its orders."""
        return self.running.own_id

    @property
    def running(self) -> GossipProtocol:
        """The protocol object, for debugging."""
        raise NotImplementedError

    def _settled(self) -> Replica:
        """The replica, after applying everything that has arrived."""
        raise NotImplementedError

    @property
    def replica(self) -> Replica:
        """The logs and engines, for debugging. Change nothing in it."""
        return self.running.replica

    @property
    def genesis(self) -> Genesis:
        """The network that this peer belongs to, with its present markets."""
        return self.running.genesis

    @cached_property
    def names(self) -> dict[PeerId, str]:
        """The members' names for people: those of the genesis, which you may change and add to.
        They decide nothing, and no other peer learns them."""
        return dict(self.genesis.names)

    @property
    def caught_up(self) -> bool:
        """Whether the books are up to date with the linked peers: everything that they held when
        they were linked is here and matched, and they have confirmed the length of our own log.

        A peer that knows no other is caught up at once. That ends when no link is left, or when
        entries of a linked peer have been missing for a second (after a partition, say), but not
        with each order that comes in. Entries dated ahead of our clock and those beyond a proven
        fork do not count. Nor do those that a peer claims and never sends, provided that another
        linked peer has sent all that it holds.
        """
        return self.running.caught_up

    @property
    def sync_progress(self) -> SyncProgress | None:
        """The progress of the checkpoint download; None if there is none. The entries after the
        checkpoint follow it, and then the peer has ``caught_up``."""
        return self.running.sync_progress

    @property
    def can_submit(self) -> bool:
        """Whether ``submit`` would sign at once; ``submit_obstacle`` says why not."""
        return self.submit_obstacle is None

    @property
    def submit_obstacle(self) -> str | None:
        """The reason for which ``submit`` would wait or fail now, and what to do about it; None if
        it would do neither."""
        error = self.running.submit_obstacle()
        return None if error is None else str(error)

    @property
    def root(self) -> bytes:
        """One hash (32 bytes) over all of this peer's markets."""
        return self._settled().book_root()

    @property
    def frontier_root(self) -> bytes:
        """One hash (32 bytes) over all logs: equal at two peers that hold the same entries."""
        return self.replica.frontier.root()

    @property
    def entry_count(self) -> int:
        """The number of entries that count at this peer; those beyond a fork do not."""
        return self.replica.entry_count

    @property
    def finality(self) -> Finality | None:
        """The state of finality; None in a network without witnesses."""
        return self.running.witnessing.status()

    @property
    def witnesses(self) -> tuple[WitnessStatus, ...]:
        """Each witness, with the reason if it does not vote; empty in a network without
        witnesses."""
        return self.running.witnessing.attendance.witnesses()

    @property
    def stall(self) -> FinalityStalled | None:
        """The reason why nothing becomes final at present, with its remedy; None without a stall.

        At a witness it is also set while no order waits, once a quorum has been lacking for 10 s.
        """
        witnessing = self.running.witnessing
        if witnessing.is_stalled or witnessing.attendance.lacks_quorum:
            return witnessing.attendance.diagnose()
        return None

    @property
    def membership(self) -> Membership:
        """The members and witnesses after the latest seal, and the changes that some witnesses have
        approved, but not enough."""
        return self.replica.sealed.membership

    @property
    def checkpoint(self) -> str | None:
        """The latest checkpoint that the witnesses have signed, as ``number:root``; None before the
        first. Give it to a newcomer who trusts you: ``open_peer(checkpoint=...)``."""
        known = self.running.checkpoints
        latest = known.vouched[max(known.vouched)]
        return latest.name(self.genesis.network_id) if latest.number else None

    @property
    def listings(self) -> list[Listing]:
        """The markets that witnesses have approved and that are not listed yet; ``why_pending``
        gives the reason."""
        return pending_listings(self._settled())

    def why_pending(self, listing: Listing) -> str:
        """The reason why one of the ``listings`` has not taken effect, and what to do."""
        return why_pending(listing, self._settled())

    @property
    def upgrade(self) -> UpgradeStatus | None:
        """The state of the network's upgrade from 0.3; None in a network without witnesses, which
        needs none."""
        return self.running.activation.status() if self.replica.has_witnesses else None

    def _approval(self, change: MemberChange | ListMarket | Upgrade, *, force: bool) -> bytes:
        """The change, encoded to be signed. Raises NoFinality, and UsageError if our approval would
        not count or would change nothing."""
        self._require_witnesses()
        if isinstance(change, ListMarket):
            market = change.applied_to(self._settled().genesis)
            data = approval_of(market, self.replica)
        elif isinstance(change, Upgrade):
            data = UPGRADE_APPROVAL
        else:
            data = encode_change(change, self.genesis)
        if self.peer_id not in self.membership.witnesses:
            raise UsageError(
                f"{short(self.peer_id)} is no witness: its approval counts for nothing; the "
                "witnesses have to approve it"
            )
        if isinstance(change, ListMarket) and not force:
            waiting = self.running.own.waiting_approvals
            require_room(market, self.replica, self.peer_id, waiting)
        if isinstance(change, Upgrade) and self.replica.is_upgraded:
            raise UsageError(
                f"{self.genesis.name!r} is upgraded already; there is nothing to approve"
            )
        if isinstance(change, ListMarket | Upgrade):
            return data
        change, is_closed = decode_change(data), self.replica.is_closed
        new = new_key(change)
        if new is not None and is_closed(new):
            raise UsageError(f"the key {short(new)} has ended for good; name a new one")
        if self.membership.is_made(change, is_closed, self.replica.has_estate):
            raise UsageError(
                f"to {change} would change nothing; `membership` shows who writes and who decides"
            )
        if not force and self.running.witnessing.would_stall(change):
            raise UsageError(
                f"if you {change}, too few witnesses are linked to decide what is final, and "
                "nothing is final until more are here; if you know that they come, force it"
            )
        return data

    def _require_witnesses(self) -> None:
        if not self.genesis.witnesses:
            raise NoFinality(
                f"{self.genesis.name!r} has no witnesses, so nothing is ever final and its members "
                "never change; name some in the genesis: Genesis(..., witnesses=[...])"
            )

    @property
    def final_seals(self) -> Sequence[FinalSeal]:
        """The seals that this peer keeps, with their certificates, for debugging."""
        return self.replica.seals

    def is_final(self, receipt: Receipt) -> bool:
        """Whether this command's effects are final, and so is all that ``order`` shows of its order
        now, fills included. A new fill makes this false until that is final, too."""
        order = self.order(receipt.order_id)
        return self._is_sealed(receipt) and (order is None or order.final)

    def _is_sealed(self, receipt: Receipt) -> bool:
        """Whether a seal covers the command, so that its place in history is final."""
        seq, log = receipt.command_id.seq, self.replica.logs.get(receipt.command_id.author)
        if log is None or seq >= log.sealed_length:
            return False
        # Without a fork, the number suffices: the id changes if the entry was signed again in the
        # network that continues the receipt's.
        return seq < log.first or log.forked_at is None or log.id_at(seq) == receipt.entry_id

    def book(self, market: str, *, final: bool = False) -> Book:
        """The resting orders of a market now, as a copy that does not change any more.

        With ``final``, the orders after the latest seal. If the best prices are enough, ``depth``
        is cheaper. An expired order stays in the book until the market's next command, so that
        equal entries give equal books; ``depth`` leaves it out.
        """
        replica = self._settled()
        if final:
            return replica.market(market).as_sealed(lambda engine: engine.book())
        return replica.book(market)

    def depth(self, market: str, levels: int = 10) -> tuple[list[PriceLevel], list[PriceLevel]]:
        """The best bids and the best asks, best first, without expired orders. The cost grows with
        the result, not with the book."""
        return self._settled().market(market).engine.depth(levels, self._local_ms())

    def trades(self, market: str, last: int | None = None, *, final: bool = False) -> list[Trade]:
        """The newest ``last`` of a market's recent trades (all if None), oldest first, in merge
        order. The cost grows with the result, not with the history. ``ledger`` has the older ones.

        With ``final``, only final trades. Of two such lists, from any peers at any time, one is the
        beginning of the other.
        """
        return self._settled().trades(market, last, final=final)

    def fills(
        self,
        market: str,
        last: int | None = None,
        *,
        since: int | None = None,
        final: bool = False,
    ) -> list[Fill]:
        """The fills of our own orders, oldest first, or the newest ``last`` of them. A trade with
        ourselves makes two. The cost grows with the result, not with the history.

        With ``since``, the ``final_position`` of an update, only the fills after it; raises
        HistoryForgotten if that lies before the oldest checkpoint that the peer keeps. With
        ``final``, only final fills.
        """
        if since is not None and not is_position(since):
            raise UsageError(f"since={since!r}; give the final_position of an update")
        replica, own_id = self._settled(), self.peer_id
        return replica.market(market).fills(own_id, last, since=since, final=final)

    def _read_ledger(self, market: str, since: int | None, query: Query) -> Reading:
        """Begin a reading of the ledger, with the arguments of ``Peer.ledger``."""
        self._require_witnesses()
        if since is not None:
            if not is_position(since):
                raise UsageError(f"since={since!r}; give the final_position of an update")
            query = replace(query, position=unpack_position(since)[0])
        return Reading(self._settled().ledger(market), query)

    def final_position(self, market: str) -> int:
        """The end of final history at present. Keep it, and pass it as ``since=`` later: ``fills``
        and ``Peer.subscribe`` then return only what came after it."""
        return self._settled().market(market).told_position

    def commands(self, market: str, *, final: bool = False) -> list[CommandRecord]:
        """Every command of a market in merge order: (command_id, command, outcome, time). With
        ``final``, only the final ones."""
        return self._settled().market(market).commands(final=final)

    def history(self, market: str) -> Update:
        """The known history of a market as one update, with which a subscription begins, too. Feed
        it to an ``Aggregate`` for candles or positions up to now."""
        return self._settled().history(market)

    def outcome(self, command_id: CommandId) -> Event | None:
        """The result of a command: Accepted, Rejected, Cancelled or Replaced. None if this peer
        does not know the command. The cost does not grow with the history."""
        market = self._settled().market(_checked(command_id, "outcome").market)
        return market.outcome(command_id[1:])

    def position(
        self, market: str, author: PeerId | None = None, *, final: bool = False
    ) -> Position:
        """The total that an author, by default this peer, has bought and sold in a market.

        It counts from the network's beginning, forgotten trades included, unless ``position_since``
        says otherwise. With ``final``, only final trades count. The cost does not grow with the
        history. Raises PositionUnknown while the sums of forgotten trades are not here yet;
        ``Peer.wait_until_caught_up`` waits for them.
        """
        replica, author = self._settled(), self.peer_id if author is None else author
        listed = replica.market(market)
        return position_of(listed.revision.market, replica.traded(listed, author, final=final))

    def available(
        self, market: str, author: PeerId | None = None, *, final: bool = False
    ) -> Funds | None:
        """Return what an author, by default this peer, can still sell and spend in a market; None
        if the market has no funds. Raises UnknownMarket.

        That is its funds, plus what its trades brought, minus what they took and what its open
        orders reserve. With ``final``, only final commands count. A key that has never been a
        member has nothing, and a removed one shows what it left.
        """
        author = self.peer_id if author is None else author
        replica = self._settled()
        listed, members = replica.market(market), self.membership.members
        funds = listed.available(author, final=final)
        if funds is None or members is None or author in members or replica.is_closed(author):
            return funds
        return listed.revision.market.funds_from_units(0, 0)

    def position_since(self, market: str) -> datetime:
        """The time since which ``position`` counts: the network's beginning, or later if all peers
        had forgotten the first trades before they kept such sums. Raises PositionUnknown."""
        self.genesis.market_index(market)
        return self.replica.counted_since

    def orders(
        self, market: str | None = None, *, closed: bool = False, last: int | None = None
    ) -> list[OrderStatus]:
        """Our own open orders in one market or in all; with ``last``, the newest of them. After a
        start, the list is complete once the peer has ``caught_up``.

        With ``closed``, those that were rejected, filled or cancelled, oldest first. At least the
        newest 1,000 are remembered, across checkpoints and restarts.
        """
        if closed:
            return [*self._settled().closed_orders(self._symbols(market), last)]
        orders = [order for order in self._own_in_books(market) if order.state == "open"]
        return orders if last is None else [*newest(orders, last)]

    def _own_in_books(self, market: str | None) -> list[OrderStatus]:
        """Our own orders in the books, including expired ones that no command has removed yet."""
        replica = self._settled()
        return [
            status
            for symbol in self._symbols(market)
            for key in replica.market(symbol).engine.resting(self.peer_id)
            if (status := replica.market(symbol).status_of(key))
        ]

    def _symbols(self, market: str | None) -> list[str]:
        """The symbol of this market, or of all. Raises UnknownMarket."""
        markets = self.genesis.markets if market is None else [self.genesis.market(market)]
        return [listed.symbol for listed in markets]

    def order(self, order_id: OrderId) -> OrderStatus | None:
        """The status of an order; None if this peer does not know the order.

        Raises UsageError if this is no order id, such as ``receipt.order_id``.
        """
        return self._settled().order(_checked(order_id, "order"))

    def _receipts_of(self, client_id: int, submitted: Submitted) -> list[Receipt]:
        """The receipts of our call with this id, as far as this peer remembers it. Raises
        ClientIdTooOld if it remembers nothing of a call that was submitted."""
        own, seen_by = self.running.own, self.running.seen_by
        call = own.calls.find(client_id)
        if call is None:
            return []
        if commands := own.calls.commands_of(call):
            return make_receipts(
                commands, submitted, genesis=self.genesis, author=self.peer_id, seen_by=seen_by
            )
        places = range(call.first, call.first + call.length)
        order_ids = [
            CommandId(market.symbol, self.peer_id, call.seq, index)
            for index in places
            for market in self.genesis.markets
        ]
        receipts = [Receipt(one, one, NO_ENTRY, seen_by) for one in order_ids if self.order(one)]
        if not receipts:
            raise ClientIdTooOld(
                f"client_id={client_id} was submitted so long ago that this peer has forgotten its "
                "orders; position() counts what they traded, and repeating the call places nothing"
            )
        return receipts

    def _to_place(self, order: Order | Sequence[Order]) -> list[Order]:
        """The orders as a list. Raises NoFinality, and UsageError for commands that are no
        orders."""
        self._require_witnesses()
        orders: list[Any] = [*order] if isinstance(order, list | tuple) else [order]
        for one in orders:
            if not isinstance(one, LimitOrder | MarketOrder):
                raise UsageError(f"place({one!r}): place limit and market orders; submit the rest")
        return orders

    def _replay_due_us(self, receipts: Sequence[Receipt]) -> int:
        """Return the monotonic time from which a read applies the latest seal in the markets of
        these commands. It is in the future while an expensive replay is paced."""
        symbols = dict.fromkeys([receipt.order_id.market for receipt in receipts])
        due_us = [self.replica.market(symbol).earliest_settle_us() for symbol in symbols]
        return max(due_us, default=0)

    def _final_status(self, order_id: OrderId) -> OrderStatus | None:
        """The status after the latest seal of an order that is sealed."""
        replica = self.replica
        # A seal has many readers, and only the first has anything to apply, unless orders expire.
        if replica.needs_settling or replica.market(order_id.market).engine.is_timed:
            replica = self._settled()
        status = replica.market(order_id.market).final_status_of(order_id[1:])
        return status or replica.closed_order(order_id)

    def _result_of(self, receipt: Receipt) -> OrderResult:
        """The result of an order that is final. Raises HistoryForgotten."""
        order_id = receipt.order_id
        status, market = self._final_status(order_id), self.replica.market(order_id.market)
        if status is None:
            raise HistoryForgotten(
                f"{order_id} was placed long ago and is not open any more; this peer has forgotten "
                "what became of it"
            )
        return OrderResult(status, tuple(market.final_fills_of(order_id[1:])), receipt)

    def proofs(self) -> list[ForkProof]:
        """The fork proofs held, sorted by author."""
        return self.replica.proofs()

    def peers(self) -> list[PeerId]:
        """The peers it has links to, sorted."""
        return self.running.linked_peers

    def links(self) -> list[LinkStatus]:
        """The state of each link, sorted by peer. Costs a look-up per link and author."""
        replica = self._settled()  # this also brings the protocol's time up to date
        protocol = self.running
        return [
            link_status(
                link,
                replica,
                address=link.address or protocol.address_book.address_of(link.peer_id),
                now_us=protocol.now_us,
                queued_bytes=self._queued_bytes(link.id),
                book_equal=protocol.divergences.are_equal(link),
            )
            for link in protocol.links
        ]

    def statistics(self) -> PeerStatistics:
        """Counts of this peer's work since it was opened."""
        protocol, replica = self.running, self._settled()
        undo_depths, commit_times = replica.undos.distribution(), self._commit_times()
        links = [*filter(None, map(protocol.link_to, self.peers()))]
        relayed_tunnels, relayed_bytes = self._relayed()
        return PeerStatistics(
            entries=replica.entry_count,
            held_back_entries=replica.held_count,
            authors=len(replica.frontier),
            trades=replica.trade_count(),
            busted_trades=replica.busted_count,
            applied_commands=replica.applied_count,
            undone_commands=replica.undone_count,
            deepest_undo=int(undo_depths.largest),
            latest_undo=int(undo_depths.latest),
            undo_depths=undo_depths,
            fork_proofs=sum(log.proof is not None for log in replica.logs.values()),
            divergences=dict(protocol.statistics.divergences),
            links=len(links),
            caught_up=self.caught_up,
            queued_submits=protocol.own.queued_count,
            queue_drops=self._queue_drops(),
            commits=commit_times.count,
            commit_times_s=commit_times,
            gossip=deepcopy(protocol.statistics),
            seals=replica.sealed.number,
            unsealed_entries=sum(log.length - log.sealed_length for log in replica.logs.values())
            if replica.has_witnesses
            else 0,
            final_trades=replica.final_trade_count(),
            finality_stalled=protocol.witnessing.is_stalled,
            unsigned_checkpoints=protocol.checkpoints.unsigned_count,
            guests=sum(link.is_guest for link in links),
            tunnels=sum(link.via is not None for link in links),
            relayed_tunnels=relayed_tunnels,
            relayed_bytes=relayed_bytes,
        )

    def _local_ms(self) -> int:
        """The peer's clock, corrected by those of its links, in milliseconds since 1970."""
        return self.running.local_ms

    # Only the driver of a real peer has values for these.

    def _queue_drops(self) -> int:
        """The number of pushes left out because a link's queue was full."""
        return 0

    def _queued_bytes(self, link: LinkId) -> int:
        """The bytes that wait to be sent over a link."""
        return 0

    def _relayed(self) -> tuple[int, int]:
        """Return the number of tunnels through this peer, and the bytes that it has relayed."""
        return 0, 0

    def _commit_times(self) -> Distribution:
        """The durations of the store's transactions, in seconds."""
        return Histogram(COMMIT_TIMES_S).distribution()


def checked_client_id(client_id: object) -> int:
    """The client id as the log holds it: 0 for none. Raises UsageError."""
    if client_id is None:
        return 0
    if type(client_id) is not int or not 0 < client_id <= MAX_INTEGER:
        raise UsageError(
            f"client_id={client_id!r}; give a whole number above zero that rises from call to "
            "call, such as max(last + 1, time.time_ns())"
        )
    return client_id


def _checked(order_id: object, method: str) -> CommandId:
    if not isinstance(order_id, CommandId):
        raise UsageError(
            f"{method}({order_id!r}): give an OrderId, such as a receipt's order_id or "
            "OrderId.parse(text)"
        )
    return order_id


def hold_equal_books(views: Iterable[PeerView]) -> bool:
    """Whether the peers hold the same entries and the same books, with no submit under way."""
    peers = list(views)
    if not peers:
        return True
    if any(peer.running.own.in_flight or peer.running.own.queued_count for peer in peers):
        return False
    first = peers[0].frontier_root
    if any(peer.frontier_root != first for peer in peers):
        return False
    if len({peer.replica.sealed.id for peer in peers}) > 1:
        return False  # entries that some have not sealed may stand in another order
    roots = {peer.root for peer in peers}
    return len(roots) == 1 and not any(peer.replica.needs_settling for peer in peers)


def make_receipts(
    instructions: Sequence[Instruction],
    submitted: Submitted,
    *,
    genesis: Genesis,
    author: PeerId,
    seen_by: Callable[[int], int],
) -> list[Receipt]:
    """A receipt for each command of one submit."""
    receipts = []
    for index, instruction in enumerate(instructions, submitted.first_index):
        symbol = genesis.revisions[instruction.market].symbol
        command_id = order_id = CommandId(symbol, author, submitted.seq, index)
        if not isinstance(instruction, Placement):
            order_id = CommandId(symbol, author, instruction.target_seq, instruction.target_index)
        receipts.append(Receipt(command_id, order_id, submitted.entry_id, seen_by))
    return receipts


def link_status(
    link: Link,
    replica: Replica,
    *,
    address: Address | None,
    now_us: int,
    queued_bytes: int,
    book_equal: bool | None,
) -> LinkStatus:
    """The state of the link at the monotonic time ``now_us``."""
    offset_us = link.clock.offset_us
    pinged = offset_us is not None
    ahead, behind = _apart(link, replica)
    return LinkStatus(
        peer_id=link.peer_id,
        address=None if address is None else shown(address),
        dialled=link.dialled,
        since_s=(now_us - link.opened_us) / 1e6,
        phi=max(0, link.detector.phi_milli(now_us)) / 1000,
        round_trip_s=link.round_trip_us / 1e6 if pinged else None,
        clock_offset_s=None if offset_us is None else offset_us / 1e6,
        entries_ahead=ahead if link.has_told else None,
        entries_behind=behind,
        queued_bytes=queued_bytes,
        book_equal=book_equal,
        via=link.via,
    )


def _apart(link: Link, replica: Replica) -> tuple[int, int]:
    """The number of entries that only the linked peer has, and of those that only we have.

    Entries beyond a proven fork do not count on either side.
    """
    ahead = common = 0
    for author, length in link.known.items():
        ours = replica.logs.get(author)
        if ours is None:
            ahead += length
        elif length > ours.length:
            common += ours.length
            ahead += max(
                0, (length if ours.forked_at is None else min(length, ours.forked_at)) - ours.length
            )
        else:
            common += length
    return ahead, replica.entry_count - common
