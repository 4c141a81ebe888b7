"""Replicas with packed history, for tests that run within ``tiny_windows``."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import Mock, patch

from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, naive_log, sell
from reference.replay import naive_replay
from reference.revisions import RevisedMarket

import gossipbook as gb
from gossipbook.book.payload import Instruction
from gossipbook.log import pages
from gossipbook.log.entry import Entry
from gossipbook.replica.packed import blocks
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.segment import Segment
from gossipbook.storage.restoring import new_replica

PACE_MS = 2_000
"""The time between two entries. It exceeds the tiny window of recent ones."""


class OldReplica:
    """A packing replica with a subscriber, and a clock that each new entry advances. The ``owner``
    is its peer, and the ``bot`` is another author.
    """

    def __init__(
        self, genesis: gb.Genesis = GENESIS, settings: gb.ReplicaSettings | None = None
    ) -> None:
        self.genesis = genesis
        self.symbol = genesis.markets[0].symbol
        self.owner, self.bot = TestAuthor(1, genesis), TestAuthor(2, genesis)
        self.replica = new_replica(genesis, settings, owner=self.owner.author)
        self.replica.watched = True
        self.packer = self.replica.packer
        self.elapsed_ms = 0
        self.updates: list[gb.Update] = []
        self._offered: list[Entry] = []

    @property
    def history(self) -> PackedHistory:
        return self.replica.history(self.symbol)

    @property
    def now_ms(self) -> int:
        return START_MS + self.elapsed_ms

    def write(self, author: TestAuthor, *commands: Instruction, **fields: object) -> Entry:
        """Sign and apply an entry that follows all others."""
        self.elapsed_ms += PACE_MS
        entry = author.write(*commands, hlc=at(self.elapsed_ms), **fields)
        self.receive(entry)
        return entry

    def trade(self, pairs: int, *, price: int = 100, market: int = 0) -> None:
        """Let the bot trade with itself, in two entries for each trade."""
        for _ in range(pairs):
            self.write(self.bot, sell(price, market=market))
            self.write(self.bot, buy(price, market=market))

    def receive(self, *entries: Entry) -> None:
        """Add and apply entries. A deep replay only begins."""
        self.add(*entries)
        self.apply()

    def add(self, *entries: Entry) -> None:
        self._offered += entries
        self.replica.add(map(fresh, entries), local_ms=self.now_ms)

    def apply(self, *, at_once: bool = False) -> None:
        self.replica.release(self.now_ms)
        now = {"now_us": self.now_ms * 1_000, "local_ms": self.now_ms}
        self.updates += self.replica.apply_pending(**now, at_once=at_once)

    def step(self, count: int = 1) -> None:
        for _ in range(count):
            self.updates += self.packer.step(self.replica.moment(self.now_ms * 1_000, self.now_ms))

    def step_to_swap(self) -> int:
        """Step the running replay to its end, and return the number of steps."""
        count = 0
        while self.packer.is_replaying:
            self.step()
            count += 1
        return count

    def model(self, symbol: str | None = None) -> RevisedMarket:
        """Return the reference model's market after all valid entries."""
        valid = []
        for author in {entry.author for entry in self._offered}:
            by_id = {entry.id: entry for entry in self._offered if entry.author == author}
            valid += [by_id[entry_id] for entry_id in naive_log([*by_id.values()])]
        return naive_replay(self.genesis, valid, until_ms=self.now_ms)[symbol or self.symbol]

    def check(self, symbol: str | None = None) -> None:
        """Compare a market's root, its history and the subscriber's events with the model."""
        symbol = symbol or self.symbol
        model = self.model(symbol)
        events = [event for of_command in model.events for event in of_command]
        assert self.replica.queries.book(symbol).root == model.root()
        assert [*self.replica.queries.history(symbol).events] == events
        updates = [update for update in self.updates if update.market == symbol]
        assert net_events(updates) == set(events)


def net_events(updates: list[gb.Update]) -> set[gb.Event]:
    """Return the events that a subscriber holds after these updates."""
    events: set[gb.Event] = set()
    for update in updates:
        assert events >= set(update.undone), "an undone event was never delivered"
        events -= set(update.undone)
        assert events.isdisjoint(update.events), "an event is delivered twice"
        events |= set(update.events)
    return events


def flipped(data: bytes) -> bytes:
    """Return packed data with one flipped bit in its last byte, which no decoder may ignore."""
    return data[:-1] + bytes([data[-1] ^ 1])


def corrupt_segment(segment: Segment, field: str) -> None:
    """Flip a bit in a field of a segment, or of its first block."""
    blocks.decoded.cache_clear()
    holder = segment if hasattr(segment, field) else segment.blocks[0]
    value = getattr(holder, field)
    if not isinstance(value, bytes):  # a table
        value = tuple((key, flipped(data)) for key, data in value)
    setattr(holder, field, flipped(value) if isinstance(value, bytes) else value)


def corrupt_page(page: pages.Page) -> pages.Page:
    return page._replace(body=flipped(page.body))


@contextmanager
def counting_segment_decodes() -> Iterator[Mock]:
    with patch.object(Segment, "decode", autospec=True, side_effect=Segment.decode) as decode:
        yield decode


@contextmanager
def counting_block_decodes() -> Iterator[Mock]:
    """Count the blocks whose results are decoded, beginning with an empty cache."""
    blocks.decoded.cache_clear()
    block = blocks.Block
    with patch.object(block, "unpack", autospec=True, side_effect=block.unpack) as unpack:
        yield unpack


@contextmanager
def counting_page_decodes() -> Iterator[Mock]:
    """Count decoded pages, beginning with an empty cache."""
    pages._entries_of.cache_clear()
    with patch.object(pages.Page, "items", autospec=True, side_effect=pages.Page.items) as items:
        yield items
