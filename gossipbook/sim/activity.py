"""Records which markets accept orders in all examples of a test, and warns of those that never do.

Empty books are always equal, so such a test passes whatever the peers do. Hypothesis is only looked
up here, never imported, since it may not be installed.
"""

import sys
from collections.abc import Sequence
from functools import lru_cache
from itertools import takewhile
from traceback import walk_stack
from types import FrameType
from typing import Any, Self

from gossipbook.book.events import Accepted, Carried, Event, Rejected, Trade
from gossipbook.replica.replica import Replica
from gossipbook.sim.advice import advise


def check_activity(replica: Replica, *, max_examples: int = sys.maxsize) -> None:
    """Count a converged run as an example of the current Hypothesis test, if there is one. The
    warning comes with the test's last example, or after ``max_examples``.
    """
    if activity := MarketActivity.of_current_test(max_examples):
        activity.note_history(replica)
        activity.count_example()


class MarketActivity:
    """The markets that have accepted an order, and those whose terms have rejected one."""

    _SUBJECT = "an order"

    def __init__(self, examples: int = 1) -> None:
        self.open_markets: set[str] = set()
        self.closed_markets: set[str] = set()
        self._funded_markets: set[str] = set()
        self._unfunded_markets: set[str] = set()
        self._examples_left = examples

    @classmethod
    def of_current_test(cls, max_examples: int = sys.maxsize) -> Self | None:
        """Return the record that the examples of a Hypothesis test share; None outside one."""
        hypothesis = sys.modules.get("hypothesis")
        calls = hypothesis_calls()
        if hypothesis is None or not calls or not hypothesis.currently_in_test_context():
            return None
        examples = min(hypothesis.settings().max_examples, max_examples)
        activity: Self = _activities_of(calls[-1]).setdefault(cls, cls(examples))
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

    def count_example(self, further_reasons: Sequence[str] = ()) -> None:
        """Count an example that has passed. If it is the last, warn at the test's own line."""
        if self._examples_left == 1 and (reasons := [*self.obstacles(), *further_reasons]):
            packages = (package_of(frame) for frame, _ in walk_stack(sys._getframe()))
            inner = list(takewhile(lambda name: name in ("gossipbook", "hypothesis"), packages))
            advise("this test may test nothing: " + "\n".join(reasons), stacklevel=len(inner) + 1)
        self._examples_left -= 1


def hypothesis_calls() -> list[FrameType]:
    """Return Hypothesis's frames on the stack, the innermost first."""
    return [frame for frame, _ in walk_stack(sys._getframe()) if package_of(frame) == "hypothesis"]


def package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


@lru_cache(maxsize=1)
def _activities_of(test: FrameType) -> dict[type, Any]:
    """Identify a test by its outermost call of Hypothesis, which has no hook for a test's start."""
    return {}
