"""The price-time matching engine of one market, and how it undoes commands.

The same commands in the same order give the same book, trades, rejections and digest on every
machine. No state of the book can make `apply` fail: what the state does not allow becomes a
rejection with a reason.

Rules. The better price is first, at one price the earlier order; trades happen at the maker's
price. What remains of a limit order rests, of a market or ioc order is cancelled; a fok order
fills whole or is rejected; a post-only order is rejected when it would trade, also when it is
replaced into the market. A replacement that lowers the remaining quantity at the same price keeps
the place; a higher quantity or another price goes to the end of a queue. If the market says
so, an order does not trade with an order of the same author: the resting one, the incoming one or
both are cancelled. A cancel or replacement reaches only orders that its own author placed before.
An order that ends at a time leaves before the first command whose time has reached it.

Terms. Outside a market's hours, orders and replacements are rejected, and orders expire at the
close. Next, an author's funds must cover them (`balances`). Cancels need neither.

Undo. Every change to a resting order appends to a journal, two flat lists: the order, and what was
done to it. `rewind` walks the journal backwards, to the last place in every queue. (One list of
tuples would read better, but tuples that live long halve the speed: the garbage collector keeps
visiting them.)

The journal also says what was touched since the last digest, so the matching loop marks nothing.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from heapq import heapify, heappop, heappush
from itertools import islice
from threading import get_ident
from typing import Any, final

from gossipbook.book import outcomes
from gossipbook.book.accounts import Sums
from gossipbook.book.balances import Balances
from gossipbook.book.digest import (
    LONGEST_FLAT_QUEUE,
    BookHasher,
    MarketDigest,
    market_digest,
    outcomes_digest,
)
from gossipbook.book.events import Cancelled, OrderStatus
from gossipbook.book.handover import EncodedLevels, Handover
from gossipbook.book.level import Key, RestingOrder
from gossipbook.book.order_book import Book, Dump, Half, OrderBook, PriceLevel
from gossipbook.book.order_types import FOK, IOC, POST_ONLY
from gossipbook.book.outcomes import History, Totals, pack_code
from gossipbook.book.payload import (
    BUY,
    MAX_COMMANDS,
    SELL,
    Cancellation,
    Instruction,
    Placement,
    Replacement,
    ending_by,
)
from gossipbook.book.reports import Reports
from gossipbook.encoding import MAX_INTEGER
from gossipbook.genesis import Funds, Market
from gossipbook.identity import PeerId

# What the journal says was done to an order. A partial fill of n lots is n + 1, so it is at least
# 2; a replacement that keeps its place is negative (see `_resize_code`). Another end at the time t
# leaves behind the end before, as `_END_WAS` + t.
_QUEUED = 0
_REMOVED = 1
_END_WAS = 1 << 64

# An order trades with makers of this rank or better: its price, negated for buyers. A market
# order, whose price is 0, takes any rank.
_ANY_RANK = -(1 << 64)

# The heap of expiries is compacted when it has doubled, and grown by so many besides.
_SPARE_ENDS = 1_024


@final
class MatchingEngine(Reports):
    """One market's book, history and undo; `Reports` reads the history for people.

    `begin` is what `carried` gave, or a live book: the engine goes on from there. The orders that
    rested then stand at its first positions, before the first command.
    """

    def __init__(self, market: Market, *, begin: bytes | Handover = b"") -> None:
        handover = begin if isinstance(begin, Handover) else Handover.decode(begin)
        history = History(handover.totals, handover.carried.keys)
        super().__init__(market, history, handover.carried)
        self.undone_count = 0
        self._policy = market.self_trade
        self._guarded = market.self_trade != "allow"

        self._book = handover.book
        self._states = handover.states
        self._next_ticket = handover.next_ticket
        # A heap of when orders end. What has left the book or ends later may still stand here.
        self._ends = handover.expiries
        heapify(self._ends)
        self._most_ends = 2 * len(self._ends) + _SPARE_ENDS
        self._last_end_ms = max(self._ends)[0] if self._ends else 0  # no order ends later
        self._has_terms = market.has_terms
        self._opens_ms, self._closes_ms = market.opens_ms, market.closes_ms
        self._balances = (
            Balances(market, handover.holdings, self._book, history) if market.funds else None
        )
        # The matching loop's own names for the history's lists, which are never replaced.
        self._record_keys = history.keys
        self._record_codes = history.codes
        self._record_lots = history.lots

        self._marks: list[int] = []  # where each command begins in the journal
        self._journal_orders: list[RestingOrder] = []
        self._journal_changes: list[int] = []

        self._encoded: EncodedLevels | None = None
        self._encoded_at = 0  # `_encoded` reflects the journal up to here

        self._hasher = BookHasher()
        self._digested = -1 if handover.states else 0
        self._digested_ticket = 0
        self._also_touched: list[RestingOrder] = []
        self._stale_ranks: tuple[set[int], set[int]] = (set(), set())
        self._scrubbed = (BUY, _ANY_RANK)
        self._digest: tuple[int, MarketDigest] | None = None
        self._view: tuple[int, Book] | None = None
        self._other_changes = 0

    # -- what is there ------------------------------------------------------------------------

    @property
    def position(self) -> int:
        """The number of applied commands."""
        return len(self._history.outcomes)

    @property
    def first_position(self) -> int:
        """The position of its first command, behind the orders that it began with."""
        return self._history.carried

    def carried_keys(self) -> list[Key]:
        """The orders that rested when it began."""
        return self._carried.keys

    @property
    def applied_count(self) -> int:
        """The number of commands ever applied, those undone since included."""
        return len(self._history.outcomes) - self._history.carried + self.undone_count

    @property
    def totals(self) -> Totals:
        """Running counts of commands, trades and rejections, sums of lots and price x lots."""
        return self._history.totals()

    @property
    def resting_count(self) -> int:
        """The number of orders that rest in the book."""
        return sum([level.count for half in self._book.halves for level in half.levels.values()])

    @property
    def final_position(self) -> int:
        """So many commands stand for good; the replica says so."""
        return self._history.final

    @final_position.setter
    def final_position(self, position: int) -> None:
        self._history.final = position

    def sums_of(self, author: PeerId, *, final: bool) -> Sums:
        """(bought, sold, spent, received) of an author since the first position: lots, and ticks x
        lots; with `final` only what stands for good."""
        return self.accounts.sums_of(author, final=final)

    def final_sums(self) -> dict[PeerId, Sums]:
        """The same of all authors who traded, as far as it stands for good."""
        return self.accounts.final_sums()

    def available(self, author: PeerId, now_ms: int = 0) -> Funds | None:
        """Return what an author can still sell and spend by now; None in a market without funds."""
        if self._balances is None:
            return None
        over = self._resting_over(now_ms)
        cash, lots = [self._balances.available(author, side, over) for side in (BUY, SELL)]
        return self.market.funds_from_units(cash, lots)

    def has_own_endowment(self, author: PeerId) -> bool:
        """Return whether this key has funds by name that a replacement key would inherit."""
        return self._balances is not None and self._balances.has_own_endowment(author)

    def order(self, key: Key, now_ms: int = 0, for_good_ms: int = 0) -> OrderStatus | None:
        """The order's status by now; None if no command placed it here. With orders that ended
        by `for_good_ms` nobody trades any more, whatever comes."""
        return self.status(key, self._states.get(key), now_ms, for_good_ms)

    def final_order(self, key: Key, for_good_ms: int = 0) -> OrderStatus | None:
        """Return the order's status after the final commands; None if none of them placed it."""
        position = self._index.position_of(key)
        if position is None or position >= self.final_position:
            return None
        is_changed = self._tentative.count(key) > 0
        state = self._as_final(key) if is_changed else self._states.get(key)
        status = self.status(key, state, for_good_ms, for_good_ms)
        return status if status is None or status.final else replace(status, final=True)

    def _as_final(self, key: Key) -> RestingOrder | int:
        """Return a copy of an order that tentative commands have changed, without these changes.

        Under load every seal has many readers, and a `rewind` for each would dominate all else.
        """
        start = self._marks[self.final_position - self.first_position]
        orders = self._journal_orders
        places = [place for place, order in enumerate(orders[start:], start) if order.key == key]
        if not places:  # it was replaced by the same terms
            return self._states[key]
        stay = orders[places[0]]  # a replacement may have begun others since
        earlier = replace(stay)
        for place in reversed(places):
            change = self._journal_changes[place]
            if orders[place] is stay and change != _REMOVED:
                _undo_change(earlier, change)
        return earlier

    def closed_by(
        self, author: PeerId, last: int | None, now_ms: int = 0, for_good_ms: int = 0
    ) -> list[OrderStatus]:
        """The newest `last` (all if None) of the author's orders that were rejected or have ended,
        oldest first. Costs what it returns, and what the author has resting."""
        keys, found = self._history.command_keys, list[OrderStatus]()
        for position in reversed(self.accounts.orders(author)):
            key = keys[position]
            if len(found) == last:
                break
            if key in self._states or self._history.outcomes[position] >= outcomes.FIRST_REJECTION:
                status = self.order(key, now_ms, for_good_ms)
                assert status is not None
                if status.state != "open":
                    found.append(status)
        return found[::-1]

    def closed_keys(self, author: PeerId) -> Iterator[Key]:
        """Yield the author's orders that a command has rejected or closed, newest first."""
        history, states, positions = self._history, self._states, self.accounts.orders(author)
        keys, first = history.command_keys, bisect_left(positions, history.carried)
        for position in reversed(positions[first:]):
            is_rejected = history.outcomes[position] >= outcomes.FIRST_REJECTION
            if is_rejected or type(states.get(keys[position])) is int:
                yield keys[position]
        changed = states.keys() & map(keys.__getitem__, positions[:first])
        yield from sorted([key for key in changed if type(states[key]) is int], reverse=True)

    def depth(self, levels: int, now_ms: int = 0) -> tuple[list[PriceLevel], list[PriceLevel]]:
        """The best prices of both sides, bids first, without orders whose time is over by now."""
        over = self._resting_over(now_ms)
        bids, asks = [self._book.depth(self.market, side, levels, over) for side in (BUY, SELL)]
        return bids, asks

    def _resting_over(self, now_ms: int) -> Sequence[RestingOrder]:
        """The orders in the book whose time is over."""
        ends, found = self._ends, dict[Key, RestingOrder]()
        places = [0]
        while places:  # down the heap as far as it is due
            place = places.pop()
            if place < len(ends) and ends[place][0] <= now_ms:
                places += 2 * place + 1, 2 * place + 2
                if (order := self._ending(*ends[place])) is not None:
                    found[order.key] = order
        return tuple(found.values())

    def ended(self, now_ms: int) -> list[Cancelled]:
        """The ends of the orders whose time is over by now and that no command has taken off yet,
        in the order in which the next one will. The end is the order's own: `command_id` is what
        placed it."""
        over = sorted(self._resting_over(now_ms), key=lambda order: (order.expires_ms, order.key))
        return [self.end_of(order) for order in over]

    def next_end(self, after_ms: int) -> int | None:
        """The time at which the next order ends by itself, of those that end later than that."""
        if after_ms >= self._last_end_ms:
            return None  # a closed market keeps its expired orders, and is not searched for them
        ends, places, earliest = self._ends, [0], None
        while ends and self._ending(*ends[0]) is None:
            heappop(ends)  # an undo that brings the order back notes its end again
        while places:
            place = places.pop()
            if place >= len(ends) or (earliest is not None and ends[place][0] >= earliest):
                continue
            if ends[place][0] > after_ms and self._ending(*ends[place]) is not None:
                earliest = ends[place][0]
            else:
                places += 2 * place + 1, 2 * place + 2
        return earliest

    def effort_from(self, position: int) -> int:
        """The cost of undoing or applying everything from a position on: its commands, and what
        they did to orders."""
        history = self._history
        if position == len(history):
            return 0
        return len(history) - position + len(history.codes) - history.starts[position]

    def resting(self, author: PeerId) -> list[Key]:
        """The author's orders that rest, best prices first."""
        return [
            order.key
            for side in (BUY, SELL)
            for order in self._book.orders(side)
            if order.key[0] == author
        ]

    def closing(self, author: PeerId, market: int = 0) -> tuple[tuple[Key, Cancellation], ...]:
        """Cancels of all that rests of an author's orders, for when a seal closes the log; under
        ids that no entry has. ``market`` is the number that the cancels carry."""
        return tuple(
            (
                (author, MAX_INTEGER - place // MAX_COMMANDS, place % MAX_COMMANDS),
                Cancellation(market, seq, index),
            )
            for place, (_, seq, index) in enumerate(sorted(self.resting(author)))
        )

    def book(self) -> Book:
        """The resting orders now, as a value that later commands do not change."""
        version = self.version
        if self._view is None or self._view[0] != version:
            dump, totals = self._book.dump(), self._history.totals()
            results = outcomes_digest(self.outcome_codes())
            thread_id = get_ident()

            def root() -> bytes:
                if self.version == version and get_ident() == thread_id:
                    return self.digest().root  # which other threads must not bring up to date
                return _digest_of(self.market.symbol, dump, totals, results).root

            self._view = (version, Book(self.market, dump, root))
        return self._view[1]

    def digest(self) -> MarketDigest:
        """The digest that peers compare. The cost follows what was touched since the last."""
        version = self.version
        if self._digest is None or self._digest[0] != version:
            touched = self._touched_orders()
            self._hasher.refresh(self._book, self._stale_ranks, touched, self._states)
            self._digested = len(self._journal_orders)
            self._digested_ticket = self._next_ticket
            self._also_touched.clear()
            self._stale_ranks = (set(), set())
            bids, asks = self._hasher.snapshots()
            totals = self._history.totals()
            results = outcomes_digest(self.outcome_codes())
            self._digest = version, market_digest(self.market.symbol, bids, asks, totals, results)
        return self._digest[1]

    def _touched_orders(self) -> list[RestingOrder]:
        """The orders that something was done to, or undone, since the last digest."""
        if self._digested >= 0:
            latest = self._digested_ticket
            return [
                order
                for order in self._journal_orders[self._digested :] + self._also_touched
                if order.level.count or order.ticket < latest  # others came and left in between
            ]
        # There was no digest since the engine began with these orders: hash everything once.
        self._hasher = BookHasher()
        for half in self._book.halves:
            self._stale_ranks[half.side].update(half.ranks)
        return []

    def carried(self) -> bytes:
        """The market as it stands, by value: what another engine can `begin` with."""
        return self._handover().encode()

    def _handover(self, ahead: EncodedLevels | None = None) -> Handover:
        handover = Handover.of(self._book, self.totals, self._next_ticket, ahead)
        if self._balances is None:
            return handover
        return handover._replace(holdings=self._balances.holdings())

    def encode_ahead(self, order_count: int) -> int:
        """Do the work of `hand_over` for about so many orders. Returns for how many it did."""
        if self._encoded is None:
            self._encoded = EncodedLevels(self._book)
            self._encoded_at = len(self._journal_orders)
        self._discard_encoded(self._encoded_at)
        self._encoded_at = len(self._journal_orders)
        return self._encoded.encode(order_count)

    def _discard_encoded(self, start: int) -> None:
        """Discard the encoded levels that the journal touches from `start` on."""
        if self._encoded is not None:
            self._encoded.discard(self._journal_orders[start:])

    def hand_over(self) -> tuple[bytes, MatchingEngine]:
        """Return what `carried` would, and an engine that equals one begun with that but reuses
        this book and its Merkle trees. From now on only the history of this engine can be read;
        `retire` frees the rest.

        Raises an exception, and changes nothing, if the book is corrupt.
        """
        self._discard_encoded(self._encoded_at)
        handover = self._handover(self._encoded)
        carried, engine = handover.encode(), MatchingEngine(self.market, begin=handover)
        engine._scrubbed = self._scrubbed
        # With more changes than orders it is cheaper to hash the book anew.
        if self._digested >= 0 and len(touched := self._touched_orders()) <= len(handover.states):
            engine._hasher, engine._stale_ranks = self._hasher, self._stale_ranks
            engine._also_touched, engine._digested_ticket = touched, self._digested_ticket
            engine._digested = 0
        self._book, self._hasher, self._stale_ranks = OrderBook(), BookHasher(), (set(), set())
        self._balances = None
        self._other_changes += 1  # a `Book` taken earlier must not ask for the digest any more
        return carried, engine

    def successor(self, past: Callable[[Key], int | None] | None = None) -> MatchingEngine:
        """An engine that goes on where this one stands and has nothing of its past but the sums.

        `past` says of an order that no longer rests how it ended (`closed_orders` tells them).
        Without it nobody knows, and a cancel of such an order finds an unknown one.
        """
        engine = MatchingEngine(self.market, begin=self.carried())
        if past is not None:
            engine._states = _StatesWithPast(past, engine._states)
        return engine

    def retire(self) -> None:
        """Give up the book and the way back: a successor goes on. What happened can still be read,
        and all of it is final."""
        for order, change in zip(self._journal_orders, self._journal_changes, strict=True):
            if change == _REMOVED:  # nobody will put it back: cut the cycles of dead neighbours
                order.previous = order.next = None
        self._journal_orders.clear()
        self._journal_changes.clear()
        self._marks.clear()
        self._states = {key: state for key, state in self._states.items() if type(state) is int}
        self._book.load(((), ()))
        self._ends.clear()
        self._also_touched.clear()
        self._encoded = None
        self._hasher, self._digest, self._view = BookHasher(), None, None
        self._other_changes += 1
        self.final_position = self.position

    def closed_orders(self) -> Iterator[tuple[Key, int]]:
        """The orders that this engine saw end, each with a number that says how."""
        return ((key, state) for key, state in self._states.items() if type(state) is int)

    def outcome_codes(self) -> bytes:
        """One byte a command: what the digest's hash of outcomes is made of."""
        return bytes(self._history.outcomes[self._history.carried :])

    # -- applying -----------------------------------------------------------------------------

    def apply(
        self, key: Key, instruction: Instruction, time_ms: int = 0, not_before_ms: int = 0
    ) -> None:
        """Apply the next command in merge order. `key` is (author, seq, index). Its time says which
        orders have ended, but counts as `not_before_ms` there if it is earlier."""
        history = self._history
        now_ms = max(time_ms, not_before_ms)
        self._marks.append(len(self._journal_orders))
        history.starts.append(len(self._record_codes))
        history.command_keys.append(key)
        history.instructions.append(instruction)
        history.times.append(time_ms)
        over = self._take_over(now_ms) if self._ends and self._ends[0][0] <= now_ms else ()
        kind = type(instruction)
        if self._has_terms and not isinstance(instruction, Cancellation):
            outcome = self._apply_terms(key, instruction, time_ms, now_ms, over)
        elif kind is Placement:
            outcome = self._place(key, instruction, time_ms, now_ms)  # type: ignore[arg-type]
        elif kind is Cancellation:
            outcome = self._cancel(key, instruction)  # type: ignore[arg-type]
        elif kind is Replacement:
            outcome = self._replace(key, instruction, now_ms)  # type: ignore[arg-type]
        else:  # see `in_finer_units`
            outcome = outcomes.OUT_OF_RANGE
        for order in over:
            code = pack_code(outcomes.EXPIRED, order.level.side, order.price)
            self._record(order.key, code, order.remaining)
        history.outcomes.append(outcome)
        if self._balances is not None:
            self._balances.count(len(history.outcomes) - 1)

    def _apply_terms(
        self,
        key: Key,
        command: Placement | Replacement,
        signed_ms: int,
        now_ms: int,
        over: Sequence[RestingOrder],
    ) -> int:
        """Place or replace an order, if the market's hours and the author's funds allow it."""
        if now_ms < self._opens_ms or 0 < self._closes_ms <= now_ms:
            return outcomes.MARKET_CLOSED
        balances = self._balances
        if self._closes_ms:
            command = ending_by(command, self._closes_ms)
        if type(command) is Placement:
            if balances and not balances.covers_placement(key[0], command, over):
                return outcomes.INSUFFICIENT_FUNDS
            return self._place(key, command, signed_ms, now_ms)
        if type(command) is not Replacement:
            return outcomes.OUT_OF_RANGE
        order = self._states.get((key[0], command.target_seq, command.target_index))
        if (
            balances
            and type(order) is RestingOrder
            and not balances.covers_replacement(order, command, over)
        ):
            return outcomes.INSUFFICIENT_FUNDS
        return self._replace(key, command, now_ms)

    def _take_over(self, now_ms: int) -> list[RestingOrder]:
        """Take the orders out whose time is over. They are recorded behind what the command does,
        whose outcome comes first."""
        ends, over = self._ends, []
        while ends and ends[0][0] <= now_ms:
            order = self._ending(*heappop(ends))
            if order is not None:
                self._states[order.key] = (order.quantity - order.remaining) << 1 | 1
                self._journal(order, _REMOVED)
                self._book.remove(order)
                over.append(order)
        return over

    def _ending(self, expires_ms: int, key: Key) -> RestingOrder | None:
        """The order, if it rests and ends at this time."""
        order = self._states.get(key)
        return order if type(order) is RestingOrder and order.expires_ms == expires_ms else None

    def _note_end(self, order: RestingOrder) -> None:
        if not order.expires_ms:
            return
        heappush(self._ends, (order.expires_ms, order.key))
        if order.expires_ms > self._last_end_ms:
            self._last_end_ms = order.expires_ms
        if len(self._ends) > self._most_ends:
            self._ends = sorted({end for end in self._ends if self._ending(*end)})
            self._most_ends = 2 * len(self._ends) + _SPARE_ENDS

    def _place(self, key: Key, placement: Placement, signed_ms: int, now_ms: int) -> int:
        _, side, price, quantity, order_type, expires_ms = placement
        if expires_ms:
            self.is_timed = True
            if expires_ms <= now_ms:
                return outcomes.TOO_LATE
        makers = self._book.halves[1 - side]
        limit = (price if side else -price) or _ANY_RANK
        remaining = quantity
        if makers.ranks and makers.ranks[-1] >= limit:
            if order_type == POST_ONLY:
                return outcomes.POST_ONLY_WOULD_TRADE
            if order_type == FOK and not self._can_fill(key[0], makers, limit, quantity):
                return outcomes.FOK_UNFILLABLE
            remaining = self._match(key[0], makers, limit, quantity)
        elif order_type == FOK:
            return outcomes.FOK_UNFILLABLE
        if remaining == 0:
            self._states[key] = quantity << 1
        elif remaining < 0:
            self._close(key, quantity, -remaining, pack_code(outcomes.SELF_TRADE, side, price))
        elif order_type == IOC:
            reason = outcomes.IOC_REMAINDER if price else outcomes.MARKET_REMAINDER
            self._close(key, quantity, remaining, pack_code(reason, side, price))
        else:
            assert order_type != FOK
            self._queue(key, side, price, quantity, remaining, order_type, expires_ms, signed_ms)
        return outcomes.ACCEPTED

    def _match(self, author: PeerId, makers: Half, limit: int, remaining: int) -> int:
        """Trade `remaining` lots with the best makers whose rank is at least `limit`.

        Gives the lots that are left; below zero when that many are to be cancelled because they
        met an order of the same author.
        """
        guarded = self._guarded
        states, levels, ranks = self._states, makers.levels, makers.ranks
        orders, changes = self._journal_orders, self._journal_changes
        keys, codes, lots = self._record_keys, self._record_codes, self._record_lots
        while remaining and ranks and ranks[-1] >= limit:
            level = levels[ranks[-1]]
            price = level.price
            maker = level.head
            while maker is not None:
                key = maker.key
                if guarded and key[0] == author:
                    if self._policy != "cancel-incoming":
                        self._cancel_resting(maker, outcomes.SELF_TRADE)
                    if self._policy != "cancel-resting":
                        return -remaining
                    maker = level.head
                    continue
                available = maker.remaining
                if available > remaining:
                    maker.remaining = available - remaining
                    level.volume -= remaining
                    orders.append(maker)
                    changes.append(remaining + 1)
                    keys.append(key)
                    codes.append(price)
                    lots.append(remaining)
                    return 0
                # The maker is filled: take it off the head, as `Level.remove` would.
                states[key] = maker.quantity << 1
                orders.append(maker)
                changes.append(_REMOVED)
                keys.append(key)
                codes.append(price)
                lots.append(available)
                remaining -= available
                level.volume -= available
                level.count -= 1
                level.head = maker = maker.next
                if maker is not None:
                    maker.previous = None
                    if not remaining:
                        return 0
                else:
                    level.tail = None
                    del levels[level.rank]
                    ranks.pop()
        return remaining

    def _can_fill(self, author: PeerId, makers: Half, limit: int, quantity: int) -> bool:
        """Whether `_match` would fill the whole quantity."""
        for level in makers:
            if level.rank < limit:
                return False
            if not self._guarded:
                quantity -= level.volume
            else:
                for maker in level:
                    if maker.key[0] != author:
                        quantity -= maker.remaining
                    elif self._policy != "cancel-resting":
                        return False
                    if quantity <= 0:
                        return True
            if quantity <= 0:
                return True
        return False

    def _cancel(self, key: Key, cancellation: Cancellation) -> int:
        _, target_seq, target_index = cancellation
        author, seq, index = key
        if target_seq > seq or (target_seq == seq and target_index >= index):
            return outcomes.TARGET_NOT_EARLIER
        order = self._states.get((author, target_seq, target_index))
        if type(order) is not RestingOrder:
            return _why_not_open(order)
        self._cancel_resting(order, outcomes.REQUESTED)
        return outcomes.CANCELLED

    def _replace(self, key: Key, replacement: Replacement, now_ms: int) -> int:
        _, target_seq, target_index, price, quantity, reduce_by, expires_ms = replacement
        author, seq, index = key
        if target_seq > seq or (target_seq == seq and target_index >= index):
            return outcomes.TARGET_NOT_EARLIER
        order = self._states.get((author, target_seq, target_index))
        if type(order) is not RestingOrder:
            return _why_not_open(order)
        if expires_ms:
            self.is_timed = True
            if expires_ms <= now_ms:
                self._cancel_resting(order, outcomes.EXPIRED)
                return outcomes.CANCELLED
        level = order.level
        remaining = quantity or order.remaining - reduce_by
        if remaining <= 0:
            self._cancel_resting(order, outcomes.REDUCED)
            return outcomes.REDUCED_TO_ZERO
        if (price == 0 or price == level.price) and remaining <= order.remaining:
            side, old_price = level.side, level.price
            self._record(
                order.key, pack_code(outcomes.REPLACED_FROM, side, old_price), order.remaining
            )
            self._record(order.key, pack_code(outcomes.REPLACED_TO, side, old_price), remaining)
            self._resize(order, remaining - order.remaining)
            if expires_ms:
                self._journal(order, _END_WAS + order.expires_ms)
                order.expires_ms = expires_ms
                self._note_end(order)
            return outcomes.REPLACED_IN_PLACE
        return self._requeue(order, price or level.price, remaining, expires_ms or order.expires_ms)

    def _requeue(self, order: RestingOrder, price: int, remaining: int, expires_ms: int) -> int:
        """Let an order leave its place for the end of a queue, trading on the way if it can."""
        key, side = order.key, order.level.side
        makers = self._book.halves[1 - side]
        limit = price if side == SELL else -price
        crosses = bool(makers.ranks) and makers.ranks[-1] >= limit
        if crosses and order.order_type == POST_ONLY:
            return outcomes.POST_ONLY_WOULD_TRADE
        quantity = order.quantity - order.remaining + remaining
        self._record(key, pack_code(outcomes.REPLACED_FROM, side, order.price), order.remaining)
        self._record(key, pack_code(outcomes.REPLACED_TO, side, price), remaining)
        self._journal(order, _REMOVED)
        self._book.remove(order)
        if crosses:
            remaining = self._match(key[0], makers, limit, remaining)
        if remaining == 0:
            self._states[key] = quantity << 1
        elif remaining < 0:
            self._close(key, quantity, -remaining, pack_code(outcomes.SELF_TRADE, side, price))
        else:
            self._queue(
                key, side, price, quantity, remaining, order.order_type, expires_ms, order.signed_ms
            )
        return outcomes.REPLACED_AND_QUEUED

    def _queue(
        self,
        key: Key,
        side: int,
        price: int,
        quantity: int,
        remaining: int,
        order_type: int,
        expires_ms: int,
        signed_ms: int,
    ) -> None:
        ticket = self._next_ticket
        self._next_ticket = ticket + 1
        half, rank = self._book.halves[side], price if side == BUY else -price
        level = half.levels.get(rank) or half.level_at(rank)
        order = RestingOrder(
            key, quantity, remaining, ticket, order_type, expires_ms, level, signed_ms
        )
        level.append(order)
        self._states[key] = order
        self._note_end(order)
        self._journal_orders.append(order)
        self._journal_changes.append(_QUEUED)

    def _cancel_resting(self, order: RestingOrder, reason: int) -> None:
        code = pack_code(reason, order.level.side, order.price)
        self._close(order.key, order.quantity, order.remaining, code)
        self._journal(order, _REMOVED)
        self._book.remove(order)

    def _close(self, key: Key, quantity: int, remaining: int, code: int) -> None:
        self._states[key] = (quantity - remaining) << 1 | 1
        self._record(key, code, remaining)

    def _resize(self, order: RestingOrder, change: int) -> None:
        if change:
            order.quantity += change
            order.level.resize(order, change)
            self._journal(order, _resize_code(change))

    def _record(self, key: Key, code: int, lots: int) -> None:
        self._record_keys.append(key)
        self._record_codes.append(code)
        self._record_lots.append(lots)

    def _journal(self, order: RestingOrder, change: int) -> None:
        self._journal_orders.append(order)
        self._journal_changes.append(change)

    # -- going back ---------------------------------------------------------------------------

    def rewind(self, position: int) -> None:
        """Undo all commands from `position` on."""
        first, end = self.first_position, self.position
        assert first <= position <= end, f"no position {position} from {first} to {end}"
        if position == end:
            return
        book, states, history = self._book, self._states, self._history
        orders, changes = self._journal_orders, self._journal_changes
        start = self._marks[position - first]
        if start < self._encoded_at:
            self._discard_encoded(start)
            self._encoded_at = start
        if start < self._digested:  # what the last digest saw, the next one has to look at
            self._also_touched += orders[start : self._digested]
            self._digested = start
        queued = 0
        for place in range(len(orders) - 1, start - 1, -1):
            order, change = orders[place], changes[place]
            if change == _REMOVED:
                book.restore(order)
                states[order.key] = order
                self._note_end(order)
            elif change == _QUEUED:
                book.remove(order)
                queued += 1
            else:
                order.level.volume += _undo_change(order, change)
                if change >= _END_WAS:
                    self._note_end(order)
        del orders[start:]
        del changes[start:]
        del self._marks[position - first :]
        self._next_ticket -= queued
        for place in range(position, end):
            if history.outcomes[place] == outcomes.ACCEPTED:
                states.pop(history.command_keys[place], None)
        if self._balances is not None:
            for place in range(position, end):
                self._balances.count(place, -1)
        self.undone_count += end - position
        self.forget(position)
        history.truncate(position)

    @property
    def version(self) -> int:
        """A number that grows with every change."""
        return len(self._history.outcomes) + 2 * self.undone_count + self._other_changes

    # -- faults -------------------------------------------------------------------------------

    def check(self) -> None:
        """Raise AssertionError, naming what, if the book contradicts itself."""
        self._book.check()
        resting = [order for side in (BUY, SELL) for order in self._book.orders(side)]
        for order in resting:
            assert self._states.get(order.key) is order, f"{order.key} is not the one known"
        known = sum([type(state) is RestingOrder for state in self._states.values()])
        assert known == len(resting), f"{known} orders are known as open, {len(resting)} rest"
        ends = {(order.expires_ms, order.key) for order in resting if order.expires_ms}
        assert ends <= {*self._ends}, "an order's end is not known"
        assert len(self._marks) == self.position - self.first_position, "marks and commands differ"

    def scrub(self, count: int) -> None:
        """Have the next `count` price levels hashed afresh, round and round.

        So memory that changed without a command is noticed by a later digest. Of a long queue
        only the front is: hashing 10,000 orders each time would cost more than it is worth.
        """
        self._other_changes += 1
        side, rank = self._scrubbed
        wraps = 0
        while count > 0 and wraps < 3:
            ranks = self._book.halves[side].ranks
            place = bisect_right(ranks, rank)
            chosen = ranks[place : place + count]
            for chosen_rank in chosen:
                level = self._book.halves[side].levels[chosen_rank]
                if level.count <= LONGEST_FLAT_QUEUE:
                    self._stale_ranks[side].add(chosen_rank)
                else:
                    self._also_touched += islice(level, LONGEST_FLAT_QUEUE)
            count -= len(chosen)
            if count > 0:
                side, rank, wraps = 1 - side, _ANY_RANK, wraps + 1
            else:
                rank = chosen[-1]
        self._scrubbed = (side, rank)


class _StatesWithPast(dict[Key, RestingOrder | int]):
    """The states of orders, those included that ended before."""

    __slots__ = ("_past",)

    def __init__(
        self, past: Callable[[Key], int | None], resting: dict[Key, RestingOrder | int]
    ) -> None:
        super().__init__(resting)
        self._past = past

    def get(self, key: Key, default: Any = None) -> Any:
        """The state of an order, or None if there never was one."""
        known = super().get(key)
        return self._past(key) if known is None else known


def _why_not_open(state: int | None) -> int:
    if state is None:
        return outcomes.UNKNOWN_ORDER
    return outcomes.ALREADY_CANCELLED if state & 1 else outcomes.ALREADY_FILLED


def _undo_change(order: RestingOrder, change: int) -> int:
    """Undo a journalled change that left the order in its place. Returns the lots that its level
    gains."""
    if change >= _END_WAS:
        order.expires_ms = change - _END_WAS
        return 0
    if change > 0:
        lots = change - 1
    else:
        lots = -_resize_of(change)
        order.quantity += lots
    order.remaining += lots
    return lots


def _resize_code(change: int) -> int:
    """A change of size, up or down, as a negative number."""
    return -2 * change if change > 0 else 2 * change + 1


def _resize_of(code: int) -> int:
    return (code - 1) // 2 if code & 1 else -code // 2


def _digest_of(symbol: str, dump: Dump, totals: Totals, results: bytes) -> MarketDigest:
    """The digest of a book that is no longer there, from its dump."""
    book, hasher = OrderBook(), BookHasher()
    book.load(dump)
    bids, asks = book.halves
    hasher.refresh(book, (set(bids.ranks), set(asks.ranks)), (), {})
    return market_digest(symbol, *hasher.snapshots(), totals, results)
