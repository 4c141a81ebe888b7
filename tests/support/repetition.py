"""Helpers that divide a test's parameters among CI, the release check and the soaks.

Parameters that only repeat a test, such as further seeds or sizes, end in ``make soak-tests``.
Those that each test a behaviour of their own end in ``make test-release``.
"""

from collections.abc import Callable, Collection, Sequence
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Any

import pytest
from hypothesis import settings


def repeated(draws: Sequence[Any], *, first: int = 1, in_ci: int | None = None) -> list[Any]:
    """Return ``draws`` as parameters for ``parametrize``. All but the first ``first`` of them are
    marked as long tests, and all but the first ``in_ci`` are left to ``make soak-tests``.
    """
    return _divided(draws, first, in_ci, pytest.mark.soak)


def distinct(cases: Sequence[Any], *, in_ci: int) -> list[Any]:
    """Return ``cases`` as parameters for ``parametrize``. All but the first are marked as long
    tests, and all but the first ``in_ci`` are left to ``make test-release``.
    """
    return _divided(cases, 1, in_ci, pytest.mark.release)


def soak_except(values: Collection[Any], *in_ci: Any) -> list[Any]:
    """Return ``values`` as the parameters of a long test, of which CI runs only ``in_ci``."""
    return _marked_except(values, in_ci, pytest.mark.soak)


def release_except(values: Collection[Any], *in_ci: Any) -> list[Any]:
    """Like ``soak_except``, but the release check runs the others."""
    return _marked_except(values, in_ci, pytest.mark.release)


def example_counts(
    *, in_ci: int, in_soaks: int
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Decorate a Hypothesis test, above ``given``. It runs as a long test with ``in_ci`` examples,
    and in ``make soak-tests`` with ``in_soaks``.
    """

    def decorate(test: Any) -> Callable[..., None]:
        usual = test._hypothesis_internal_use_settings

        # With the attributes of the test, plugins would take this wrapper for a Hypothesis test.
        @wraps(test, updated=())
        def run(*, max_examples: int, **arguments: Any) -> None:
            # Hypothesis has no public way to give one test several settings.
            test._hypothesis_internal_use_settings = settings(usual, max_examples=max_examples)
            test(**arguments)

        count = Parameter("max_examples", Parameter.KEYWORD_ONLY)
        run.__signature__ = Signature([*signature(test).parameters.values(), count])
        run.pytestmark = getattr(test, "pytestmark", [])
        counts = soak_except([in_ci, in_soaks], in_ci)
        return pytest.mark.long(pytest.mark.parametrize("max_examples", counts)(run))

    return decorate


def each(*rows: tuple[Any, ...]) -> list[tuple[Any, ...]]:
    """Expand rows for ``parametrize``: repeat each row for every value in its trailing list."""
    return [(*start, value) for *start, values in rows for value in values]


def _divided(
    values: Sequence[Any], first: int, in_ci: int | None, outside_ci: pytest.MarkDecorator
) -> list[Any]:
    later = []
    for place, value in enumerate(values[first:], first):
        is_in_ci = in_ci is None or place < in_ci
        marks = [pytest.mark.long] if is_in_ci else [pytest.mark.long, outside_ci]
        later.append(pytest.param(*(value if isinstance(value, tuple) else (value,)), marks=marks))
    return [*values[:first], *later]


def _marked_except(
    values: Collection[Any], in_ci: Collection[Any], mark: pytest.MarkDecorator
) -> list[Any]:
    assert all(value in values for value in in_ci), f"unknown parameter among {in_ci}"
    return [value if value in in_ci else pytest.param(value, marks=mark) for value in values]
