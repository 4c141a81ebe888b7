"""What a linked peer holds of one author's log: the length that it reported, and the presumed one.

We act on the presumed length: we push what lies beyond it, and request what lies below it. It is
optimistic, since a push may be lost and a dependency may be a third peer's lie. So only the
reported length may make this peer wait. ``fetching`` records these events::

    event                                            reported          presumed     is_discarded
    it announces n entries, or sends new ones to n   n                 n            no
    its frontier equals ours, where we hold n        n                 n            no
    we or the author push n entries to it            unchanged         at least n   unchanged
    it sends something that depends on n entries     unchanged         at least n   unchanged
    its requests keep timing out, and we hold n      at most n         n            yes

The model is a follower's progress in etcd's raft, with its match index and next index.
"""

from functools import lru_cache
from typing import NamedTuple


class RemoteLog(NamedTuple):
    """One link's copy of one log. Invariant: ``0 <= reported <= presumed``."""

    reported: int
    """The length by the peer's own latest word."""
    presumed: int
    """The length that the peer probably has, or will have once our pushes arrive."""
    is_discarded: bool
    """Whether we have stopped asking for further entries, because it failed to deliver them."""

    def presuming(self, length: int) -> RemoteLog:
        """Return the record once the peer probably holds at least ``length`` entries."""
        if length <= self.presumed:
            return self
        return remote_log(self.reported, length, self.is_discarded)

    def discarding(self, own_length: int) -> RemoteLog:
        """Return the record without the claim to any entries beyond our own copy."""
        return remote_log(min(self.reported, own_length), own_length, is_discarded=True)


@lru_cache(maxsize=4_096)
def remote_log(reported: int, presumed: int, is_discarded: bool = False) -> RemoteLog:
    """Return a record, which equal calls share. A simulation of 1,000 peers that all write has
    eight million records, but few distinct ones.
    """
    assert 0 <= reported <= presumed, f"{reported} entries are reported, {presumed} presumed"
    return RemoteLog(reported, presumed, is_discarded)


NO_LOG = remote_log(0, 0)
"""The record of a log about which a link has shown nothing."""
