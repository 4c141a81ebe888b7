"""Turns: which end of a link sends an entry first, so that the link carries it only once.

In a plain flood, both ends of a link learn an entry at about the same time, and their copies cross.
That doubles the traffic, and delivers nothing sooner.

For example, Ann pushes an entry to Bob and to Cy, who are linked too. Neither knows that the other
has it, so each would send it. If Bob has dialled that link, he waits instead. Cy's copy arrives,
and shows him that he need not send his.

So the end that accepted the link sends first. The end that dialled sends only if nothing came::

    dialler                            acceptor
       | has the entry, and waits         | has the entry
       | <----------- entry ------------- |   the wait ends, and nothing is sent
       :                                  :
       | has the entry, and waits         | lacks it
       | ---- entry, after the wait ----> |   the dialler no longer waits on this link

A peer is thus fed by the links that it has chosen, and all its other links back them up. As in
Plumtree (Leitao et al., 2007), a dialler begins to wait once the link has pushed it a duplicate.
That shows another path for some entry, but not for the next, so a peer with few links waits only
with an entry that the other end probably has, as in the example.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.log.frontier import Head
from gossipbook.log.ids import LogId

WAIT_US = 100_000
"""How long a dialler waits: a gossip round at the other end, and a trip across a continent."""

FEW_LINKS = 6
"""A peer with at most this many links pushes at once. In a sparse network a link is often the only
short path, so that the waits would add up, and a member's own entries could cause them.
"""


class Wait(NamedTuple):
    """New entries up to ``head``, which we hold back from these links until ``due_us``."""

    due_us: int
    head: Head
    mode: int
    """How the entries are to be forwarded then."""
    links: Sequence[Link]

    def lacking_links(self) -> list[Link]:
        author, length = self.head.author, self.head.length
        return [link for link in self.links if link.presumed_length(author) < length]


class Turns:
    """The links on which the other end sends first, and the entries that wait for it."""

    def __init__(self) -> None:
        self._is_redundant = PerLink(lambda _: False)
        """Whether the link has pushed a duplicate, since we last waited for it in vain."""
        self._missed = PerLink(lambda _: dict[LogId, int]())
        """For each author, the log length for which we have waited in vain. Only a duplicate of
        that log lets us wait for it again, so one member's entries cannot keep delaying another's.
        """
        self._waits: deque[Wait] = deque()

    def on_duplicate(self, link: Link, author: LogId, length: int) -> None:
        """Record that the link has pushed entries up to this length, which we already had."""
        self._is_redundant[link] = True
        if length >= self._missed[link].get(author, 0):
            self._missed[link].pop(author, None)

    def sends_first(self, link: Link, author: LogId) -> bool:
        """Return whether we wait for the other end of this link before we forward an entry."""
        return link.dialled and self._is_redundant[link] and author not in self._missed[link]

    def stop_waiting(self, link: Link, head: Head) -> None:
        """Send at once on a link for which we waited in vain, until it pushes another duplicate."""
        self._is_redundant[link] = False
        self._missed[link][head.author] = head.length

    def add(self, wait: Wait) -> None:
        self._waits.append(wait)

    def next_due_us(self) -> int | None:
        """Return when the first wait ends for which some link still lacks the entries, if any."""
        while self._waits and not self._waits[0].lacking_links():
            self._waits.popleft()
        return self._waits[0].due_us if self._waits else None

    def take_overdue(self, now_us: int) -> list[Wait]:
        """Remove and return the waits that have ended while some link still lacks the entries."""
        overdue = []
        while (due_us := self.next_due_us()) is not None and due_us <= now_us:
            overdue.append(self._waits.popleft())
        return overdue
