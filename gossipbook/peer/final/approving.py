"""Signs a witness's approval on a running peer, and waits for its outcome.

A peer that is behind signs a proposal at once, but draws no conclusion from its old state: neither
that a change is unnecessary, nor that it has been made or lost, nor that a request is still
pending. docs/design/approvals.md follows a listing through all steps.

The peer is *current* once it has all seals as of the call (``gossip/freshness.py``). Until then,
the call depends on what the old state says:

- The change is in effect already. With ``wait``, the call catches up and decides again. It returns
  at once only if no seal can undo the change: a listed symbol with ``if_absent``, or a retired key.
- The change is refused. With ``wait``, or for an answer, the call gives a catch-up ``CATCH_UP_S``
  and the rest of any recovery wait, and decides again. A peer that is cut off raises at once.
- The change can be signed. The call signs it. With ``wait``, the outcome counts only once the peer
  is current. If the goal was reached only by revisions that were undone before the call, it
  approves the listing anew.
- The request is still pending. The call gives a catch-up the same time. If the peer is still
  behind, ``finality/approvals/held_answers.py`` keeps the answer.

Before the halt of a patient market, and before it ends a key while such a market is open, the call
fetches what the members that are online hold (``finality/approvals/late_orders.py``).

At a volunteer, ``finality/autopilot/intents.py`` decides the outcome, so that it holds across a
change of seats. Without a seat, the call first catches up, and always waits, since nothing counts
until then.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from typing import TYPE_CHECKING

import trio

from gossipbook.errors import (
    CLOSED,
    RETRYABLE_ERRORS,
    GossipbookError,
    PeerClosed,
    UsageError,
    WriteUndecided,
)
from gossipbook.finality.approvals.approving import (
    AWAITS_ACTIVATION,
    awaits_expiries,
    unblocked_approval,
    why_open,
)
from gossipbook.finality.approvals.goals import (
    Goal,
    ListingGoal,
    SymbolGoal,
    goal_of,
    has_missed,
    is_permanent,
)
from gossipbook.finality.approvals.own_approvals import Outcome
from gossipbook.finality.plans import (
    NOT_CAUGHT_UP,
    Change,
    Plan,
    halted_for_good,
    needs_activation,
    plan_approval,
    require_all_heard,
    require_closed,
    unknown_key_note,
    voids_late_orders,
    why_absence_is_unknown,
)
from gossipbook.finality.replica.revisions.market_table import MAX_PENDING
from gossipbook.genesis import Market
from gossipbook.identity import short
from gossipbook.peer.driver import Driver
from gossipbook.peer.final.conditions import EXPIRY_S, final_replica, finality_of
from gossipbook.peer.waiting import Cause
from gossipbook.replica.approval_payload import Withdrawal, decode_approval
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.requested import requested_at

if TYPE_CHECKING:
    from gossipbook.finality.autopilot.intents import Intent

CATCH_UP_S = 10.0
"""The longest wait for a catch-up that is under way, by a call that can also end without one."""

REVIEW_S = 1.0
"""How often a waiting call examines its obstacle, which may take a snapshot of a market."""

PATIENCE_S = 3.0
"""How long a call waits before it logs why. Approving and sealing normally take less."""

LOG_INTERVAL_S = 10.0
"""The least time between two reasons that one call logs. A reason may contain changing amounts."""


class ApproveCall:
    """One call of ``Peer.approve``. ``encode`` checks and encodes a change."""

    def __init__(
        self,
        driver: Driver,
        change: Change,
        encode: Callable[[Change], bytes],
        *,
        request_lock: trio.StrictFIFOLock,
        wait: bool,
        force: bool,
    ) -> None:
        self._driver = driver
        self._protocol = driver.protocol
        self._finality = finality_of(driver)
        self._replica = self._finality.replica
        self._freshness = self._finality.freshness
        self._approvals = self._finality.own_approvals
        self._change = change
        self._encode = encode
        self._request_lock = request_lock
        self._wait = wait
        self._force = force
        self._may_await_late_orders = True
        self._is_answer = requested_at(change) is not None
        self._intent: Intent | None = None
        self._may_await_catch_up = wait or self._is_answer or self._needs_seconding
        self._called_us = driver.begin_call()
        self._logged_reason = ""
        self._next_log_s = trio.current_time() + PATIENCE_S

    async def run(self) -> None:
        driver = self._driver
        called_ms, is_restarted = driver.local_ms(), not self._freshness.has_been_current
        while True:
            async with self._turn():
                if (plan := await self._plan()) is None:
                    break
                was_current, waits = self._is_current, self._wait or self._needs_seconding
                await self._sign(plan)
            if not waits or plan.goal is None:
                return
            outcome = await self._await_outcome(plan.goal, was_current=was_current)
            if outcome is Outcome.NOT_A_WITNESS and self._finality.autopilot is not None:
                if plan.payload is None:  # it has relied on an earlier approval
                    continue
                outcome = Outcome.UNDECIDED
            if outcome is not Outcome.REACHED:
                raise failure(self._driver, self._change, outcome)
            if was_current or self._is_answer:
                return
            if not has_missed(self._change, plan.goal, self._replica, called_ms, is_restarted):
                return
        if note := unknown_key_note(self._change, self._replica):
            driver.log.warn_visibly(note)
        await trio.lowlevel.checkpoint()

    # ---------------------------------------------------------------- before signing

    @property
    def _needs_seconding(self) -> bool:
        return self._finality.autopilot is not None and not self._approvals.is_witness

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        """Without a seat, catch up first. A listing also follows the earlier ones, and waits for
        room as at a sole witness.
        """
        autopilot, change, driver = self._finality.autopilot, self._change, self._driver
        if autopilot is None or self._approvals.is_witness:
            yield
            return
        async with self._request_lock:
            await self._await_catch_up()
            if isinstance(change, ListMarket) and isinstance(change.market, Market):
                intents, symbol = autopilot.intents, change.market.symbol
                await driver.waits.until(lambda: len(intents.unblocked) < MAX_PENDING // 2)
                await driver.waits.at_most(PATIENCE_S, lambda: not intents.is_listing(symbol))
            yield

    async def _plan(self) -> Plan | None:
        """Return the plan, once this peer knows enough for it; None if there is nothing to do."""
        change = self._change
        if needs_activation(change, self._replica):
            await self._await_activation()
        while True:
            final_replica(self._driver)  # a sealed revision may end a request
            if isinstance(change, ListMarket) and change.if_absent:
                await self._until_absence_is_known(change.market.symbol)
            try:
                plan = plan_approval(self._finality, change, self._encode, wait=self._wait)
            except GossipbookError as refusal:
                if not (await self._await_catch_up() or await self._outwait(refusal)):
                    raise
                continue
            if plan is not None:
                if self._is_answer and await self._await_catch_up():
                    continue
                if plan.payload is None or not await self._guard_late_orders(plan.payload):
                    return plan
            elif not self._wait or self._is_current or is_permanent(change, self._replica):
                return None
            else:
                await self._until(lambda: self._is_current, lambda: NOT_CAUGHT_UP)

    async def _guard_late_orders(self, payload: bytes) -> bool:
        """Protect the orders that a halt or a removal would shut out of a patient market. Return
        whether that has needed a wait, which outdates the plan. Raises UsageError, unless forced.
        """
        market = halted_for_good(self._finality, payload)
        if market is None and not voids_late_orders(payload, self._replica):
            return False
        if market is not None and not self._force:
            require_closed(market, now_ms=self._protocol.present_ms)
        if self._may_await_late_orders:
            self._may_await_late_orders = False
            await self._fetch_late_orders(market)
            return True
        if market is not None and not self._force:
            require_all_heard(self._finality, market)
        return False

    async def _fetch_late_orders(self, halted: Market | None) -> None:
        """Wait a bounded time for links, and fetch what they hold. The approval then depends on
        those entries, so no seal can put it before them.
        """
        protocol, waits = self._protocol, self._driver.waits
        late_orders = self._finality.late_orders

        def has_entries() -> bool:
            return not protocol.is_linked or self._freshness.has_entries(self._called_us)

        def is_complete() -> bool:
            if halted is not None and has_entries() and not late_orders.unheard(halted):
                return True
            is_quiet = late_orders.has_all_of_links and not protocol.is_dialling
            return is_quiet and has_entries()

        await waits.at_most(CATCH_UP_S, is_complete)
        # A long backlog may take longer. If this peer cannot sign, the signer explains why.
        await self._until(
            lambda: has_entries() or protocol.submit_obstacle() is not None, lambda: NOT_CAUGHT_UP
        )

    async def _await_activation(self) -> None:
        def is_activated() -> bool:
            return self._replica.is_upgraded

        if self._wait:
            await self._until(is_activated, lambda: AWAITS_ACTIVATION)
        else:
            await self._driver.waits.at_most(CATCH_UP_S, is_activated)

    async def _until_absence_is_known(self, symbol: str) -> None:
        def obstacle() -> str | None:
            return why_absence_is_unknown(self._finality, symbol, as_of_us=self._called_us)

        await self._until(lambda: obstacle() is None, obstacle)

    async def _await_catch_up(self) -> bool:
        """Wait a bounded time for a catch-up that is under way, and return whether there was one.
        Each call does that only once.
        """
        if not self._may_await_catch_up or self._is_current or self._freshness.is_cut_off:
            return False
        self._may_await_catch_up = False
        await self._driver.waits.at_most(CATCH_UP_S, lambda: self._is_current)
        if remaining_us := self._protocol.recovery_us:
            limit_s = remaining_us / 1e6 + CATCH_UP_S
            await self._driver.waits.at_most(limit_s, lambda: self._is_current)
        return True

    async def _outwait(self, refusal: GossipbookError) -> bool:
        """Wait if the next seals may end the refusal of a listing, and return whether they may."""
        change, approvals, replica = self._change, self._approvals, self._replica
        if not (isinstance(change, ListMarket) and isinstance(refusal, UsageError)):
            return False
        number = replica.sealed.number
        if approvals.is_making_room:
            await self._until(lambda: not approvals.is_making_room, lambda: str(refusal))
        elif not awaits_expiries(change, replica):
            return False
        elif self._wait:
            await self._until(lambda: replica.sealed.number > number, lambda: str(refusal))
        else:
            waits = self._driver.waits
            return await waits.at_most(EXPIRY_S, lambda: replica.sealed.number > number)
        return True

    async def _sign(self, plan: Plan) -> None:
        for warning in plan.warnings:
            self._driver.log.warn_visibly(warning)
        if plan.payload is None:
            await trio.lowlevel.checkpoint()
        elif self._is_answer and not self._is_current:
            await self._hold(plan.payload)
        else:
            self._intent = await sign_approval(self._driver, self._change, plan.payload, plan.goal)

    async def _hold(self, payload: bytes) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._driver.closing:
            raise PeerClosed(CLOSED)
        self._finality.held_answers.hold(self._change, payload)
        self._driver.log.blocked(
            f"the answer to the request to {self._change} is signed only once this peer has caught "
            "up, and if the request is still pending; after a restart, answer it again"
        )
        await trio.lowlevel.cancel_shielded_checkpoint()

    # ---------------------------------------------------------------- afterwards

    async def _await_outcome(self, goal: Goal, *, was_current: bool) -> Outcome:
        """Wait until the goal of an approval has been reached, or cannot be.

        If the peer was behind when it signed, it may first pass through states from before that.
        """
        intent = self._intent

        def outcome() -> Outcome:
            if intent is None:
                return self._approvals.outcome(goal)
            return Outcome.REACHED if intent.is_reached(self._replica) else intent.outcome

        def has_outcome() -> bool:
            if outcome() is Outcome.OPEN:
                return False
            return was_current or self._is_current or is_permanent(self._change, self._replica)

        with nullcontext() if intent is None else intent.awaited():
            while not await self._within_review(has_outcome):
                if not self._is_current:
                    self._log(NOT_CAUGHT_UP)
                    continue
                if isinstance(goal, ListingGoal | SymbolGoal):
                    await self._repeat_if_unblocked(goal.symbol)
                if not has_outcome():
                    obstacle = None if intent is None else intent.obstacle
                    self._log(obstacle or why_open(goal, self._replica, self._approvals))
        return outcome()

    async def _repeat_if_unblocked(self, symbol: str) -> None:
        """Approve a listing again if it only lacks a new attempt, which any approval causes."""
        self._driver.apply_pending()
        if payload := unblocked_approval(symbol, self._replica, self._approvals):
            with suppress(*RETRYABLE_ERRORS, WriteUndecided):
                await self._driver.submit((), payload)
            self._driver.apply_pending()

    # ---------------------------------------------------------------- waiting

    @property
    def _is_current(self) -> bool:
        return self._freshness.has_seals(self._called_us)

    async def _until(self, condition: Callable[[], bool], reason: Callable[[], str | None]) -> None:
        while not await self._within_review(condition):
            self._log(reason())

    async def _within_review(self, condition: Callable[[], bool]) -> bool:
        """Wait for a condition on the sealed state until the next review, and return its value."""

        def holds() -> bool:
            final_replica(self._driver)
            return condition()

        with trio.move_on_after(REVIEW_S), self._driver.waits.explaining(self._logged_cause):
            await self._driver.waits.until(holds)
            return True
        return holds()

    def _log(self, reason: str | None) -> None:
        now_s = trio.current_time()
        if reason and reason != self._logged_reason and now_s >= self._next_log_s:
            self._logged_reason, self._next_log_s = reason, now_s + LOG_INTERVAL_S
            self._driver.log.blocked(self._notice(reason))

    def _logged_cause(self) -> Cause | None:
        reason = self._logged_reason
        return Cause("approval", self._notice(reason), log_level=None) if reason else None

    def _notice(self, reason: str) -> str:
        return f"the approval to {self._change} is waiting: {reason}"


async def sign_approval(
    driver: Driver, change: object, approval: bytes, goal: Goal | None = None
) -> Intent | None:
    """Sign a user's approval or withdrawal. Return the intent that the autopilot pursues for it."""
    autopilot = finality_of(driver).autopilot
    if autopilot is None:
        await driver.submit((), approval)
        return None
    payload = decode_approval(approval)
    if isinstance(payload, Withdrawal):
        await driver.submit((), approval)
        autopilot.intents.withdraw(payload)
        return None
    goal = goal or goal_of(payload, driver.protocol.replica.genesis)
    intent = autopilot.intents.prepare(approval, goal, str(change))
    await driver.submit((), approval)
    if intent is not None:
        autopilot.pursue(intent)
        driver.apply_pending(with_tail=False)  # a step, in which it is reviewed
    return intent


def failure(driver: Driver, change: object, outcome: Outcome) -> GossipbookError:
    """Return the error for a change that has not been made."""
    if outcome is not Outcome.IGNORED:
        return GossipbookError(outcome.describe(change))
    replica = finality_of(driver).replica
    names = replica.roster.directory.names(driver.protocol.genesis.names)
    witnesses = [names.get(key, short(key)) for key in replica.sealed.membership.witnesses]
    return UsageError(
        f"{outcome.describe(change)}. They refuse it, seal too slowly, or run no autopilot; "
        f"ask one of these to approve it: {', '.join(sorted(witnesses))}"
    )
