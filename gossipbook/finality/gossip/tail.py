"""When to match the *tail*: the entries that wait for their seals.

A seal can order a late entry before those that are matched already, which are then rolled back. An
entry that waits for its seal is matched only once. So the tail is matched early only

- for a read of tentative state;
- for a subscriber to tentative events, within a budget that a quiet market never exhausts;
- while finality stalls, like all entries of a network without witnesses.
"""

from gossipbook.gossip.framework.apply_scheduler import ApplyScheduler
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.write_queue import WriteQueue

TAIL_COMMAND_US = 500
"""The budget for matching the tail for subscribers grows by one command in this time. A command is
charged when it is matched before its seal, and whenever it is rolled back. That takes up to a tenth
of this time, most of it for events.
"""

TAIL_BURST_US = 512 * TAIL_COMMAND_US
"""The largest budget that can be saved up: two full entries."""

STALL_US = 2_000_000
"""How long the tail waits for the next seal. An overloaded network can take a second for a seal,
and matching the tail would slow it further.
"""


class TailScheduler(ApplyScheduler):
    """Applies sealed entries like any pending ones, and lets the others wait."""

    def __init__(self, context: Context, *, write_queue: WriteQueue) -> None:
        super().__init__(context, write_queue=write_queue)
        self._batch_us = self._config.seal_gap_us
        self._budget_from_us = -TAIL_BURST_US  # the budget for the tail is the time since then
        self._awaited_seal = 0  # the number of the seal that the tail waits for
        self._stalled_us = 0  # when that wait ends

    def schedule(self) -> None:
        if (tail_us := self._tail_due_us()) is not None:
            self._outbox.at("apply", max(self._outbox.now_us, tail_us))
        super().schedule()

    def apply_for_seal(self) -> None:
        """Apply pending entries if the latest seal requires a snapshot of the books: a checkpoint,
        or a cut for divergence detection. Call this before adding the next seal.
        """
        replica = self._replica
        if replica.sealed.checkpoint_is_due:
            self.apply_pending(at_once=True, with_tail=False)
        elif replica.cuts.is_due:
            self.apply_pending(with_tail=False)

    def _apply_due(self) -> None:
        tail_us = self._tail_due_us()
        self.apply_pending(with_tail=tail_us is not None and tail_us <= self._outbox.now_us)
        self.schedule()

    def _apply(self, *, at_once: bool, with_tail: bool) -> None:
        early_count = self._replica.tail_command_count if with_tail else 0
        super()._apply(at_once=at_once, with_tail=with_tail)
        paid_us = self._affordable_us(early_count + self._replica.latest_undo)
        self._budget_from_us = min(paid_us, self._outbox.now_us)  # no debt outlasts the load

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

    def _present_cut(self) -> int:
        return self._replica.sealed.number
