"""The first message on every link, by which a peer learns what its store lacks of its own key."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from gossipbook.gossip.framework.decoding import read_bytes, read_int, require
from gossipbook.identity import PeerId
from gossipbook.log.frontier import Head, pack_heads, unpack_heads
from gossipbook.log.ids import is_further_log, key_of_log
from gossipbook.replica.replica import Replica

MAX_FURTHER_HEADS = 32
"""The number of a key's latest logs that ``YourHead`` lists. It must stay a small frame."""


class YourHead(NamedTuple):
    """Reports the heads of the receiver's own logs, according to the sender's copies."""

    head: Head
    """The head of its first log; with witnesses, of its latest generation that the sender knows."""
    further: tuple[Head, ...] = ()
    """The heads of the receiver's latest further logs."""
    entry_count: int = 0
    """The number of entries in all its logs if some are not listed, and otherwise 0."""

    @classmethod
    def of(cls, key: PeerId, replica: Replica) -> YourHead:
        if replica.has_witnesses:
            return cls(replica.head(replica.log_id_of(key)))
        latest = replica.key_logs.latest(key, MAX_FURTHER_HEADS + 2)
        further = [replica.head(log.author) for log in latest if log.author != key]
        entry_count = replica.key_logs.entry_count(key) if len(further) > MAX_FURTHER_HEADS else 0
        return cls(replica.head(key), tuple(further[:MAX_FURTHER_HEADS]), entry_count)

    def is_about(self, key: PeerId, *, has_witnesses: bool) -> bool:
        """Return whether it lists only logs of this key, of the kinds that the network has."""
        log, further = self.head.author, [head.author for head in self.further]
        if has_witnesses:
            return key_of_log(log) == key and not (is_further_log(log) or further)
        return log == key and all(key_of_log(it) == key and is_further_log(it) for it in further)

    def fields(self) -> Iterable[Any]:
        heads = pack_heads([self.head, *self.further])
        return (heads, self.entry_count) if self.entry_count else (heads,)

    @classmethod
    def read(cls, packed: Any, entry_count: Any = None) -> YourHead:
        heads = tuple(unpack_heads(read_bytes(packed)))
        require(0 < len(heads) <= 1 + MAX_FURTHER_HEADS, f"1 to {1 + MAX_FURTHER_HEADS} heads")
        if entry_count is None:
            return cls(heads[0], heads[1:])
        require(read_int(entry_count) > 0, "a positive number of entries")
        return cls(heads[0], heads[1:], entry_count)
