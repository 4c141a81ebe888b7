"""Two processes with one key: only one of them is told how long the key's log is.

The two would sign one entry number twice, which ends the key. So the first one that was linked has
the key, and the second waits until the first is gone::

    it said goodbye, or has not answered since the second came, and its link is lost
        --> the second has the key at once: a restarted process is confirmed
    it has answered since the second came, and its link is lost
        --> the second has the key after three seconds, unless the first comes back

A connection tells which process it leads to (``LinkUp.process``), so that a process which dials
again is not taken for another one. If a transport does not tell, all processes look alike.
"""

from dataclasses import dataclass

from gossipbook.gossip.flow_control import round_trip_us
from gossipbook.gossip.link import Link
from gossipbook.identity import PeerId

RETURN_US = 3_000_000
"""The longest silence of a process that lives; then its key is given to another. It dials again
within a second."""

RETURN_TRIPS = 4
"""The round trips that are added: it has to notice the loss, and a handshake takes three."""


@dataclass(slots=True)
class _User:
    """The process that has a key."""

    process: bytes
    lives: bool = False  # it has answered since another one came
    lost_us: int | None = None  # when ``RETURN_US`` began, if it has no link any more


class KeyUse:
    """Which process has each key, of those that are linked."""

    def __init__(self) -> None:
        self._users: dict[PeerId, _User] = {}

    def linked(self, link: Link) -> None:
        """A process has a link: its first one, or a new one."""
        user = self._users.setdefault(link.peer_id, _User(link.process))
        if user.process == link.process:
            user.lost_us = None

    def has_key(self, link: Link, now_us: int) -> bool:
        """Whether the process at the other end may be told how long its log is."""
        user = self._users[link.peer_id]
        if user.lost_us is not None and now_us >= user.lost_us + RETURN_US:
            user = self._users[link.peer_id] = _User(link.process)
        return user.process == link.process

    def answered(self, link: Link) -> bool:
        """The link has answered while another process with its key is linked. Whether it has the
        key, which is certain now."""
        user = self._users[link.peer_id]
        if user.process != link.process:
            return False
        user.lives = True
        return True

    def lost(self, link: Link, other: Link | None, *, for_good: bool) -> None:
        """The link of a process is gone; ``other`` is that of another process with the key."""
        user = self._users[link.peer_id]
        if other is None:
            del self._users[link.peer_id]
        elif user.process == link.process:
            if user.lives and not for_good:
                user.lost_us = link.detector.last_us + RETURN_TRIPS * round_trip_us(link)
            else:
                self._users[link.peer_id] = _User(other.process)
