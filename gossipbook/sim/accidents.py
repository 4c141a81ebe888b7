"""The accidents in which one key signs twice, and the guarantee that they lose no order.

Independent faults hardly ever line up so that a peer signs without knowing its own latest order.
So schedules without witnesses draw that story whole, for the simulator and for real peers::

    author   restart --- order 1 --- stops, loses its store --- order 2 --------.
    holder               gets it     ------------- cut off ------------------ heals
    others               cut off                                confirm its log

The stop is a power failure or a clean one, which leaves the log's pen (``gossip/signing/pens.py``).
The store is then empty, or an old copy. Either way the key has signed on both sides of a partition.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from gossipbook.identity import short
from gossipbook.log.entry import Entry
from gossipbook.log.ids import LogId, numbered
from gossipbook.peer.core.view import PeerView
from gossipbook.sim.builder import Builder
from gossipbook.sim.faults import Crash, Leave, Partition
from gossipbook.sim.schedule import NewOrder, RunFor, SubmitNowait

MIN_PEERS = 3
STORES = ("lost", "stale")
_SIGNING_MS = 3_500
"""The time in which a restarted peer gets its log confirmed, although a dial stays unanswered."""
_DELIVERY_MS = 500


class Accident(NamedTuple):
    """The author of ``stop`` loses its store, while the only holder of its last order is away."""

    stop: Crash | Leave
    holder: int
    orders: tuple[NewOrder, NewOrder]
    restarts_first: bool
    """Whether a clean restart comes first, whose pen fits what the others hold of the log."""

    def add_to(self, builder: Builder) -> bool:
        """Add the whole story, and return whether that was possible: the author, the holder and a
        third peer must be up, and no partition active.
        """
        author, up = self.stop.peer, builder.state.up
        if builder.state.has(Partition) or len(up) < MIN_PEERS or {author, self.holder} - {*up}:
            return False
        first, second = (SubmitNowait(author, (order,)) for order in self.orders)
        if self.restarts_first:
            builder.end(builder.begin([Leave(author)]))
            builder.pause(_SIGNING_MS)
        together = builder.begin([Partition((author, self.holder))])
        builder.steps += first, RunFor(_DELIVERY_MS)
        stop = builder.begin([self.stop])
        builder.end(together)
        apart = builder.begin([Partition((self.holder,))])
        builder.end(stop)
        builder.steps += RunFor(_SIGNING_MS), second, RunFor(_DELIVERY_MS)
        builder.end(apart)
        return True


def check_nothing_held_is_lost(stores: Mapping[int, tuple[PeerView, Iterable[Entry]]]) -> None:
    """Check converged peers without witnesses, given by index with the entries that they have
    stored: each has every entry that any of them has stored of another key.
    """
    longest: dict[LogId, tuple[int, int]] = {}  # the last seq, and its holder
    for index, (peer, entries) in stores.items():
        for entry in entries:
            if entry.key != peer.peer_id and entry.seq > longest.get(entry.author, (-1, 0))[0]:
                longest[entry.author] = entry.seq, index
    for index, (peer, _) in stores.items():
        for log, (seq, holder) in longest.items():
            head = peer.replica.head(log)
            assert seq < head.length, (
                f"an order is lost: peer {holder} has stored entry {numbered(log, seq)[1]} of "
                f"{short(log)}, and peer {index} "
                + ("lacks it" if head.forked_at is None else "holds a proof that voids it")
            )
