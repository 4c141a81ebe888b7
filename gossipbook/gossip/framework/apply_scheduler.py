"""The apply scheduler: decides when pending entries are applied to the order books.

Matching is cheap, but a late entry forces a rollback and replay, which is expensive. So under load,
entries are applied in batches. The batches are largest if the books have no subscriber. An entry
that arrives after an idle period is applied at once. An entry dated ahead of the local clock is
held back until it is due.

A deep replay of packed history (``replica/packed``) runs from a timer, one short step at a time.
With witnesses, entries also wait for their seals (``finality/gossip/tail.py``).
"""

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.events import Divergence, ForkProven
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.replica.packed_replica import PackedReplica, packer_of

LONGEST_HOLD_US = 60_000_000
"""The maximum delay of the timers that wait for a future-dated entry or for an order's expiry. The
time is then checked again, because the clock may have been adjusted.
"""

EXPIRY_GAP_US = 10_000
"""The minimum interval between expiry checks, so that consecutive expiries are emitted together."""

MAX_ROLLBACK_DELAY_US = 1_000_000
"""The longest delay that a rollback adds before books without a subscriber are updated again."""


class ApplyScheduler(Component):
    """The timers that apply pending entries to the order books, release future-dated entries when
    they are due, and expire orders.
    """

    def __init__(self, context: Context, *, write_queue: WriteQueue) -> None:
        super().__init__(context)
        self._write_queue = write_queue
        self._applied_us = 0
        self._batch_us = self._config.settle_unwatched_us  # for books without a subscriber
        self._unreported_forks: list[ForkProven] = []
        self._packer = packer_of(context.replica)
        if self._packer is not None:
            self._packer.repair_callbacks.append(self.schedule)
        outbox = context.outbox
        outbox.add_timer("apply", self._apply_due)
        outbox.add_timer("replay", self._step_replay)
        outbox.add_timer("release", self.release)
        outbox.add_timer("expiry", self.expire_orders)

    def apply_pending(self, *, at_once: bool = False, with_tail: bool = True) -> None:
        """Apply pending entries to the order books. A deep replay may be deferred, unless
        ``at_once`` is set. Without ``with_tail``, entries keep waiting for their seals.
        """
        replica = self._replica
        has_work = replica.has_pending_work if with_tail else replica.has_work_before_tail
        if has_work:
            self._apply(at_once=at_once, with_tail=with_tail)
            self._after_matching()
        self.expire_orders()

    def _apply_due(self) -> None:
        self.apply_pending()
        self.schedule()

    def _apply(self, *, at_once: bool, with_tail: bool) -> None:
        outbox = self._outbox
        self._applied_us = outbox.now_us
        for update in self._replica.apply_pending(
            now_us=outbox.now_us, local_ms=outbox.local_ms, at_once=at_once, with_tail=with_tail
        ):
            outbox.emit(update)

    def _step_replay(self) -> None:
        replica, outbox = self._replica, self._outbox
        assert isinstance(replica, PackedReplica), "only packed history is replayed in steps"
        for update in replica.packer.step(replica.moment(outbox.now_us, outbox.local_ms)):
            outbox.emit(update)
        self._after_matching()
        self.expire_orders()

    def _after_matching(self) -> None:
        replica = self._replica
        for market, error in replica.repairs.take_errors():
            self._report_fault(market, error)
        if self._unreported_forks:
            forks, self._unreported_forks = self._unreported_forks, []
            for fork in forks:
                self.report_fork(fork)
        if self._packer is not None and self._packer.is_replaying:
            self._outbox.after("replay", 1)  # not 0, so that other tasks run first
        self.schedule()

    def report_fork(self, fork: ForkProven) -> None:
        """Emit this event once a read of the books would lack the void entries."""
        if self._packer is not None and self._packer.is_voiding(fork.proof.author):
            self._unreported_forks.append(fork)
        else:
            self._outbox.emit(fork)

    def _report_fault(self, market: str, error: str) -> None:
        """Report that a market's matching engine has failed, and was rebuilt."""
        self._outbox.emit(
            Divergence(
                status="healed", peer_id=None, cut=self._present_cut(), market=market, detail=error
            )
        )

    def _present_cut(self) -> int:
        return self._outbox.local_ms // 1_000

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

    def apply_for_cuts(self) -> None:
        """Apply pending entries, so that the books at recent cuts (log prefixes) can be compared
        with another peer's. During a bulk sync this is skipped, and only older cuts are compared.
        """
        replica, outbox = self._replica, self._outbox
        if not replica.cuts.are_up_to_date(outbox.local_ms) and (
            replica.watched or outbox.now_us >= self._unwatched_until_us()
        ):
            self.apply_pending(with_tail=False)

    def schedule(self) -> None:
        """Schedule the pending entries to be applied."""
        replica, config, now_us = self._replica, self._config, self._outbox.now_us
        if not replica.has_work_before_tail:
            return
        if replica.watched:  # at once after an idle period, at regular intervals under load
            soon_us = max(now_us, self._applied_us + config.settle_us)
        else:
            soon_us = max(now_us + self._batch_us, self._unwatched_until_us())
        # After a rollback, wait for a batch that is large enough to pay for the next one.
        if replica.unsettled_commands > max(config.settle_commands, 4 * replica.latest_undo):
            soon_us = now_us
        due_us = self._outbox.due_us("apply")
        if due_us is not None and due_us <= soon_us:
            return
        if replica.watched and replica.unsettled_commands:  # some may bypass a deferred replay
            self._outbox.at("apply", soon_us)
        else:
            self._outbox.at("apply", max(replica.next_apply_us() or 0, soon_us))

    def _unwatched_until_us(self) -> int:
        """Return the time until which books without subscribers may stay stale, to reduce
        rollbacks.
        """
        delay_us = self._replica.latest_undo * self._config.settle_per_undone_us
        return self._applied_us + min(delay_us, MAX_ROLLBACK_DELAY_US)

    def release(self) -> None:
        """Release the future-dated entries whose time has come, so that they can be applied."""
        self._replica.release(self._outbox.local_ms)
        self.schedule_release()
        self.schedule()

    def schedule_release(self) -> None:
        """Set the timer that releases the next future-dated entry, and have that time stored."""
        delivery = self._replica.delivery
        if delivery.held_back_count:
            self._write_queue.schedule_clock()
        due_ms = delivery.next_release_ms
        if due_ms is None:
            self._outbox.reset("release", None)
            return
        wait_us = max((due_ms - self._outbox.local_ms) * 1_000, 1_000)
        self._outbox.reset("release", self._outbox.now_us + min(wait_us, LONGEST_HOLD_US))
