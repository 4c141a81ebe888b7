"""The apply scheduler: decides when pending entries are applied to the order books.

Matching is cheap, but a late entry forces a rollback and replay, which is expensive. So under load,
entries are applied in batches. The batches are largest if the books have no subscriber. An entry
that arrives after an idle period is applied at once. An entry dated ahead of the local clock is
held back until it is due.
"""

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.events import Divergence
from gossipbook.gossip.outbox import Outbox
from gossipbook.replica.replica import Replica

LONGEST_HOLD_US = 60_000_000
"""The maximum delay of the timers that wait for a future-dated entry or for an order's expiry. The
time is then checked again, because the clock may have been adjusted.
"""

EXPIRY_GAP_US = 10_000
"""The minimum interval between expiry checks, so that consecutive expiries are emitted together."""


class ApplyScheduler:
    """The timers that apply pending entries to the order books, release future-dated entries when
    they are due, and expire orders.
    """

    def __init__(self, *, replica: Replica, config: GossipConfig, outbox: Outbox) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._applied_us = 0
        outbox.add_timer("apply", self.apply_pending)
        outbox.add_timer("release", self.release)
        outbox.add_timer("expiry", self.expire_orders)

    def apply_pending(self, *, at_once: bool = False) -> None:
        """Apply pending entries to the order books. Markets whose rollback and replay is being
        rate-limited are skipped, unless ``at_once`` is set.
        """
        if self._replica.has_pending_work:
            self._apply(at_once=at_once)
        self.expire_orders()

    def _apply(self, *, at_once: bool) -> None:
        replica, outbox = self._replica, self._outbox
        self._applied_us = outbox.now_us
        for update in replica.apply_pending(
            now_us=outbox.now_us, local_ms=outbox.local_ms, at_once=at_once
        ):
            outbox.emit(update)
        for market, error in replica.take_faults():
            cut = replica.sealed.number if replica.has_witnesses else outbox.local_ms // 1000
            outbox.emit(Divergence("healed", None, cut, market, None, None, b"", b"", error))
        self.schedule()

    def expire_orders(self) -> None:
        """Expire the orders that are due, and schedule the next expiry if there are subscribers."""
        replica, outbox = self._replica, self._outbox
        for update in replica.expire_orders(local_ms=outbox.local_ms):
            outbox.emit(update)
        next_ms = replica.next_expiry_ms(outbox.local_ms) if replica.watched else None
        if next_ms is None:
            outbox.reset("expiry", None)
        else:
            wait_us = max((next_ms - outbox.local_ms) * 1_000, EXPIRY_GAP_US)
            outbox.reset("expiry", outbox.now_us + min(wait_us, LONGEST_HOLD_US))

    def apply_for_seal(self) -> None:
        """Apply pending entries if the latest seal requires a snapshot of the books: a checkpoint,
        or a cut for divergence detection. Call this before adding the next seal.
        """
        replica = self._replica
        if replica.sealed.checkpoint_is_due:
            self.apply_pending(at_once=True)
        elif replica.cuts.is_due:
            self.apply_pending()

    def apply_for_cuts(self) -> None:
        """Apply pending entries, so that the books at recent cuts (log prefixes) can be compared
        with another peer's. During a bulk sync this is skipped, and only older cuts are compared.
        """
        replica, outbox = self._replica, self._outbox
        if not replica.cuts.are_up_to_date(outbox.local_ms) and (
            replica.watched or outbox.now_us >= self._unwatched_until_us()
        ):
            self.apply_pending()

    def schedule(self) -> None:
        """Schedule the pending entries to be applied."""
        replica, config, now_us = self._replica, self._config, self._outbox.now_us
        if not replica.has_pending_work:
            return
        if replica.watched:  # at once after an idle period, at regular intervals under load
            soon_us = max(now_us, self._applied_us + config.settle_us)
        else:
            gap_us = config.seal_gap_us if replica.has_witnesses else config.settle_unwatched_us
            soon_us = max(now_us + gap_us, self._unwatched_until_us())
        if replica.unsettled_commands > max(config.settle_commands, 4 * replica.latest_undo):
            soon_us = now_us
        due_us = self._outbox.due_us("apply")
        if due_us is None or due_us > soon_us:
            self._outbox.at("apply", max(replica.next_apply_us() or 0, soon_us))

    def _unwatched_until_us(self) -> int:
        """Return the time until which books without subscribers may stay stale, to reduce
        rollbacks.
        """
        undone = self._replica.latest_undo
        return self._applied_us + min(undone * self._config.settle_per_undone_us, 1_000_000)

    def release(self) -> None:
        """Release the future-dated entries whose time has come, so that they can be applied."""
        self._replica.release(self._outbox.local_ms)
        self.schedule_release()
        self.schedule()

    def schedule_release(self) -> None:
        """Set the timer that releases the next future-dated entry."""
        due_ms = self._replica.delivery.next_release_ms
        if due_ms is None:
            self._outbox.reset("release", None)
            return
        wait_us = max((due_ms - self._outbox.local_ms) * 1_000, 1_000)
        self._outbox.reset("release", self._outbox.now_us + min(wait_us, LONGEST_HOLD_US))
