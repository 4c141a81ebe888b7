"""The apply scheduler: decides when pending entries are applied to the order books.

Matching is cheap, but a late entry forces a rollback and replay, which is expensive. So under load,
entries are applied in batches. The batches are largest if the books have no subscriber. An entry
that arrives after an idle period is applied at once. An entry dated ahead of the local clock is
held back until it is due.

In a network with witnesses, an entry that waits for its seal is matched only once. So the unsealed
entries (the tail) are matched early only

- for a read of tentative state;
- for a subscriber to tentative events, within a budget that a quiet market never exhausts;
- while finality stalls, like all entries of a network without witnesses.

A deep replay of packed history (``replica/packed``) runs from a timer, one short step at a time.
"""

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.events import Divergence, ForkProven
from gossipbook.gossip.framework.write_queue import WriteQueue

LONGEST_HOLD_US = 60_000_000
"""The maximum delay of the timers that wait for a future-dated entry or for an order's expiry. The
time is then checked again, because the clock may have been adjusted.
"""

EXPIRY_GAP_US = 10_000
"""The minimum interval between expiry checks, so that consecutive expiries are emitted together."""

TAIL_COMMAND_US = 500
"""The budget for matching the tail for subscribers grows by one command in this time. A command is
charged when it is matched before its seal, and whenever it is rolled back. That takes up to a tenth
of this time, most of it for events.
"""

TAIL_BURST_US = 512 * TAIL_COMMAND_US
"""The largest budget that can be saved up: two full entries."""

MAX_ROLLBACK_DELAY_US = 1_000_000
"""The longest delay that a rollback adds before books without a subscriber are updated again."""

STALL_US = 2_000_000
"""How long the tail waits for the next seal. An overloaded network can take a second for a seal,
and matching the tail would slow it further.
"""


class ApplyScheduler(Component):
    """The timers that apply pending entries to the order books, release future-dated entries when
    they are due, and expire orders.
    """

    def __init__(self, context: Context, *, write_queue: WriteQueue) -> None:
        super().__init__(context)
        self._write_queue = write_queue
        self._applied_us = 0
        self._budget_from_us = -TAIL_BURST_US  # the budget for the tail is the time since then
        self._awaited_seal = 0  # the number of the seal that the tail waits for
        self._stalled_us = 0  # when that wait ends
        self._unreported_forks: list[ForkProven] = []
        if (packer := context.replica.packer) is not None:
            packer.on_repair = self.schedule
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
        self.expire_orders()

    def _apply_due(self) -> None:
        tail_us = self._tail_due_us()
        self.apply_pending(with_tail=tail_us is not None and tail_us <= self._outbox.now_us)
        self.schedule()

    def _apply(self, *, at_once: bool, with_tail: bool) -> None:
        replica, outbox = self._replica, self._outbox
        self._applied_us = outbox.now_us
        early_count = replica.tail_command_count if with_tail else 0
        for update in replica.apply_pending(
            now_us=outbox.now_us, local_ms=outbox.local_ms, at_once=at_once, with_tail=with_tail
        ):
            outbox.emit(update)
        paid_us = self._affordable_us(early_count + replica.latest_undo)
        self._budget_from_us = min(paid_us, outbox.now_us)  # no debt outlasts the load
        self._after_matching()

    def _step_replay(self) -> None:
        replica, outbox = self._replica, self._outbox
        assert replica.packer is not None, "only packed history is replayed in steps"
        for update in replica.packer.step(replica.moment(outbox.now_us, outbox.local_ms)):
            outbox.emit(update)
        self._after_matching()
        self.expire_orders()

    def _after_matching(self) -> None:
        replica = self._replica
        for market, error in replica.guard.take_faults():
            self._report_fault(market, error)
        if self._unreported_forks:
            forks, self._unreported_forks = self._unreported_forks, []
            for fork in forks:
                self.report_fork(fork)
        if replica.packer is not None and replica.packer.is_replaying:
            self._outbox.after("replay", 1)  # not 0, so that other tasks run first
        self.schedule()

    def report_fork(self, fork: ForkProven) -> None:
        """Emit this event once a read of the books would lack the void entries."""
        packer = self._replica.packer
        if packer is not None and packer.is_voiding(fork.proof.author):
            self._unreported_forks.append(fork)
        else:
            self._outbox.emit(fork)

    def _report_fault(self, market: str, error: str) -> None:
        """Report that a market's matching engine has failed, and was rebuilt."""
        replica = self._replica
        cut = replica.sealed.number if replica.has_witnesses else self._outbox.local_ms // 1_000
        self._outbox.emit(
            Divergence(
                status="healed",
                peer_id=None,
                cut=cut,
                market=market,
                side=None,
                price_ticks=None,
                ours=b"",
                theirs=b"",
                detail=error,
            )
        )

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
            self.apply_pending(at_once=True, with_tail=False)
        elif replica.cuts.is_due:
            self.apply_pending(with_tail=False)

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
        if (tail_us := self._tail_due_us()) is not None:
            self._outbox.at("apply", max(now_us, tail_us))
        if not replica.has_work_before_tail:
            return
        if replica.watched:  # at once after an idle period, at regular intervals under load
            soon_us = max(now_us, self._applied_us + config.settle_us)
        else:
            gap_us = config.seal_gap_us if replica.has_witnesses else config.settle_unwatched_us
            soon_us = max(now_us + gap_us, self._unwatched_until_us())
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

    def _tail_due_us(self) -> int | None:
        """Return when to match the entries that wait for their seals; None if there are none."""
        replica, config, now_us = self._replica, self._config, self._outbox.now_us
        command_count = replica.tail_command_count
        if not command_count:
            return None
        if self._awaited_seal != replica.sealed.number + 1:
            self._awaited_seal = replica.sealed.number + 1
            self._stalled_us = now_us + STALL_US
        if not replica.watched or replica.watched_only_final:
            batched_us = self._applied_us + config.seal_gap_us
            return max(self._stalled_us, batched_us, self._unwatched_until_us())
        due_us = self._stalled_us
        if command_count * TAIL_COMMAND_US <= TAIL_BURST_US:
            due_us = min(due_us, self._affordable_us(command_count))
        return max(due_us, self._applied_us + config.settle_us)

    def _affordable_us(self, command_count: int) -> int:
        """Return the time at which the budget for the tail covers this many commands."""
        saved_from_us = max(self._budget_from_us, self._outbox.now_us - TAIL_BURST_US)
        return saved_from_us + command_count * TAIL_COMMAND_US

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
