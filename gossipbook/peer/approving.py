"""Signs a witness's approval on a running peer, and waits for its outcome."""

from collections.abc import Callable

import trio

from gossipbook.errors import GossipbookError, UsageError
from gossipbook.peer.driver import Driver
from gossipbook.protocol.approvals import Change, Plan, plan_approval
from gossipbook.replica.approvals.own_approvals import Outcome
from gossipbook.replica.listing import ListMarket


async def approve_at(
    driver: Driver, change: Change, encode: Callable[[Change], bytes], *, wait: bool
) -> None:
    """Do what ``Peer.approve`` describes. ``encode`` checks and encodes a change."""
    approvals = driver.protocol.own_approvals
    plan = await _plan_once_there_is_room(driver, change, encode, wait=wait)
    if plan is None:
        await trio.lowlevel.checkpoint()
        return
    if plan.warning:
        driver.log.surprising_listing(plan.warning)
    await driver.submit((), plan.payload)
    if wait:
        await driver.waits.until(lambda: approvals.outcome(plan.goal) is not Outcome.OPEN)
        if (outcome := approvals.outcome(plan.goal)) is not Outcome.REACHED:
            raise GossipbookError(f"the proposal to {change} has failed: {outcome.value}")


async def _plan_once_there_is_room(
    driver: Driver, change: Change, encode: Callable[[Change], bytes], *, wait: bool
) -> Plan | None:
    approvals = driver.protocol.own_approvals
    while True:
        if driver.protocol.replica.has_work_before_tail:
            driver.apply_pending(with_tail=False)  # a sealed revision may end a request
        try:
            return plan_approval(driver.protocol, change, encode, wait=wait)
        except UsageError:
            if not (isinstance(change, ListMarket) and approvals.is_making_room):
                raise
        await driver.waits.until(lambda: not approvals.is_making_room)
