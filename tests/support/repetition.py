"""Helpers that divide a test's parameters among CI, the release check and the soaks.

Parameters that only repeat a test, such as further seeds or sizes, end in ``make soak-tests``.
Those that each test a behaviour of their own end in ``make test-release``.
"""

from collections.abc import Collection, Sequence
from typing import Any

import pytest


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
