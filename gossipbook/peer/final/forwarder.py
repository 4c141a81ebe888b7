"""The relay's data plane: forwards encrypted bytes between two witnesses' connections.

Each leg of a tunnel has a task. ``finality/overlay/junction.py`` decides which legs are accepted
and paired, when they expire, and how fast they are read.
"""

import logging
from collections.abc import Callable
from contextlib import suppress

import trio

from gossipbook.errors import ConnectionLost
from gossipbook.finality.overlay.junction import CALL_AGAIN_US, Junction, JunctionLeg
from gossipbook.finality.overlay.tunnels import Tunnels
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Input, TunnelRequested
from gossipbook.identity import short
from gossipbook.transport.interface import Leg, TunnelEndpoint

log = logging.getLogger("gossipbook.links")


class _ServedLeg(JunctionLeg):
    """A leg, with the cancel scope of the task that serves it."""

    def __init__(self, connection: Leg) -> None:
        super().__init__(caller=connection.peer_id, target=connection.target)
        self.connection = connection
        self.scope = trio.CancelScope()

    def is_waiting(self) -> bool:
        return not self.scope.cancel_called

    def close(self) -> None:
        self.scope.cancel()


class Forwarder:
    """The tasks that serve the tunnels through this relay."""

    def __init__(
        self, tunnels: Tunnels, config: GossipConfig, give: Callable[[Input], None]
    ) -> None:
        self.junction = Junction[_ServedLeg](tunnels, config)
        self.relayed_bytes = 0
        self._give = give

    @trio.lowlevel.enable_ki_protection
    async def run(self, endpoint: TunnelEndpoint) -> None:
        """Serve the connections that witnesses open to this relay for tunnels, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                nursery.start_soon(self._serve, _ServedLeg(await endpoint.accept_leg()))

    @trio.lowlevel.enable_ki_protection
    async def _serve(self, leg: _ServedLeg) -> None:
        try:
            if reason := self.junction.refusal_reason(leg):
                log.debug(
                    "no tunnel from %s to %s: %s", short(leg.caller), short(leg.target), reason
                )
                return
            self._add(leg)
            with leg.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._call, leg)
                    with suppress(ConnectionLost):
                        await self._copy(leg)
                    nursery.cancel_scope.cancel()
        finally:
            self.junction.remove(leg)
            leg.connection.close()

    def _add(self, leg: _ServedLeg) -> None:
        """Add a leg to the junction. If that completes a tunnel, notify both witnesses."""
        self.junction.add(leg, _now_us())
        leg.scope.deadline = leg.deadline_us / 1e6
        if leg.other is not None:
            leg.connection.begin(leg.other.connection)
            leg.other.connection.begin(leg.connection)

    @trio.lowlevel.enable_ki_protection
    async def _call(self, leg: _ServedLeg) -> None:
        """Ask the target witness to connect, until it has."""
        while leg.other is None:
            self._give(TunnelRequested(leg.caller, leg.target))
            await trio.sleep(CALL_AGAIN_US / 1e6)

    async def _copy(self, leg: _ServedLeg) -> None:
        while True:
            pieces = await leg.connection.receive()
            other = self.junction.route(leg, _now_us())
            if other is None:
                return
            leg.scope.deadline = leg.deadline_us / 1e6
            await other.connection.send(pieces)
            size_bytes = sum(map(len, pieces))
            self.relayed_bytes += size_bytes
            self.junction.charge(leg, size_bytes, _now_us())
            if pause_us := self.junction.pause_us(leg, _now_us()):
                await trio.sleep(pause_us / 1e6)


def _now_us() -> int:
    return round(trio.current_time() * 1_000_000)
