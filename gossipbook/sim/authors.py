"""The names of a simulated cluster's authors: a number for each log, as an ``EntryRef`` has it.

Reading a name changes nothing, so a hook that prints messages cannot affect a gossiper's names.
"""

import re

from gossipbook.identity import PeerId, short
from gossipbook.log.ids import LogId, is_first_log
from gossipbook.sim.gossiper import EntryRef

STRANGER_BYTES = 6
"""The part of an id that numbers a log of no peer. Two such numbers practically never match."""


class Authors:
    """Numbers the logs of a cluster. A peer's first log has its index; all others are negative."""

    def __init__(self) -> None:
        self._numbers: dict[LogId, int] = {}
        self._peers: dict[PeerId, int] = {}
        self.further_numbers: set[int] = set()

    def add(self, key: PeerId, *, peer: int, is_first: bool) -> None:
        """Record the key with which a peer starts."""
        if key not in self._peers:
            self._numbers[key] = peer if is_first else ~len(self._numbers)
            self._peers[key] = peer

    def add_log(self, log: LogId) -> None:
        """Record that a peer signs an entry of this log."""
        if log not in self._numbers and not is_first_log(log):
            self._numbers[log] = number = ~len(self._numbers)
            self.further_numbers.add(number)

    def ref(self, author: LogId, seq: int) -> EntryRef:
        """Return an entry's name. It consists of integers, so sets of names iterate repeatably."""
        return EntryRef(self.number(author), seq)

    def number(self, author: LogId) -> int:
        number = self._numbers.get(author)
        if number is None:  # an adversary has invented the log
            number = ~int.from_bytes(b"\x01" + author[:STRANGER_BYTES])
        return number

    def with_indices(self, text: str) -> str:
        """Return a text in which each abbreviated key of a peer is followed by the peer's index."""
        names = {short(key): f"{short(key)} (peer {index})" for key, index in self._peers.items()}
        return re.sub(r"\w+", lambda word: names.get(word[0], word[0]), text)
