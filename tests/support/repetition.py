"""Which draws of a test belong to ``make test``, and which to ``make test-long``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest


def repeated(draws: Sequence[Any], *, first: int = 1) -> list[Any]:
    """For ``parametrize``: all but the first of these draws are marked as long."""
    later = [draw if isinstance(draw, tuple) else (draw,) for draw in draws[first:]]
    return [*draws[:first], *[pytest.param(*draw, marks=pytest.mark.long) for draw in later]]


def each(*rows: tuple[Any, ...]) -> list[tuple[Any, ...]]:
    """For ``parametrize``: each row ends with a list, and is repeated for each value in it."""
    return [(*start, value) for *start, values in rows for value in values]
