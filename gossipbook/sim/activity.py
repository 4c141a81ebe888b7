"""Records which markets accept orders in all examples of a test, and fails it if one never does.

Empty books are always equal, so such a test passes whatever the peers do. Hypothesis is only looked
up here, never imported, since it may not be installed.
"""

import sys
from dataclasses import dataclass, field
from functools import lru_cache
from traceback import walk_stack
from types import FrameType
from typing import Any, Self

from gossipbook.book.events import Accepted, Carried, Event, Rejected, Trade
from gossipbook.errors import UsageError
from gossipbook.replica.replica import Replica


def check_activity(replica: Replica, *, max_examples: int = sys.maxsize) -> None:
    """Count a converged run as an example of the current Hypothesis test, if there is one. The
    verdict comes with the test's last example, or after ``max_examples``.
    """
    if activity := MarketActivity.of_current_test(max_examples):
        activity.note_history(replica)
        activity.count_example()


class MarketActivity:
    """The markets that have accepted an order, and those whose terms have rejected one."""

    _SUBJECT = "an order"

    def __init__(self, examples: int = 1, failure: type[Exception] = UsageError) -> None:
        self._failure = failure
        self.open_markets: set[str] = set()
        self.closed_markets: set[str] = set()
        self._funded_markets: set[str] = set()
        self._unfunded_markets: set[str] = set()
        self._examples_left = examples

    @classmethod
    def of_current_test(cls, max_examples: int = sys.maxsize) -> Self | None:
        """Return the record that the examples of a Hypothesis test share; None outside one."""
        test = current_test()
        if test is None:
            return None
        hypothesis = sys.modules["hypothesis"]
        examples = min(hypothesis.settings().max_examples, max_examples)
        # Hypothesis would repeat and shrink any other exception, which no single example causes.
        new = cls(0 if test.is_judged_at_end else examples, hypothesis.errors.FailedHealthCheck)
        activity: Self = test.activities.setdefault(cls, new)
        return activity

    def note_history(self, replica: Replica) -> None:
        """Record the outcomes of all authors' orders."""
        for symbol in {market.symbol for market in replica.genesis.markets} - self._funded_markets:
            history = replica.queries.history(symbol)
            for event in history.events:
                # Rejections prove nothing if accepted orders may have been pruned.
                if history.forgotten is None or not isinstance(event, Rejected):
                    self.note_event(symbol, event)

    def note_event(self, market: str, event: Event) -> None:
        match event:
            case Accepted(price=None):  # a market order may need no funds until it trades
                self.open_markets.add(market)
            case Accepted() | Carried() | Trade():
                self.open_markets.add(market)
                self._funded_markets.add(market)
            case Rejected(reason="market-closed"):
                self.closed_markets.add(market)
            case Rejected(reason="insufficient-funds"):
                self._unfunded_markets.add(market)

    def obstacles(self) -> list[str]:
        """Describe the known reasons why nothing could be traded."""
        closed = [
            f"the market {market} was never open for {self._SUBJECT}; give its hours in virtual "
            "time, which begins on 2026-01-01, or at the genesis's start if that is later"
            for market in sorted(self.closed_markets - self.open_markets - self._unfunded_markets)
        ]
        return closed + [
            f"the funds in the market {market} never covered {self._SUBJECT}; raise them, or "
            "lower the orders' prices and quantities"
            for market in sorted(self._unfunded_markets - self._funded_markets)
        ]

    def count_example(self) -> None:
        """Count an example that has passed. If it is the last, call ``judge``."""
        self._examples_left -= 1
        if self._examples_left == 0:
            self.judge()

    def judge(self) -> None:
        """Fail the test if it may have tested nothing."""
        if reasons := self._reasons_to_fail():
            raise self._failure("this test may test nothing: " + "\n".join(reasons))

    def _reasons_to_fail(self) -> list[str]:
        return self.obstacles()


@dataclass(slots=True)
class SharedByExamples:
    """What the examples of one Hypothesis test have in common."""

    activities: dict[type, Any] = field(default_factory=dict)
    is_judged_at_end: bool = False
    """Whether the caller of Hypothesis judges the activities, so that nobody counts examples."""


def current_test() -> SharedByExamples | None:
    """Return the record of the running Hypothesis test; None outside one."""
    hypothesis = sys.modules.get("hypothesis")
    calls = hypothesis_calls()
    if hypothesis is None or not calls or not hypothesis.currently_in_test_context():
        return None
    return _record_of(calls[-1])


def hypothesis_calls() -> list[FrameType]:
    """Return Hypothesis's frames on the stack, the innermost first."""
    return [frame for frame, _ in walk_stack(sys._getframe()) if package_of(frame) == "hypothesis"]


def package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


@lru_cache(maxsize=1)
def _record_of(test: FrameType) -> SharedByExamples:
    """Identify a test by its outermost call of Hypothesis, which has no hook for a test's start."""
    return SharedByExamples()
