"""The relay's data plane: joins two witnesses' connections, and forwards their encrypted bytes.

Each witness dials the relay, authenticates, and names the other witness. Such a connection is a leg
of a tunnel. There is one leg per ordered pair, so a new leg replaces the old one. Tunnels are
limited in number and in bandwidth, both per tunnel and in total. A tunnel closes when it is idle,
or when either end stops being a witness.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import trio

from gossipbook.errors import ConnectionLost
from gossipbook.gossip.interface import Input, TunnelRequested
from gossipbook.gossip.tunnels import BURST_US, CALL_AGAIN_US, WAIT_US
from gossipbook.identity import PeerId, short
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.transport.interface import Leg, TunnelEndpoint

log = logging.getLogger("gossipbook.links")

WAIT_S = WAIT_US / 1e6
CALL_AGAIN_S = CALL_AGAIN_US / 1e6
BURST_S = BURST_US / 1e6


@dataclass(eq=False, repr=False)
class _End:
    leg: Leg
    scope: trio.CancelScope
    other: "_End | None" = None


@dataclass(eq=False, repr=False)
class _Rate:
    bytes_per_s: int
    _busy_until_s: float = 0

    def take(self, size_bytes: int) -> float:
        """Charge bytes to the rate limit, and return the seconds to wait before sending more."""
        now_s = trio.current_time()
        self._busy_until_s = max(self._busy_until_s, now_s) + size_bytes / self.bytes_per_s
        return self._busy_until_s - now_s - BURST_S


class Junction:
    """The tunnels through this relay. It also holds each witness's connection until the witness at
    the other end of the tunnel has connected.
    """

    def __init__(self, protocol: GossipProtocol, give: Callable[[Input], None]) -> None:
        self.relayed_bytes = 0
        self._tunnels, self._config, self._give = protocol.tunnels, protocol.config, give
        self._ends: dict[tuple[PeerId, PeerId], _End] = {}
        self._total = _Rate(self._config.relay_bytes_per_s)

    @property
    def tunnel_count(self) -> int:
        """The number of tunnels that run through this peer."""
        return sum(end.other is not None for end in self._ends.values()) // 2

    async def run(self, endpoint: TunnelEndpoint) -> None:
        """Serve the connections that witnesses open to this relay for tunnels, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                nursery.start_soon(self._serve, await endpoint.accept_leg())

    async def _serve(self, leg: Leg) -> None:
        pair = leg.peer_id, leg.target
        end = _End(leg, trio.CancelScope(deadline=trio.current_time() + WAIT_S))
        try:
            is_awaited = self._waiting(leg.target, leg.peer_id) is not None
            if refusal := self._tunnels.refusal_reason(*pair, self._ends, is_awaited=is_awaited):
                log.debug("no tunnel from %s to %s: %s", *map(short, pair), refusal)
                return
            if (older := self._ends.get(pair)) is not None:
                older.scope.cancel()
            self._ends[pair] = end
            with end.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._join, end)
                    with suppress(ConnectionLost):
                        await self._copy(end)
                    nursery.cancel_scope.cancel()
        finally:
            if self._ends.get(pair) is end:
                del self._ends[pair]
            if end.other is not None:
                end.other.scope.cancel()
            leg.close()

    def _waiting(self, caller: PeerId, target: PeerId) -> _End | None:
        end = self._ends.get((caller, target))
        return end if end and end.other is None and not end.scope.cancel_called else None

    async def _join(self, end: _End) -> None:
        """Complete a tunnel by pairing one witness's connection with the target witness's
        connection. If the target has not connected yet, ask it repeatedly to connect.
        """
        leg = end.leg
        if end.other is None and (other := self._waiting(leg.target, leg.peer_id)) is not None:
            end.other, other.other = other, end
            leg.begin(other.leg)
            other.leg.begin(leg)
        while end.other is None:
            self._give(TunnelRequested(leg.peer_id, leg.target))
            await trio.sleep(CALL_AGAIN_S)

    async def _copy(self, end: _End) -> None:
        leg, rate = end.leg, _Rate(self._config.tunnel_bytes_per_s)
        while True:
            pieces = await leg.receive()
            if end.other is None or not self._tunnels.may_relay(leg.peer_id, leg.target):
                return
            end.scope.deadline = trio.current_time() + WAIT_S
            await end.other.leg.send(pieces)
            size_bytes = sum(map(len, pieces))
            self.relayed_bytes += size_bytes
            if (pause_s := max(rate.take(size_bytes), self._total.take(size_bytes))) > 0:
                await trio.sleep(pause_s)
