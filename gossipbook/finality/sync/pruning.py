"""Pruning: drops the history that certified checkpoints replace, from memory and disk.

The last checkpoint interval is kept, so a peer that was briefly offline can still fetch entries. A
peer that needs pruned entries installs a checkpoint instead (``state_sync``), and pruning waits for
it (``retention``).
"""

from collections.abc import Callable
from itertools import takewhile

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.checkpoints import Checkpoints
from gossipbook.finality.sync.retention import PIN_US, Pins
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.overlay.link import Link
from gossipbook.replica.stored import Write

RETRY_PRUNING_US = 250_000


class Pruning(FinalityComponent):
    """Decides at which checkpoint the retained history begins, and persists that checkpoint."""

    def __init__(
        self, context: Context, *, write_queue: WriteQueue, checkpoints: Checkpoints
    ) -> None:
        super().__init__(context)
        self._write_queue = write_queue
        self._checkpoints = checkpoints
        self.pins = Pins()
        self.is_history_needed: Callable[[], bool] = lambda: False
        """Returns whether another component needs pruning to wait a little."""
        self._outbox.add_timer("prune", self.prune)
        checkpoints.certified_callbacks.append(self.prune)

    def prune(self) -> None:
        """Prune the history that certified checkpoints replace. History is kept until its trades
        have been written to the ledger, and while a syncing peer needs it.
        """
        replica, certificates = self._replica, self._checkpoints.certificates
        first, *later = replica.checkpoints
        certified = takewhile(lambda checkpoint: checkpoint.number in certificates, later)
        begin = replica.checkpointer.history_begin([first, *certified])
        by_number = {checkpoint.number: checkpoint for checkpoint in replica.checkpoints}
        needed = self.pins.oldest_needed(list(by_number), self._outbox.now_us)
        if needed is not None and needed < begin.number:
            begin = by_number[needed]
            self._outbox.after("prune", PIN_US)
        if begin is first or replica.unwritten.until(begin.number):
            return
        if self.is_history_needed():
            self._outbox.after("prune", RETRY_PRUNING_US)
        elif replica.checkpointer.is_worth_pruning(begin):
            replica.checkpointer.prune_before(begin)
            self.save_oldest()

    def on_seal_number(self, link: Link, number: int) -> None:
        """Record the latest seal that a peer in state sync has reached. Then prune any history that
        we no longer need to retain for that peer.
        """
        latest = self._checkpoints.number
        if self.pins.advance(link.peer_id, number, self._outbox.now_us, latest=latest):
            self.prune()

    def save_oldest(self) -> None:
        """Persist the oldest retained checkpoint, together with its local metadata."""
        beginning = self._replica.checkpointer.to_store(self._replica.checkpoints[0])
        self._write_queue.add_write(Write(checkpoint=beginning))
