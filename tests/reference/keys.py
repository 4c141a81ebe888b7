"""Reference model of a key's life with witnesses: one log at a time, until a seal closes the key.

    first log --fork--> log 1 --fork--> ... log 16 --fork--> closed

A fork closes the key at once if that is a witness, or the network is below level 3.
"""

from collections import Counter
from collections.abc import Collection, Iterable

SURVIVED_FORKS = 16


class NaiveKeys:
    """What the seals so far have made of the keys."""

    def __init__(self) -> None:
        self.fork_counts: Counter[bytes] = Counter()
        """How many forks each key has survived."""
        self.closed: set[bytes] = set()

    def record_forks(
        self, logs: Iterable[bytes], *, level: int, witnesses: Collection[bytes]
    ) -> None:
        """Apply one seal's proofs about these logs, with the witnesses from before that seal."""
        for key in {log[-32:] for log in logs if self.is_open(log)}:
            if level >= 3 and key not in witnesses and self.fork_counts[key] < SURVIVED_FORKS:
                self.fork_counts[key] += 1
            else:
                self.closed.add(key)

    def is_open(self, log: bytes) -> bool:
        key = log[-32:]
        return key not in self.closed and self._forks_before(log) == self.fork_counts[key]

    def has_ended(self, log: bytes) -> bool:
        """A log that was never opened has not ended, even if its key is closed."""
        key, count = log[-32:], self._forks_before(log)
        if key in self.closed:
            return count <= self.fork_counts[key]
        return count < self.fork_counts[key]

    def present_log(self, key: bytes) -> bytes:
        return self.log_after(key, self.fork_counts[key])

    @staticmethod
    def log_after(key: bytes, fork_count: int) -> bytes:
        """Return the id of the log that follows this many forks."""
        return (fork_count * 2**30).to_bytes(6, "little") + key if fork_count else key

    @classmethod
    def logs_before(cls, log: bytes) -> list[bytes]:
        """Return the logs whose forks have led to this one."""
        return [cls.log_after(log[-32:], count) for count in range(cls._forks_before(log))]

    @staticmethod
    def _forks_before(log: bytes) -> int:
        """The further logs of a network without witnesses have far higher tags, and count as 0."""
        count = int.from_bytes(log[:-32], "little") // 2**30
        return count if count <= SURVIVED_FORKS else 0
