"""Helpers that divide a test's parameters among ``make test``, ``test-long`` and ``soak-tests``."""

from collections.abc import Collection, Sequence
from typing import Any

import pytest


def repeated(draws: Sequence[Any], *, first: int = 1, in_ci: int | None = None) -> list[Any]:
    """Return ``draws`` as parameters for ``parametrize``. All but the first ``first`` of them are
    marked as long tests, and all but the first ``in_ci`` are left to ``make soak-tests``.
    """
    later = []
    for place, draw in enumerate(draws[first:], first):
        is_soak = in_ci is not None and place >= in_ci
        marks = [pytest.mark.long, pytest.mark.soak] if is_soak else [pytest.mark.long]
        later.append(pytest.param(*(draw if isinstance(draw, tuple) else (draw,)), marks=marks))
    return [*draws[:first], *later]


def soak_except(values: Collection[Any], *in_ci: Any) -> list[Any]:
    """Return ``values`` as the parameters of a long test, of which CI runs only ``in_ci``."""
    assert all(value in values for value in in_ci), f"unknown parameter among {in_ci}"
    return [
        value if value in in_ci else pytest.param(value, marks=pytest.mark.soak) for value in values
    ]


def each(*rows: tuple[Any, ...]) -> list[tuple[Any, ...]]:
    """Expand rows for ``parametrize``: repeat each row for every value in its trailing list."""
    return [(*start, value) for *start, values in rows for value in values]
