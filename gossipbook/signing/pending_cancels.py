"""Pending cancels: tells a cancel that an order needs from one that only repeats another."""

from collections import deque
from collections.abc import Iterable

from gossipbook.book.payload import Cancellation, Instruction
from gossipbook.identity import PeerId
from gossipbook.replica.own_orders import may_be_open
from gossipbook.replica.replica import Replica


class PendingCancels:
    """The targets of this process's unsealed cancels, each as (seq, index)."""

    def __init__(self, replica: Replica, own_id: PeerId) -> None:
        self._replica = replica
        self._own_id = own_id
        self._targets: set[tuple[int, int]] = set()
        self._by_entry: deque[tuple[int, list[tuple[int, int]]]] = deque()  # with its seq

    def add(self, seq: int, commands: Iterable[Instruction]) -> None:
        """Record the commands of an entry that has been persisted."""
        log = self._replica.logs.get(self._own_id)
        while self._by_entry and log is not None and self._by_entry[0][0] < log.sealed_length:
            self._targets.difference_update(self._by_entry.popleft()[1])
        targets = [_target(command) for command in commands if type(command) is Cancellation]
        if targets and self._replica.has_witnesses:
            self._by_entry.append((seq, targets))
            self._targets.update(targets)

    def is_needed(self, cancel: Cancellation) -> bool:
        """Return whether a cancel is the first for an order that may be open."""
        is_first = _target(cancel) not in self._targets
        return is_first and may_be_open(self._replica, self._own_id, cancel)


def _target(cancel: Cancellation) -> tuple[int, int]:
    return cancel.target_seq, cancel.target_index
