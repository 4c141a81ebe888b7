"""Rest: holds the peers' routine timers while a healthy cluster has nothing to repair.

Idle peers wake every second to ping and compare. With those timers held, the virtual clock goes
straight to the next one that matters: a program's sleep, an expiry, a close or a fault::

    running -- a ping round has had no effect; healthy and converged --> resting
       ^                                                                        |
       '---------------- a fault, or any output that is not routine ------------'

No clock is moved and no other timer is held, so all other work goes on, and ends the rest as soon
as it shows. Nor is the routine needed: its last ping round has done nothing, and each peer
begins the rest by comparing with every link. If that finds a difference, the repair ends the rest.
"""

from collections.abc import Awaitable, Callable
from functools import wraps
from inspect import iscoroutinefunction, isfunction
from math import inf
from typing import Any

import trio

from gossipbook.gossip.framework.interface import HoldRoutine, Output, ReleaseRoutine
from gossipbook.gossip.routine import is_routine
from gossipbook.peer.driver import Driver
from gossipbook.peer.peer import Peer
from gossipbook.sim.faults import FaultTarget

AFTER_FAULT_S = 60.0
"""The time after a fault in which the routine's estimates and search for peers return to normal.
The slowest is a link's round trip: the median of five pings, which are up to 10 s apart.
"""

LONGEST_PING_GAP = 1.25
"""The longest time between two ping rounds, relative to ``ping_us``."""


class Rest:
    """Decides when a cluster rests. It never does before ``allow``.

    ``is_calm`` returns whether no fault is in effect, and the ``members`` have converged. ``pause``
    waits between two polls of that.
    """

    def __init__(
        self,
        nursery: trio.Nursery,
        *,
        members: Callable[[], list[Peer]],
        is_calm: Callable[[], bool],
        pause: Callable[[float], Awaitable[None]],
        ping_us: int,
    ) -> None:
        self._nursery = nursery
        self._members = members
        self._is_calm = is_calm
        self._pause = pause
        self._ping_gap_s = LONGEST_PING_GAP * ping_us / 1e6
        self._is_allowed = False
        self._fault_s = -inf
        self._active_s = 0.0  # the time of the latest output that was not routine
        self._held: list[Driver] = []
        self._ended = trio.lowlevel.ParkingLot()
        self._began_s = 0.0
        self._earlier_s = 0.0

    @property
    def has_begun(self) -> bool:
        """Whether the cluster is resting now."""
        return bool(self._held)

    @property
    def total_s(self) -> float:
        """The time for which the cluster has rested so far."""
        return self._earlier_s + (trio.current_time() - self._began_s if self._held else 0)

    def allow(self) -> None:
        """From now on, rest whenever that is possible."""
        self._is_allowed = True
        self._active_s = trio.current_time()
        for peer in self._members():
            self.watch(peer)
        self._nursery.start_soon(self._run)

    def watch(self, peer: Peer) -> None:
        """Observe a peer that has just started."""
        if self._is_allowed:
            peer._driver.on_outputs = self._on_outputs

    def on_fault(self) -> None:
        """End the rest, before a fault begins or ends. ``faults_end_rest`` arranges the calls."""
        self._fault_s = trio.current_time()
        self.end()

    def end(self) -> None:
        """End the rest, if there is one. The next may begin after a ping round."""
        self._active_s = trio.current_time()
        self._earlier_s = self.total_s
        held, self._held = self._held, []
        for driver in held:
            driver.give(ReleaseRoutine())
        self._ended.unpark_all()

    async def wait_until_ended(self) -> None:
        """Wait until the rest ends, if there is one."""
        if self._held:
            await self._ended.park()

    async def _run(self) -> None:
        while True:
            due_s = max(self._active_s + self._ping_gap_s, self._fault_s + AFTER_FAULT_S)
            if trio.current_time() < due_s:
                await trio.sleep_until(due_s)
            elif self._may_begin():
                self._begin()
                await self.wait_until_ended()
            else:
                await self._pause(self._ping_gap_s)

    def _may_begin(self) -> bool:
        return self._is_calm() and all(
            self._has_proven_links(peer._driver) and _lacks_nothing(peer)
            for peer in self._members()
        )

    def _has_proven_links(self, driver: Driver) -> bool:
        """Return whether each link has answered a ping since the latest fault. A tunnel never
        counts, because its relay would close it after a silence.
        """
        return all(
            link.via is None
            and link.trips.is_measured
            and driver.deadline_s(link.trips.answered_sent_us) > self._fault_s
            for link in driver.protocol.links
        )

    def _begin(self) -> None:
        self._began_s = trio.current_time()
        self._held = [peer._driver for peer in self._members()]
        for driver in list(self._held):
            if self._held:  # the step of an earlier peer may have ended the rest
                driver.give(HoldRoutine())

    def _on_outputs(self, outputs: list[Output]) -> None:
        if not all(map(is_routine, outputs)):
            self.end()


def faults_end_rest[Class: type](cluster_class: Class) -> Class:
    """Decorate a cluster class that has a ``_rest``: each of its methods that ``FaultTarget``
    declares first ends the rest. So the method of a new fault cannot forget to.
    """
    for name, declared in vars(FaultTarget).items():
        if isfunction(declared) and not name.startswith("_"):
            setattr(cluster_class, name, _ending_rest(getattr(cluster_class, name)))
    return cluster_class


def _ending_rest(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(cluster: Any, *arguments: Any, **options: Any) -> Any:
        cluster._rest.on_fault()
        return method(cluster, *arguments, **options)

    async def call_async(cluster: Any, *arguments: Any, **options: Any) -> Any:
        return await call(cluster, *arguments, **options)

    return wraps(method)(call_async if iscoroutinefunction(method) else call)


def _lacks_nothing(peer: Peer) -> bool:
    """Return whether a peer can sign, and has all checkpoint certificates and ledger blocks."""
    if (finality := peer.running.finality) is None:
        return peer.can_submit
    return (
        peer.can_submit
        and finality.checkpoints.number >= finality.replica.checkpoints[-1].number
        and not (finality.backfill.is_running or finality.backfill.missing_count)
    )
