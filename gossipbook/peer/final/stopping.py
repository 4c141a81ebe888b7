"""The stop of a peer in a network with witnesses: what it finishes first, and in what time.

A witness may never return. So it steps down if it is a volunteer, and waits for its handover.

All the waits of a volunteer share one time limit. Docker kills a process 10 s after SIGTERM. The
waits leave 2 s of that for the program's services, for closing the store, and for a folder's stop
stamp.

On a slow line, a handover may not fit into that time, and abandoning it would stall the market. So
the shared limit ends as soon as a link is found to be slow, whatever Docker allows.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from functools import cached_property, partial
from math import inf

import trio

from gossipbook.finality.replica.closes import halted_orders_expire_ms
from gossipbook.gossip.framework import interface
from gossipbook.gossip.overlay.link import Link
from gossipbook.peer.driver import DEPARTURE_S, Driver
from gossipbook.peer.final.conditions import EXPIRY_S, final_replica, finality_of
from gossipbook.peer.final.event_log import FinalLog
from gossipbook.peer.final.forwarder import Forwarder

STEP_DOWN_S = 11.0
"""The time that a closing volunteer gets to give up its seat, and to hand over. One second of it
is for the standbys to test their disks.
"""

HANDOVER_S = 5.0
"""The further time that a closing peer gives its own handover."""

SLOW_ROUND_TRIP_US = 200_000
"""Beyond this, 7 s can be too short to notice that another witness has gone, and to step down."""


class Phase(Enum):
    """The waits of a stop, in order. A value is the second of the stop by which that wait ends, so
    a blocked one leaves time for the later ones.
    """

    EXPIRY = 3.0  # of halted orders, which takes about 2 s
    STEP_DOWN = 7.0
    DEPARTURE = 7.75
    GOODBYE = 8.0


class Stop:
    """The waits and warnings with which one peer stops."""

    def __init__(self, driver: Driver, log: FinalLog, forwarder: Forwarder) -> None:
        self.hands_over = True
        """Whether closing completes this witness's handover: not if the whole network closes."""
        self._driver = driver
        self._finality = finality_of(driver)
        self._log = log
        self._forwarder = forwarder

    @cached_property
    def _budget(self) -> StopBudget:
        """The time for stopping, which runs from its first use."""
        is_volunteer = self._finality.autopilot is not None
        return StopBudget(is_limited=is_volunteer, links=lambda: self._driver.protocol.links)

    async def outwait_halted_orders(self) -> None:
        """Wait for the seal that finalizes the expiry of the orders that a halt has just ended.
        Until then a reopening could let them trade, so without that seal a member could not bill
        them once the sole witness has left.
        """
        driver, protocol = self._driver, self._driver.protocol
        expiry_ms = halted_orders_expire_ms(final_replica(driver))
        if expiry_ms is None:
            return

        def is_over() -> bool:
            return not protocol.is_linked or halted_orders_expire_ms(final_replica(driver)) is None

        age_s = max(driver.local_ms() - expiry_ms, 0) / 1_000
        await driver.waits.at_most(self._budget.left_s(Phase.EXPIRY, EXPIRY_S - age_s), is_over)

    async def depart(self, *, saves: bool) -> None:
        """Wait a bounded time for the pending writes, and then for the links to confirm them. A
        witness that gives up its role also waits for its handover.
        """
        driver, protocol, finality = self._driver, self._driver.protocol, self._finality
        handover_s = await self._step_down()
        left_s = partial(self._budget.left_s, Phase.DEPARTURE)
        await driver.waits.at_most(left_s(DEPARTURE_S), lambda: protocol.own.in_flight is None)
        self._create_due_checkpoint()
        driver.give(interface.Depart(saves))

        def has_departed() -> bool:
            is_sent = protocol.departure.is_complete and not finality.checkpoints.has_unsent_vote
            return is_sent and not self._awaits_handover()

        try:
            await driver.waits.at_most(left_s(driver.confirmation_s), has_departed)
            handover_s = left_s(handover_s)
            if handover_s > 0 and self._awaits_handover():
                self._log.awaiting_handover(handover_s)
                await driver.waits.at_most(handover_s, lambda: not self._awaits_handover())
        finally:  # also after a second Ctrl-C
            if self.hands_over and finality.handover.is_unfinished:
                self._log.unfinished_handover()

    @property
    def goodbye_s(self) -> float:
        """The time that is left for the goodbye."""
        return self._budget.left_s(Phase.GOODBYE)

    async def _step_down(self) -> float:
        """Let the autopilot give up this peer's seat. Return the time left for the handover."""
        driver, finality, autopilot = self._driver, self._finality, self._finality.autopilot
        if autopilot is None or not self.hands_over:
            return HANDOVER_S
        budget, deadline_s = self._budget, trio.current_time() + STEP_DOWN_S
        driver.give(interface.StepDown())
        try:
            for _ in range(2):  # a link may turn slow during the first wait
                limit_s = budget.left_s(Phase.STEP_DOWN, deadline_s - trio.current_time())
                if await driver.waits.at_most(limit_s, lambda: not autopilot.is_needed):
                    break
        finally:  # also after a second Ctrl-C
            if finality.own_approvals.is_witness:
                self._log.no_successor(is_sole=finality.sole_witness.is_this_peer)
            elif self._forwarder.junction.tunnel_count:
                self._log.closing_relay()
            if not finality.sole_witness.is_this_peer:  # which keeps its seat and approvals
                for intent in autopilot.intents.open:
                    self._log.undecided_change(intent.description)
        return min(HANDOVER_S, deadline_s - DEPARTURE_S - trio.current_time())

    def _awaits_handover(self) -> bool:
        """Return whether this peer's own handover is unfinished, and waiting can help."""
        self._create_due_checkpoint()
        return self.hands_over and self._finality.handover.can_finish

    def _create_due_checkpoint(self) -> None:
        """Create the checkpoint without the usual delay, so that we can still vote on it."""
        if self._finality.replica.sealed.checkpoint_is_due:
            self._driver.apply_pending()


class StopBudget:
    """The time left of a stop that begins now. Unless ``is_limited``, each wait has only its own
    limit.
    """

    def __init__(self, *, is_limited: bool, links: Callable[[], Iterable[Link]]) -> None:
        self._began_s = trio.current_time() if is_limited else inf
        self._links = links

    def left_s(self, phase: Phase, at_most_s: float = inf) -> float:
        """Return how long a wait of this phase may take from now."""
        if any(map(_is_slow, self._links())):
            self._began_s = inf
        return max(0, min(at_most_s, self._began_s + phase.value - trio.current_time()))


def _is_slow(link: Link) -> bool:
    """The typical round trip is a median, which shows a change only after several pings."""
    return max(link.round_trip_us, link.trips.latest_us) > SLOW_ROUND_TRIP_US
