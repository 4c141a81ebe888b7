"""Keeps a book's Merkle trees up to date, by following the undo journal of its engine."""

from gossipbook.book.digest import BookHasher, MarketDigest, market_digest
from gossipbook.book.labels import Labels
from gossipbook.book.level import Key, Level, RestingOrder
from gossipbook.book.order_book import Dump, OrderBook
from gossipbook.book.outcomes import Totals
from gossipbook.book.scrubber import Scrubber
from gossipbook.genesis import Market
from gossipbook.util.merkle import MerkleTree


class BookTrees:
    """The Merkle trees of a book, and what has changed since they were last refreshed."""

    def __init__(self, book: OrderBook, journal: list[RestingOrder]) -> None:
        self._book = book
        self._journal = journal
        self._hasher = BookHasher(is_family=book.is_family)
        # The trees reflect the journal up to here; -1 until the initial orders are hashed.
        self._digested = -1 if any(half.ranks for half in book.halves) else 0
        self._digested_ticket = 0
        self._also_touched: list[RestingOrder] = []
        self._stale_ranks: tuple[set[int], set[int]] = (set(), set())
        self._scrubber = Scrubber()
        # Without repeats, because no digest is taken while finality stalls.
        self._scrubbed_orders: dict[RestingOrder, None] = {}

    def refresh(
        self, states: dict[Key, RestingOrder | int], next_ticket: int
    ) -> tuple[MerkleTree, MerkleTree]:
        """Hash the changes, and return snapshots of the bid and ask trees."""
        if self._digested < 0:
            for half in self._book.halves:
                self._stale_ranks[half.side].update(half.ranks)
        touched = self._touched_orders() if self._digested >= 0 else []
        self._hasher.refresh(self._book, self._stale_ranks, touched, states)
        self._digested, self._digested_ticket = len(self._journal), next_ticket
        self._also_touched.clear()
        self._scrubbed_orders.clear()
        self._stale_ranks = (set(), set())
        return self._hasher.snapshots()

    def _touched_orders(self) -> list[RestingOrder]:
        """Return the orders that were changed, rolled back or scrubbed since the last refresh."""
        latest = self._digested_ticket
        changed = self._journal[self._digested :] + self._also_touched
        return [
            order
            for order in [*changed, *self._scrubbed_orders]
            if order.level.count or order.ticket < latest  # skip orders added and removed since
        ]

    def roll_back(self, start: int) -> None:
        """Prepare for the removal of the journal from `start` on, whose orders need rehashing."""
        if start < self._digested:
            self._also_touched += self._journal[start : self._digested]
            self._digested = start

    def scrub(self, states: dict[Key, RestingOrder | int], count: int) -> None:
        """Mark the next `count` parts of the book for rehashing, in round-robin order. A part is a
        price level, or 64 orders of a long one. Stop early when the next pass over the book begins.
        """
        pass_count = self._scrubber.pass_count
        for _ in range(count):
            part = self._scrubber.step(self._book, states)
            if isinstance(part, Level):
                self._stale_ranks[part.side].add(part.rank)
            else:
                self._scrubbed_orders |= dict.fromkeys(part)
            if self._scrubber.pass_count != pass_count:
                break

    def pass_to(self, successor: BookTrees, *, order_count: int) -> None:
        """Pass the trees on to the same book's next engine, unless hashing it anew is cheaper."""
        successor._scrubber = self._scrubber
        if self._digested >= 0 and len(touched := self._touched_orders()) <= order_count:
            successor._hasher, successor._stale_ranks = self._hasher, self._stale_ranks
            successor._also_touched, successor._digested_ticket = touched, self._digested_ticket
            successor._digested = 0


def digest_of_dump(
    market: Market, dump: Dump, labels: Labels, totals: Totals, results: bytes, accounts: bytes
) -> MarketDigest:
    """Compute a market's Merkle digest from `dump`, an earlier copy of its resting orders."""
    book, hasher = OrderBook(is_family=market.family), BookHasher(is_family=market.family)
    book.load(dump, labels=labels)
    bids, asks = book.halves
    hasher.refresh(book, (set(bids.ranks), set(asks.ranks)), (), {})
    return market_digest(market.symbol, *hasher.snapshots(), totals, results, accounts)
