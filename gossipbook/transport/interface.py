"""The interface of transports: connections to peers whose identity is proven.

Users make a ``Transport`` and hand it to ``open_peer``. Opening it binds it to a network and a key
and gives an ``Endpoint``, which dials others and accepts their connections. A ``Connection``
carries frames, whole or not at all, and knows the peer at its other end: network, key and
membership are checked before the connection is returned. Frames may be lost, doubled or late (a
real network's connections break instead); the protocol above repairs that.

All waiting here can be cancelled. A cancelled ``send`` may have sent some of its frames, a
cancelled ``receive`` has lost none, and a cancelled ``dial`` leaves no connection.
``tests/transport/suite.py`` tests all promises; every transport passes it.
"""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol, runtime_checkable

from gossipbook.genesis import Genesis
from gossipbook.gossip.interface import Address
from gossipbook.identity import Keypair, PeerId


class Connection(Protocol):
    """Frames to and from one peer.

    It may have an attribute ``process``: bytes that are the same for all connections to one open
    transport, and differ from those of any other. They tell apart two processes that use one key.
    It may have an attribute ``scope``: see ``Endpoint``.
    """

    @property
    def peer_id(self) -> PeerId:
        """The proven id of the peer at the other end."""

    @property
    def address(self) -> Address | None:
        """The address at which the other peer says that it can be dialled, or None."""

    def send_now(self, frames: Sequence[bytes]) -> bool:
        """Send frames without waiting, and return whether there is room for more.

        If there is none, call ``send`` next, with frames or without: it waits for room, or raises
        ConnectionLost. Do not call this while another task is in ``send``.
        """

    async def send(self, frames: Sequence[bytes]) -> None:
        """Send frames in this order; returns when there is room for more.

        Waits while the other end is slow to read. Raises ConnectionLost. One task at a time.
        """

    async def receive(self) -> Sequence[bytes]:
        """Frames that have come, at least one, in order of arrival; more may have come, too.

        Raises ConnectionLost if there will be no more, and RemoteError if the other end broke a
        rule of framing. One task at a time.
        """

    def penalize(self) -> None:
        """Let the source of the other end connect less often for a while, since it broke a rule."""

    async def aclose(self) -> None:
        """Close the connection; frames sent before still travel. Calling it again does nothing."""


class Admits(Protocol):
    """Decides whether to have links with a peer; the answer changes with the members."""

    def __call__(self, peer_id: PeerId, *, dialled: bool) -> bool: ...


def admits_members(genesis: Genesis) -> Admits:
    """Admit the members that the genesis lists, until the peer sets ``Endpoint.admits``."""

    def admits(peer_id: PeerId, *, dialled: bool) -> bool:
        return genesis.is_member(peer_id)

    return admits


class Endpoint(Protocol):
    """A transport that is open, under one key, in one network.

    It may be a ``TunnelEndpoint``, too. It may have a method ``scope_of(address)``, which names the
    kind of network to which an address is confined, or returns "" for none. Such an address is
    exchanged only over connections with the same ``scope``, or with the scope "loopback".
    """

    admits: Admits
    """Decides which peers to have links with; set by the peer that uses the endpoint."""

    @property
    def address(self) -> Address | None:
        """The address at which others can dial this peer, or None."""

    async def dial(self, address: Address, expected: PeerId | None) -> Connection:
        """Connect to an address. ``expected`` is the peer that should be there; another may answer.

        Raises Unreachable, and RemoteError if the peer there belongs to another network or one of
        the two does not accept the other. It may wait for ever: bring a timeout.
        """

    async def accept(self) -> Connection:
        """The next connection that another peer dialled."""


class Leg(Protocol):
    """One half of a tunnel, at its relay: the authenticated witness ``peer_id`` wants
    ``target``."""

    @property
    def peer_id(self) -> PeerId: ...

    @property
    def target(self) -> PeerId: ...

    def begin(self, other: "Leg") -> None:
        """Signal to the witness that the other one has come."""

    async def receive(self) -> Sequence[bytes]:
        """Return opaque pieces for the other leg. Raises ConnectionLost."""

    async def send(self, pieces: Sequence[bytes]) -> None:
        """Send pieces from the other leg; waits for room. Raises ConnectionLost."""

    def close(self) -> None:
        """Close it. Calling it again does nothing."""


@runtime_checkable
class TunnelEndpoint(Protocol):
    """The optional members of an endpoint that lets witnesses connect through a relay."""

    async def open_tunnel(self, address: Address, relay: PeerId, target: PeerId) -> Connection:
        """Dial the relay, and wait until ``target`` has done the same. The connection is
        authenticated end to end. Raises as ``dial``, and may wait for ever, too."""

    async def accept_leg(self) -> Leg:
        """Return the next leg that a member has opened here. The caller closes it."""


class Transport(Protocol):
    """A way to reach other peers. One value serves one peer at a time, as often as it restarts."""

    def parse_address(self, text: str) -> Address:
        """The address that ``text`` names, in the form that ``Endpoint.dial`` takes.

        Raises UsageError if no peer could ever have such an address.
        """

    def open(self, genesis: Genesis, keypair: Keypair) -> AbstractAsyncContextManager[Endpoint]:
        """Listen, until the end of the block; leaving it closes every connection.

        Raises UsageError if the address is not available.
        """
