"""Helpers that divide a test's parameters between ``make test`` and ``make test-long``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest


def repeated(draws: Sequence[Any], *, first: int = 1) -> list[Any]:
    """Return ``draws`` as parameters for ``parametrize``. All but the first ``first`` of them are
    marked as long tests.
    """
    later = [draw if isinstance(draw, tuple) else (draw,) for draw in draws[first:]]
    return [*draws[:first], *[pytest.param(*draw, marks=pytest.mark.long) for draw in later]]


def each(*rows: tuple[Any, ...]) -> list[tuple[Any, ...]]:
    """Expand rows for ``parametrize``: repeat each row for every value in its trailing list."""
    return [(*start, value) for *start, values in rows for value in values]
