"""The moment at which the books are brought up to date.

Matching is cheap, undoing is not. So a change after a pause is settled at once, but under load
changes gather for a moment, and longest if the books are not read. An entry dated ahead of our
clock is held back until its time has come.
"""

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.events import Divergence
from gossipbook.gossip.outbox import Outbox
from gossipbook.replica.replica import Replica

LONGEST_HOLD_US = 60_000_000
"""Entries dated far ahead are looked at once a minute at least: clocks do change."""

ENDS_GAP_US = 10_000
"""Orders that end one after the other in a quiet market are told so in groups."""


class Settling:
    """The timers that apply pending entries, release future ones, and expire orders."""

    def __init__(self, *, replica: Replica, config: GossipConfig, outbox: Outbox) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._settled_us = 0
        outbox.add_timer("settle", self.settle)
        outbox.add_timer("release", self.release)
        outbox.add_timer("ends", self.end_orders)

    def settle(self, *, at_once: bool = False) -> None:
        """Match what has come in, in every market that is not too expensive now, or in all of
        them ``at_once``."""
        if self._replica.needs_settling:
            self._settle(at_once=at_once)
        self.end_orders()

    def _settle(self, *, at_once: bool) -> None:
        replica, outbox = self._replica, self._outbox
        self._settled_us = outbox.now_us
        for update in replica.settle(
            now_us=outbox.now_us, local_ms=outbox.local_ms, at_once=at_once
        ):
            outbox.emit(update)
        for market, error in replica.take_faults():
            cut = replica.sealed.number if replica.has_witnesses else outbox.local_ms // 1000
            outbox.emit(Divergence("healed", None, cut, market, None, None, b"", b"", error))
        self.schedule()

    def end_orders(self) -> None:
        """Notice which orders have ended by themselves; for readers, as soon as they have."""
        replica, outbox = self._replica, self._outbox
        for update in replica.end_orders(local_ms=outbox.local_ms):
            outbox.emit(update)
        next_ms = replica.next_end_ms(outbox.local_ms) if replica.watched else None
        if next_ms is None:
            outbox.reset("ends", None)
        else:
            wait_us = max((next_ms - outbox.local_ms) * 1_000, ENDS_GAP_US)
            outbox.reset("ends", outbox.now_us + min(wait_us, LONGEST_HOLD_US))

    def settle_for_seal(self) -> None:
        """Before another seal comes, what is to be summed up or compared after the latest is."""
        replica = self._replica
        if replica.sealed.checkpoint_is_due:
            self.settle(at_once=True)
        elif replica.cuts.is_due:
            self.settle()

    def settle_for_cuts(self) -> None:
        """Before cuts are compared, if what has come in may belong to one. While logs come in by
        the bulk, only what is settled is compared."""
        replica, outbox = self._replica, self._outbox
        if not replica.cuts.are_settled(outbox.local_ms) and (
            replica.watched or outbox.now_us >= self._unwatched_until_us()
        ):
            self.settle()

    def schedule(self) -> None:
        """Something has come in: settle soon."""
        replica, config, now_us = self._replica, self._config, self._outbox.now_us
        if not replica.needs_settling:
            return
        if replica.watched:  # after a pause at once, under load at regular gaps
            soon_us = max(now_us, self._settled_us + config.settle_us)
        else:
            gap_us = config.seal_gap_us if replica.has_witnesses else config.settle_unwatched_us
            soon_us = max(now_us + gap_us, self._unwatched_until_us())
        if replica.unsettled_commands > max(config.settle_commands, 4 * replica.latest_undo):
            soon_us = now_us
        due_us = self._outbox.due_us("settle")
        if due_us is None or due_us > soon_us:
            self._outbox.at("settle", max(replica.next_settle_us() or 0, soon_us))

    def _unwatched_until_us(self) -> int:
        """The time for which unwatched books may be left as they are, to undo less in all."""
        undone = self._replica.latest_undo
        return self._settled_us + min(undone * self._config.settle_per_undone_us, 1_000_000)

    def release(self) -> None:
        """Hand the entries whose time has come to the books."""
        self._replica.release(self._outbox.local_ms)
        self.schedule_release()
        self.schedule()

    def schedule_release(self) -> None:
        due_ms = self._replica.next_release_ms
        if due_ms is None:
            self._outbox.reset("release", None)
            return
        wait_us = max((due_ms - self._outbox.local_ms) * 1_000, 1_000)
        self._outbox.reset("release", self._outbox.now_us + min(wait_us, LONGEST_HOLD_US))
