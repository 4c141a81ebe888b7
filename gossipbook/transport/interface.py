"""The transport interface: authenticated connections between peers.

Users create a ``Transport`` and pass it to ``open_peer``. Opening it binds it to a network and a
key, and yields an ``Endpoint``, which dials peers and accepts their connections. A ``Connection``
delivers each frame whole or not at all. The remote peer's network, key and membership are verified
before the connection is returned. Frames may be lost, duplicated or delayed (on a real network the
connection breaks instead); the gossip protocol recovers from that.

Every blocking call can be cancelled. A cancelled ``send`` may have sent some of its frames, a
cancelled ``receive`` loses none, and a cancelled ``dial`` leaves no connection. Every transport
passes the conformance suite in ``tests/unit/transport/suite.py``.
"""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol, runtime_checkable

from gossipbook.genesis import Genesis
from gossipbook.gossip.framework.interface import Address
from gossipbook.identity import Keypair, PeerId

__all__ = [
    "Admits",
    "Connection",
    "Endpoint",
    "Leg",
    "Transport",
    "TunnelEndpoint",
    "admits_members",
]


class Connection(Protocol):
    """An authenticated, bidirectional channel of frames to one peer. It may have two optional
    attributes:

    - ``process``: bytes that identify the remote endpoint, equal on all connections to that
      endpoint. They distinguish two processes that use the same key.
    - ``scope``: the kind of network that the connection uses; see ``Endpoint``.
    """

    @property
    def peer_id(self) -> PeerId:
        """The authenticated id of the remote peer."""

    @property
    def address(self) -> Address | None:
        """The dial address that the remote peer advertises, or None."""

    def send_now(self, frames: Sequence[bytes]) -> bool:
        """Send frames without blocking, and return whether the send buffer has room for more.

        If the result is False, call ``send`` next, with or without frames. ``send`` waits for room,
        or raises ConnectionLost. Do not call ``send_now`` while another task is in ``send``.
        """

    async def send(self, frames: Sequence[bytes]) -> None:
        """Send frames in order, and return when the send buffer has room for more.

        Blocks while the remote peer is slow to read (backpressure). Raises ConnectionLost. Only one
        task may call it at a time.
        """

    async def receive(self) -> Sequence[bytes]:
        """Wait for frames, and return at least one, in order of arrival. More may be pending.

        Raises ConnectionLost at the end of the connection, and RemoteError if the remote peer
        violates the framing rules. Only one task may call it at a time.
        """

    def penalize(self) -> None:
        """Temporarily lower the connection rate allowed from the remote host, after a protocol
        violation.
        """

    async def aclose(self) -> None:
        """Close the connection. Frames already sent are still delivered. Idempotent."""


class Admits(Protocol):
    """A callback that returns whether to allow links with a peer, given the current members."""

    def __call__(self, peer_id: PeerId, *, dialled: bool) -> bool: ...


def admits_members(genesis: Genesis) -> Admits:
    """Return a callback that admits the genesis members: the default for ``Endpoint.admits``."""

    def admits(peer_id: PeerId, *, dialled: bool) -> bool:
        return genesis.is_member(peer_id)

    return admits


class Endpoint(Protocol):
    """An open transport, bound to one key and one network.

    An endpoint may also implement ``TunnelEndpoint``. It may also have a method
    ``scope_of(address)``, which returns the address's scope: the kind of network from which the
    address is reachable, or "" for a public address. A non-public address is exchanged only over
    connections whose ``scope`` is the same or "loopback".
    """

    admits: Admits
    """The callback that decides which peers may link; set by the peer that uses the endpoint."""

    @property
    def address(self) -> Address | None:
        """The address at which others can dial this peer, or None."""

    async def dial(self, address: Address, expected: PeerId | None) -> Connection:
        """Connect to an address. ``expected`` is the peer expected there, though another may
        answer.

        Raises Unreachable if no connection can be made. Raises RemoteError if the remote peer
        belongs to another network, or if either side refuses the other. The call may block forever,
        so use a timeout.
        """

    async def accept(self) -> Connection:
        """Wait for the next authenticated incoming connection, and return it."""


class Leg(Protocol):
    """One half of a tunnel: the relay's connection to one authenticated witness. That witness,
    ``peer_id``, wants to reach the witness ``target``.
    """

    @property
    def peer_id(self) -> PeerId: ...

    @property
    def target(self) -> PeerId: ...

    def begin(self, other: Leg) -> None:
        """Notify the witness on this half of the tunnel that the other witness has connected."""

    async def receive(self) -> Sequence[bytes]:
        """Return the next opaque data to forward to the other half of the tunnel. Raises
        ConnectionLost.
        """

    async def send(self, pieces: Sequence[bytes]) -> None:
        """Forward data from the other half of the tunnel, waiting for buffer space. Raises
        ConnectionLost.
        """

    def close(self) -> None:
        """Close this half of the tunnel. Idempotent."""


@runtime_checkable
class TunnelEndpoint(Protocol):
    """The optional methods with which an endpoint lets witnesses connect through a relay."""

    async def open_tunnel(self, address: Address, relay: PeerId, target: PeerId) -> Connection:
        """Dial the relay, and wait until ``target`` has dialled it too. The connection is
        authenticated end to end. Like ``dial``, this call raises Unreachable or RemoteError, and
        may block forever.
        """

    async def accept_leg(self) -> Leg:
        """Wait for a member to request a tunnel through this peer, and return the member's half of
        the tunnel. The caller must close the result.
        """


class Transport(Protocol):
    """A factory of endpoints. One instance serves one peer at a time, across any number of
    restarts.
    """

    def parse_address(self, text: str) -> Address:
        """Convert ``text`` to the form of address that ``Endpoint.dial`` takes.

        Raises UsageError if it is not a valid address for this transport.
        """

    def open(self, genesis: Genesis, keypair: Keypair) -> AbstractAsyncContextManager[Endpoint]:
        """Listen for the duration of the ``async with`` block. Leaving it closes every connection.

        Raises UsageError if the address is not available.
        """
