"""Pruning: drops the history that certified checkpoints replace, from memory and disk.

The last checkpoint interval is kept, so a peer that was briefly offline can still fetch entries. A
peer that needs pruned entries installs a checkpoint instead (``state_sync``), and pruning waits.

A *pin* marks the history that is retained for one syncing peer. The pin starts at the checkpoint
that the peer was offered or is fetching, and advances with the seal number that the peer announces.
The pin is released when the peer has reached our latest checkpoint, has been idle for a minute, or
is too far behind.
"""

from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import NamedTuple

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.checkpoints import Checkpoints
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.overlay.link import Link
from gossipbook.identity import PeerId
from gossipbook.replica.stored import Write
from gossipbook.util.limits import drop_oldest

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


MAX_PINNED_INTERVALS = 32
"""The maximum number of checkpoint intervals by which a syncing peer can postpone our pruning."""

PIN_US = 60_000_000
"""How long history is retained for an idle syncing peer. The history is retained even after the
peer's link closes, so that the peer can reconnect and resume.
"""

MAX_PINS = 1_024


class _Pin(NamedTuple):
    number: int
    until_us: int


class Pins:
    """Tracks how much of our history each syncing peer still needs, as the seal number at which
    that history starts.
    """

    def __init__(self) -> None:
        self._pins: dict[PeerId, _Pin] = {}

    def pin(self, peer_id: PeerId, number: int, now_us: int) -> None:
        """Postpone pruning for a syncing peer, so that checkpoint ``number`` and later history
        remain.
        """
        self._pins.pop(peer_id, None)
        self._pins[peer_id] = _Pin(number, now_us + PIN_US)
        drop_oldest(self._pins, MAX_PINS)

    def offer(self, peer_id: PeerId, number: int, now_us: int) -> None:
        """Postpone pruning for a peer to which checkpoint ``number`` is offered, unless history is
        already retained for that peer.
        """
        if self._live(peer_id, now_us) is None:
            self.pin(peer_id, number, now_us)

    def renew(self, peer_id: PeerId, now_us: int) -> None:
        """Restart the idle timeout after which we stop retaining history for this syncing peer. Do
        nothing if no history is retained for the peer.
        """
        if pin := self._live(peer_id, now_us):
            self.pin(peer_id, pin.number, now_us)

    def advance(self, peer_id: PeerId, number: int, now_us: int, *, latest: int) -> bool:
        """Record that a syncing peer has reached seal ``number``, and stop retaining earlier
        history for that peer. If the peer has reached our ``latest`` checkpoint, retain nothing for
        it. Return whether the retained range has changed.
        """
        pin = self._live(peer_id, now_us)
        if pin is None or number < pin.number:
            return False
        if number >= latest:
            del self._pins[peer_id]
            return True
        if number == pin.number:
            return False
        self.pin(peer_id, number, now_us)
        return True

    def oldest_needed(self, checkpoints: Sequence[int], now_us: int) -> int | None:
        """Return the oldest of these consecutive checkpoints that must be retained, if any."""
        self._pins = {peer: pin for peer, pin in self._pins.items() if now_us < pin.until_us}
        allowed = checkpoints[-1 - MAX_PINNED_INTERVALS :]
        pinned = [pin.number for pin in self._pins.values() if pin.number >= allowed[0]]
        if not pinned:
            return None
        oldest_pinned = min(pinned)
        return max(number for number in allowed if number <= oldest_pinned)

    def _live(self, peer_id: PeerId, now_us: int) -> _Pin | None:
        pin = self._pins.get(peer_id)
        return pin if pin is not None and now_us < pin.until_us else None
