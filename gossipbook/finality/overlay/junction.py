"""The relay's table of tunnels: pairs their legs, and decides their expiry and rate limits.

Each witness dials the relay, authenticates, and names the other witness. Such a connection is a leg
of a tunnel. There is one leg per ordered pair, so a new leg replaces the old one::

    add --> waiting --the opposite leg is added--> paired --remove--> both legs are closed

Tunnels are limited in number and in bandwidth, both per tunnel and in total. A tunnel closes when
it is idle, or when either end stops being a witness.

The junction does no I/O. A driver (``peer/final/forwarder.py``, ``sim/relays.py``) copies the
data, calls the target of a waiting leg, and removes a leg that has closed or reached its deadline.
"""

from abc import ABC, abstractmethod
from typing import Self

from gossipbook.finality.overlay.tunnels import Tunnels
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.identity import PeerId

WAIT_US = 30_000_000
"""How long a relay waits for the second witness of a tunnel to connect, and how long it keeps a
silent tunnel open.
"""
CALL_AGAIN_US = 1_000_000
"""The interval at which a relay calls the second witness, since a call can be lost."""
BURST_US = 250_000
"""The burst allowance of a tunnel's rate limit, so that small messages are never delayed."""


class JunctionLeg(ABC):
    """The relay's state of one leg. A driver's subclass adds the connection."""

    def __init__(self, *, caller: PeerId, target: PeerId) -> None:
        self.caller = caller
        self.target = target
        self.other: Self | None = None
        """The opposite leg, once the two are paired."""
        self.deadline_us = 0
        """When the leg expires, unless data arrives on it."""
        self.rate = _RateLimit()

    @abstractmethod
    def is_waiting(self) -> bool:
        """Return whether the caller of an unpaired leg still waits for its tunnel."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection. The junction calls this once, when it removes the leg."""


class Junction[LegT: JunctionLeg]:
    """The legs at one relay, waiting or paired."""

    def __init__(self, tunnels: Tunnels, config: GossipConfig) -> None:
        self.legs: dict[tuple[PeerId, PeerId], LegT] = {}  # by caller and target
        self._tunnels = tunnels
        self._config = config
        self._total_rate = _RateLimit()

    def __contains__(self, leg: LegT) -> bool:
        return self.legs.get((leg.caller, leg.target)) is leg

    @property
    def tunnel_count(self) -> int:
        """The number of tunnels whose legs are paired."""
        return sum(leg.other is not None for leg in self.legs.values()) // 2

    def refusal_reason(self, leg: LegT) -> str | None:
        """Return why the relay refuses a new leg, or None if the leg may be added."""
        if not self._tunnels.may_relay(leg.caller, leg.target):
            return "this peer relays only between current witnesses, if at all"
        if self._waiting_for(leg) is not None:
            return None
        if not self._tunnels.can_call(leg.target):
            return "that witness is not linked to this peer"
        others = {frozenset(pair) for pair in self.legs} - {frozenset((leg.caller, leg.target))}
        return "there is no room" if len(others) >= self._config.relay_tunnels else None

    def add(self, leg: LegT, now_us: int) -> None:
        """Add a leg in place of any older one, and pair it if the opposite leg is waiting."""
        if (older := self.legs.get((leg.caller, leg.target))) is not None:
            self.remove(older)
        self.legs[leg.caller, leg.target] = leg
        leg.deadline_us = now_us + WAIT_US
        if (other := self._waiting_for(leg)) is not None:
            leg.other, other.other = other, leg

    def remove(self, leg: LegT) -> None:
        """Remove and close a leg, and the opposite leg if they are paired. Idempotent."""
        for half in (leg, leg.other):
            if half is not None and half in self:
                del self.legs[half.caller, half.target]
                half.close()

    def route(self, leg: LegT, now_us: int) -> LegT | None:
        """Return the leg to which data from ``leg`` is forwarded, and extend the deadline of
        ``leg``. If the data may not be forwarded, remove the leg and return None.
        """
        if leg.other is None or not self._tunnels.may_relay(leg.caller, leg.target):
            self.remove(leg)
            return None
        leg.deadline_us = now_us + WAIT_US
        return leg.other

    def charge(self, leg: LegT, size_bytes: int, now_us: int) -> None:
        """Charge data from a leg to the rate limits of that leg and of the relay."""
        leg.rate.charge(size_bytes, self._config.tunnel_bytes_per_s, now_us)
        self._total_rate.charge(size_bytes, self._config.relay_bytes_per_s, now_us)

    def pause_us(self, leg: LegT, now_us: int) -> int:
        """Return how long the rate limits delay the next data from a leg."""
        busy_until_us = max(leg.rate.busy_until_us, self._total_rate.busy_until_us)
        return max(0, busy_until_us - now_us - BURST_US)

    def _waiting_for(self, leg: LegT) -> LegT | None:
        other = self.legs.get((leg.target, leg.caller))
        return other if other and other.other is None and other.is_waiting() else None


class _RateLimit:
    def __init__(self) -> None:
        self.busy_until_us = 0

    def charge(self, size_bytes: int, bytes_per_s: int, now_us: int) -> None:
        self.busy_until_us = max(self.busy_until_us, now_us) + size_bytes * 1_000_000 // bytes_per_s
