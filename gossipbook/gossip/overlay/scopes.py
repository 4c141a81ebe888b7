"""Address scopes: which addresses may cross a link, and how they are written on either side.

A scope is the kind of network that an address is reachable from, or that a link runs over, such as
loopback, private or public. Only the transport understands addresses, so it supplies the rules.
"""

from collections.abc import Callable
from typing import NamedTuple

from gossipbook.gossip.framework.interface import LOOPBACK, PUBLIC, Address


class Scopes(NamedTuple):
    """A transport's rules for addresses. By default, all are public and valid on any machine."""

    scope_of: Callable[[Address], str] = lambda _: PUBLIC
    without_zone: Callable[[Address], Address] = lambda address: address
    """Removes the part of an address that is valid only on this machine."""
    localize: Callable[[Address, str], Address] = lambda address, _: address
    """Adds that part to an address that arrived over a link of the given scope."""

    def contains(self, address: Address, scope: str) -> bool:
        """Return whether an address is usable by both ends of a link of this scope."""
        return scope == LOOPBACK or self.scope_of(address) in (PUBLIC, scope)

    def outgoing(self, address: Address, scope: str) -> Address:
        """Return an address as it is sent over a link; empty if it is out of the link's scope."""
        if scope == LOOPBACK:
            return address
        return self.without_zone(address) if self.contains(address, scope) else b""

    def incoming(self, address: Address, scope: str) -> Address:
        """Return a received address as we dial it; empty if it is out of the link's scope."""
        if scope == LOOPBACK:
            return address
        address = self.localize(address, scope)
        return address if self.contains(address, scope) else b""
