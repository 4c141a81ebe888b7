"""Head pacing: keeps the heads of many logs from crowding out a download.

Heads travel outside flow control, and every key that has ever written has one. Two frontiers differ
for as long as a download lasts, so each comparison would send the same heads again.

For example, 400 visitors have left 32 kB of heads. A newcomer and its link compare twice a second,
which fills a line of 32 kB/s before any entry has crossed it.

So *a link carries no further heads while it is busy with the earlier ones*: while they are in
transit, or while the history behind them is being downloaded. Each end acts on what it can see::

    this peer                                  holds back
    has sent a large batch of heads            another large batch, except the next page
    awaits a large frontier                    exchanges
    downloads entries that the link claims     exchanges
    downloads a checkpoint, which has heads    exchanges
    is a checkpoint interval ahead of it       the exchange that the link's comparison would begin

To hold back exchanges, a peer starts no periodic comparison, answers none with heads, and repeats
no request for heads. That needs no help from the other end. A frontier of up to
``small_frontier_limit`` authors is always exchanged.

Heads are in transit until a later ping is answered, and at most for their time on the slowest line.
A download that never ends only makes exchanges rare, so a liar cannot stop those of an honest link.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gossipbook.gossip.fetching import Fetching
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.decoding import MAX_HEADS
from gossipbook.gossip.overlay.allowance import SMALL_FRAME_BYTES, transit_us
from gossipbook.gossip.overlay.flow_control import is_lost
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.pings import Pings
from gossipbook.log.frontier import HEAD_BYTES

SMALL_BATCH_HEADS = SMALL_FRAME_BYTES // HEAD_BYTES
"""A batch of more heads than this is large. Its link is pinged anyway until it has arrived."""

HOLD_US_PER_HEAD = 8 * transit_us(HEAD_BYTES)
"""The longest hold of exchanges, which leaves heads an eighth of the slowest line."""


class SealProgress(NamedTuple):
    """How far this peer has come with finality. Without witnesses, it keeps the defaults."""

    view: int = 0
    """The consensus view in which it votes on the next seal."""
    certified: int = 0
    """The checkpoint up to which all its checkpoints are certified."""
    checkpoints: Sequence[int] = (0,)
    """The numbers of its retained checkpoints, oldest first."""


class _Batch(NamedTuple):
    """Heads that were sent or requested at one time."""

    head_count: int
    at_us: int
    start: bytes = b""
    """The leaf at which a page begins."""


_NO_BATCH = _Batch(0, 0)


@dataclass(slots=True, eq=False, repr=False)
class _Traffic:
    """The heads on one link."""

    author_count: int = 0
    """The size of the link's frontier, by its own word."""
    sent: _Batch = _NO_BATCH
    awaited: _Batch = _NO_BATCH
    held_since_us: int | None = None
    compared_checkpoint: int = 0
    """Our latest checkpoint, as of the link's latest periodic comparison."""


class HeadPacing(Component):
    """Decides when a link may carry heads."""

    def __init__(
        self,
        context: Context,
        *,
        fetching: Fetching,
        pings: Pings,
        progress: Callable[[], SealProgress],
    ) -> None:
        super().__init__(context)
        self._fetching = fetching
        self._pings = pings
        self._progress = progress
        self._traffic = PerLink(lambda _: _Traffic(compared_checkpoint=self._latest_checkpoint))

    @property
    def _latest_checkpoint(self) -> int:
        return self._progress().checkpoints[-1]

    def allow_comparison(self, link: Link) -> bool:
        """Admit a periodic comparison. One passes after each checkpoint in any case: a link that
        retains history for us follows the seal number in it (``finality/sync/pruning.py``).
        """
        traffic = self._traffic[link]
        if traffic.compared_checkpoint == self._latest_checkpoint:
            return self.allow_exchange(link)
        traffic.compared_checkpoint = self._latest_checkpoint
        return True

    def allow_answer(self, link: Link, seal_number: int) -> bool:
        """Admit the exchange that follows a comparison, in which the link has named this seal."""
        last_interval = self._progress().checkpoints[-2:]
        return self.allow_exchange(link, is_far_behind=seal_number < last_interval[0])

    def allow_exchange(self, link: Link, *, is_far_behind: bool = False) -> bool:
        """Admit a message that leads to an exchange of heads. Return False to hold it back."""
        author_count = self.author_count(link)
        if author_count <= self._config.small_frontier_limit:
            return True
        traffic, now_us = self._traffic[link], self._outbox.now_us
        if not link.has_sent_frontier and self._await_arrival(link, traffic.awaited):
            return False
        if is_far_behind or self._fetching.is_paused or self._fetching.is_downloading(link):
            if traffic.held_since_us is None:
                traffic.held_since_us = now_us
            if now_us < traffic.held_since_us + author_count * HOLD_US_PER_HEAD:
                return False
        traffic.held_since_us = None
        return True

    def allow_batch(self, link: Link, count: int, start: bytes = b"") -> bool:
        """Admit this many heads for sending. Return False to hold them back. A request for a page
        with a later ``start`` shows that the previous one has arrived.
        """
        if count <= SMALL_BATCH_HEADS:
            return True
        sent = self._traffic[link].sent
        return start > sent.start or not self._await_arrival(link, sent)

    def author_count(self, link: Link) -> int:
        """Return the size of the larger frontier: ours or the link's."""
        return max(len(self._replica.frontier), self._traffic[link].author_count)

    def on_author_count(self, link: Link, count: int) -> None:
        self._traffic[link].author_count = count

    def on_sent(self, link: Link, count: int, start: bytes = b"") -> None:
        if count > SMALL_BATCH_HEADS:
            self._traffic[link].sent = _Batch(count, self._outbox.now_us, start)

    def on_requested(self, link: Link) -> None:
        traffic = self._traffic[link]
        if traffic.author_count > SMALL_BATCH_HEADS:
            traffic.awaited = _Batch(min(traffic.author_count, MAX_HEADS), self._outbox.now_us)

    def on_arrived(self, link: Link) -> None:
        self._traffic[link].awaited = _NO_BATCH

    def _await_arrival(self, link: Link, batch: _Batch) -> bool:
        """Ping the link if the batch may still be in transit, and return whether it may."""
        overdue_us = batch.at_us + transit_us(batch.head_count * HEAD_BYTES)
        if self._outbox.now_us >= overdue_us or is_lost(link, batch.at_us):
            return False
        self._pings.probe_for_loss(link)
        return True
