"""Finds the reason why each trade was rolled back, by comparing the old history with the new one.

Matching is deterministic, so a trade can only change if something before it has changed:

    a command is new        it arrived late, or a seal closed its author's log
    a command is gone       its author forked, or was removed or replaced
    the order differs       a seal placed a delayed command after newer ones
    a command ran later     a seal raised its time past an expiry or the market's close

A change that hits one of the trade's own orders is its reason. Otherwise the reason is the kind of
change that precedes the trade. If there are several kinds, the reason is one that blames none of
them: "reordered" if all are delays, and otherwise "replayed". Reasons are local: two peers may see
different ones for the same trade.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import accumulate
from math import inf
from typing import Literal, TypeAlias

from gossipbook.book.commands import CommandId, OrderId
from gossipbook.book.events import Accepted, Cancelled, Event, Rejected, Replaced, Trade
from gossipbook.log.ids import FIRST_CLOSING_NUMBER

Reason: TypeAlias = Literal[
    "late-order",
    "late-cancel",
    "reordered",
    "expired",
    "market-closed",
    "insufficient-funds",
    "too-many-orders",
    "author-ended",
    "market-revised",
    "repaired",
    "state-sync",
    "replayed",
]
EXPLANATIONS: dict[str, str] = {
    "late-order": "an earlier order arrived late",
    "late-cancel": "an earlier cancellation arrived late",
    "reordered": "orders or cancellations were delayed, and their sequence changed",
    "expired": "an order expired before the trade became final",
    "market-closed": "the market closed before the trade became final",
    "insufficient-funds": "earlier orders changed, and funds no longer covered one of its orders",
    "too-many-orders": "earlier orders changed, and one of its orders exceeded the market's cap",
    "author-ended": "the key of an order's author forked its log, or was removed or replaced",
    "market-revised": "the market's terms or funds changed before the trade became final",
    "repaired": "this peer found its book corrupt, and rebuilt it",
    "state-sync": "this peer replaced its books with a certified checkpoint",
    "replayed": "the orders before it had a different outcome when they were matched again",
}
"""The human-readable text for each reason."""

_LATE = {"late-order", "late-cancel", "reordered"}


def with_reason(undone: Iterable[Event], reason: Reason) -> dict[str, str]:
    """Return the same reason for each trade in ``undone``, by trade id."""
    return {event.id: reason for event in undone if isinstance(event, Trade)}


def find_reasons(
    undone: Iterable[Event], old: Sequence[Event], new: Sequence[Event], closes: datetime | None
) -> dict[str, str]:
    """Return the reason for each trade in ``undone``, by trade id.

    ``old`` and ``new`` are the events from the rollback's position on, before and after the replay.
    ``closes`` is the market's closing time.
    """
    trades = [event for event in undone if isinstance(event, Trade)]
    if not trades:
        return {}
    comparison = _Comparison(old, new, closes)
    return {trade.id: comparison.reason_for(trade) for trade in trades}


class _Comparison:
    """The differences between two histories. A *step* is the index of a command in one of them."""

    def __init__(self, old: Sequence[Event], new: Sequence[Event], closes: datetime | None) -> None:
        self._closes = closes
        self._old, self._new = _Steps(old), _Steps(new)
        self._gone_from = min(
            [step for command, step in self._old.steps.items() if command not in self._new.steps],
            default=inf,
        )
        self._first_steps: dict[Reason, int] = {}  # where each kind of change first occurs
        self._hits: dict[OrderId, tuple[int, Reason]] = {}  # by the order that a change affected
        self._compare_commands()
        self._note_late_hits(new)
        self._old_expiry_steps = self._compare_expiries()

    def reason_for(self, trade: Trade) -> Reason:
        """Return the reason why a trade of the old history is not in the new one."""
        own = trade.command_id, trade.taker, trade.maker
        if any(command in self._old.steps and command not in self._new.steps for command in own):
            return "author-ended"
        step = self._new.steps[trade.command_id]
        for order_id in own:
            if order_id in self._new.expiries:
                expiry_step, expiry = self._new.expiries[order_id]
                if expiry_step <= step:
                    return self._reason_of(expiry)
        for command in own:
            if command in self._hits:
                hit_step, reason = self._hits[command]
                if hit_step <= step:
                    return reason
        old_step = self._old.steps[trade.command_id]
        causes = {reason for reason, first in self._first_steps.items() if first <= step}
        if self._gone_from < old_step:
            causes.add("author-ended")
        for reason, old_steps in self._old_expiry_steps.items():
            if old_steps[step] > old_step:  # an order used to be open at the time of the trade
                causes.add(reason)
        if len(causes) == 1:
            return causes.pop()
        return "reordered" if causes and causes <= _LATE else "replayed"

    def _compare_commands(self) -> None:
        """Note the commands that are new, have moved, or have a new outcome."""
        old, new = self._old, self._new
        kept = (command for command in old.steps if command in new.steps)
        for command, step in new.steps.items():
            outcome, before = new.outcomes[command], old.outcomes.get(command)
            if before is None:
                if not isinstance(outcome, Rejected):
                    self._first_steps.setdefault(_lateness_of(outcome), step)
                continue
            if command != next(kept):
                self._first_steps.setdefault("reordered", step)
            if outcome != before and (reason := _reason_for_change(before, outcome)):
                self._hits[command] = step, reason
                if reason not in ("insufficient-funds", "too-many-orders"):  # mere effects
                    self._first_steps.setdefault(reason, step)

    def _note_late_hits(self, new: Sequence[Event]) -> None:
        """Note the orders that a new command has cancelled, replaced or traded with."""
        steps, outcomes = self._new.steps, self._new.outcomes
        for event in new:
            command = event.command_id
            if command in self._old.steps or command not in steps:
                continue
            if isinstance(event, Trade | Cancelled | Replaced):
                order_id = event.maker if isinstance(event, Trade) else event.order_id
                self._hits.setdefault(order_id, (steps[command], _lateness_of(outcomes[command])))

    def _compare_expiries(self) -> dict[Reason, list[float]]:
        """Return, by reason and for each new step, the latest old step at which one of the orders
        that have expired by then had expired. It is infinite if one had not expired at all.
        """
        latest: dict[Reason, list[float]] = {}
        for order_id, (step, expiry) in self._new.expiries.items():
            reason = self._reason_of(expiry)
            if reason not in latest:
                latest[reason] = [-1] * (len(self._new.steps) + 1)
            old_step, _ = self._old.expiries.get(order_id, (inf, None))
            latest[reason][step] = max(old_step, latest[reason][step])
        return {reason: [*accumulate(steps, max)] for reason, steps in latest.items()}

    def _reason_of(self, expiry: Cancelled) -> Reason:
        # Otherwise a replacement set the expiry, and `expires` is the previous one.
        is_own_time = expiry.command_id == expiry.order_id
        return "market-closed" if is_own_time and expiry.expires == self._closes else "expired"


class _Steps:
    """The commands of a sequence of events, and the expiries between them."""

    def __init__(self, events: Iterable[Event]) -> None:
        self.steps: dict[CommandId, int] = {}
        self.outcomes: dict[CommandId, Event] = {}
        self.expiries: dict[OrderId, tuple[int, Cancelled]] = {}  # with the next command's step
        for event in events:
            command = event.command_id
            if isinstance(event, Cancelled) and event.reason == "expired":
                self.expiries[event.order_id] = len(self.steps), event
                if command == event.order_id:
                    continue  # no command caused it
            if command not in self.steps:
                self.steps[command], self.outcomes[command] = len(self.steps), event


def _reason_for_change(before: Event, outcome: Event) -> Reason | None:
    """Return the reason for the rollbacks that a command's new outcome causes. Returns None if that
    outcome merely follows from another book.
    """
    match before, outcome:
        case _, Rejected(
            reason="expired" | "market-closed" | "insufficient-funds" | "too-many-orders" as reason
        ):
            return reason
        case Rejected(reason="market-closed"), _:
            return "replayed"  # the market opened before the command was sealed
        case Accepted(), Accepted():
            return "author-ended"  # another branch of a forked log
    return None


def _lateness_of(outcome: Event) -> Reason:
    """Return the reason for the rollbacks that a new command with this outcome causes."""
    if outcome.command_id.seq >= FIRST_CLOSING_NUMBER:
        return "author-ended"
    return "late-order" if isinstance(outcome, Accepted | Replaced) else "late-cancel"
