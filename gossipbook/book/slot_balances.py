"""Funds in a family of slots: each slot begins with the family's endowments.

A year has 35,040 quarters of an hour, and a checkpoint must not grow with them. So only the newest
slots with a trade are *kept*: their accounts are in the root and in snapshots, and an order for an
older slot is rejected. The accounts of the others stay in memory until the next engine begins,
since a rollback may make them the newest again.

The root covers a slot's trades, but not its reserves. A corrupt reserve therefore shows only once
it changes an outcome.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator
from typing import Final, final, override

from gossipbook.book.accounts import NOTHING, AuthorTotals, add_totals
from gossipbook.book.balances import Balances
from gossipbook.book.digest import SLOTS_TAG, account_digest
from gossipbook.book.holdings import Holdings, cost
from gossipbook.book.labels import suffix_in
from gossipbook.book.level import Key, RestingOrder
from gossipbook.book.order_book import OrderBook
from gossipbook.book.outcomes import ACCEPTED, REPLACED_TO, History, unpack_code
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.book.slot_totals import SlotTotals
from gossipbook.genesis import Funds, Market
from gossipbook.identity import PeerId
from gossipbook.util.merkle import MerkleTree, hash_bytes

_CLOCK_MARGIN_MS: Final = 60_000
"""A trade from a fast clock can be in a slot that has not opened for the others. This many
milliseconds of further slots are kept, so that such trades cannot push out one that is still open.
"""


@final
class SlotBalances(Balances):
    """The funds of all authors in each slot. The base class has only the endowments."""

    def __init__(
        self,
        market: Market,
        holdings: Holdings,
        book: OrderBook,
        history: History,
        slots: SlotTotals,
    ) -> None:
        super().__init__(market, holdings, book, history)
        family = market._family
        assert family is not None and family.every_ms, f"{market.symbol} has no slots"
        self._kept_count = 2 * family.ahead + _CLOCK_MARGIN_MS // family.every_ms
        self._traded = {slot: dict(traded) for slot, traded in slots.items()}
        self._slots = sorted(slots)  # which is the order of time
        self.initial_count = sum(map(len, slots.values()))
        """The number of accounts in the initial state."""
        self._reserves: dict[tuple[bytes, PeerId, int], int] = {}  # by slot, author and side
        for side in (BUY, SELL):
            for order in book.orders(side):
                self._reserve(order.key, side, order.price, order.remaining)
        self._trees: dict[bytes, _SlotTree] = {}
        self._root: bytes | None = None  # until an account is marked as stale
        self._stale = {slot: set(traded) for slot, traded in slots.items()}
        self._unscrubbed: list[tuple[bytes, PeerId]] = []  # the rest of this pass

    def keeps(self, slot: bytes) -> bool:
        """Return whether a slot's accounts are known. One without a trade has none."""
        return len(self._slots) < self._kept_count or slot >= self._slots[-self._kept_count]

    def totals_in(self, slot: bytes, author: PeerId) -> AuthorTotals:
        return self._traded.get(slot, {}).get(author, NOTHING)

    def kept_totals(self) -> SlotTotals:
        """Return a copy of the accounts that a snapshot has."""
        return {slot: dict(self._traded[slot]) for slot in self._slots[-self._kept_count :]}

    @override
    def available(
        self, author: PeerId, side: int, expired: Iterable[RestingOrder] = (), label: bytes = b""
    ) -> int:
        slot = suffix_in(label)
        released = [order for order in expired if self._slot_of(order.key) == slot]
        bought, sold, spent, received = self.totals_in(slot, author)
        gain = received - spent if side == BUY else bought - sold
        reserve = self._reserves.get((slot, author, side), 0)
        return super().available(author, side, released) + gain - reserve

    @override
    def snapshot(
        self, expired: Iterable[RestingOrder], suffix: bytes = b""
    ) -> Callable[[PeerId], Funds]:
        released = [order for order in expired if self._slot_of(order.key) == suffix]
        resting = (key for orders in self._book.dump(suffix) for key, *_ in orders)
        changed = {}
        for author in {*self._traded.get(suffix, ()), *(author for author, _, _ in resting)}:
            cash, lots = [self.available(author, side, released, suffix) for side in (BUY, SELL)]
            changed[author] = self._market.funds_from_units(cash, lots)
        endowment_of = super().snapshot(())
        return lambda author: changed[author] if author in changed else endowment_of(author)

    @property
    @override
    def is_empty(self) -> bool:
        return super().is_empty and not self._traded

    @override
    def _reserved(self) -> Iterator[tuple[PeerId, int, int]]:
        """Yield nothing: an order reserves funds in its slot, and not of the endowment."""
        return iter(())

    @override
    def count(self, position: int, sign: int = 1) -> None:
        history = self._history
        command = history.instructions[position]
        if history.outcomes[position] == ACCEPTED and isinstance(command, Placement):
            key = history.command_keys[position]
            self._reserve(key, command.side, command.price, sign * command.quantity)
        for key, code, lots in history.records(position):
            if code > 0:  # a trade at this price
                taker, side, limit = history.taker(position)
                self._fill(taker, side, limit=limit, price=code, lots=sign * lots)
                self._fill(key, 1 - side, limit=code, price=code, lots=sign * lots)
            else:  # a reserve is released, or taken by a replacement
                kind, side, price = unpack_code(code)
                self._reserve(key, side, price, sign * (lots if kind == REPLACED_TO else -lots))

    def _slot_of(self, key: Key) -> bytes:
        return suffix_in(self._history.labels.get(key, b""))

    def _reserve(self, key: Key, side: int, price: int, lots: int) -> None:
        account = self._slot_of(key), key[0], side
        if reserve := self._reserves.pop(account, 0) + cost(side, price, lots):
            self._reserves[account] = reserve

    def _fill(self, key: Key, side: int, *, limit: int, price: int, lots: int) -> None:
        self._reserve(key, side, limit, -lots)
        slot, author = self._slot_of(key), key[0]
        if slot not in self._traded:
            self._traded[slot] = {}
            insort(self._slots, slot)
        traded = self._traded[slot]
        more = (lots, 0, price * lots, 0) if side == BUY else (0, lots, 0, price * lots)
        traded[author] = add_totals(traded.get(author, NOTHING), more)
        self._mark_stale(slot, author)
        if traded[author] == NOTHING:  # its last trade is rolled back
            del traded[author]
        if not traded:
            del self._traded[slot], self._slots[bisect_left(self._slots, slot)]

    # -- the Merkle root ----------------------------------------------------------------------

    def _mark_stale(self, slot: bytes, author: PeerId) -> None:
        self._stale.setdefault(slot, set()).add(author)
        self._root = None

    def root(self) -> bytes:
        """Hash the accounts that have changed, and return the root of the kept slots."""
        if self._root is None:
            kept = self._slots[-self._kept_count :]
            for slot in self._stale.keys() & kept:
                if slot not in self._trees:
                    self._trees[slot] = _SlotTree()
                for author in self._stale.pop(slot):
                    self._trees[slot].set(author, self.totals_in(slot, author))
            roots = [slot + self._trees[slot].accounts.root() for slot in kept]
            self._root = hash_bytes(SLOTS_TAG, *roots)
        return self._root

    def scrub(self, count: int) -> None:
        """Check up to ``count`` accounts in round-robin order, and mark those for rehashing that
        are no longer what was hashed.
        """
        if not self._unscrubbed:
            kept = self._slots[-self._kept_count :]
            self._unscrubbed = [(slot, author) for slot in kept for author in self._traded[slot]]
        for slot, author in self._unscrubbed[-count:]:
            tree = self._trees.get(slot)
            if tree is None or not tree.has_hashed(author, self.totals_in(slot, author)):
                self._mark_stale(slot, author)
        del self._unscrubbed[-count:]

    def pass_trees_to(self, successor: SlotBalances) -> None:
        """Spare the family's next engine hashing the accounts that it has from this one."""
        slots = successor._slots
        successor._trees = {slot: self._trees[slot] for slot in slots if slot in self._trees}
        successor._stale = {slot: self._stale[slot] for slot in slots if slot in self._stale}
        successor._unscrubbed = self._unscrubbed


@final
class _SlotTree:
    """The Merkle tree of one slot's accounts, and a checksum of each account as it was hashed.

    Comparing a checksum is far cheaper than rehashing. A copy of the totals would not do:
    it would share their integers, and so their corruption.
    """

    __slots__ = ("_checksums", "accounts")

    def __init__(self) -> None:
        self.accounts = MerkleTree(32)
        self._checksums: dict[PeerId, int] = {}

    def set(self, author: PeerId, totals: AuthorTotals) -> None:
        self._checksums[author] = hash(totals)
        if totals == NOTHING:
            self.accounts.delete(author)
        else:
            self.accounts.set(author, account_digest(totals, ()))

    def has_hashed(self, author: PeerId, totals: AuthorTotals) -> bool:
        return self._checksums.get(author) == hash(totals)
