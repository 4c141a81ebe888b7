"""The work for expiries and reads at ten times the size, counted in executed lines."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import gossipbook as gb
from bench.worlds import growth, tenfold

pytestmark = pytest.mark.long


@pytest.fixture
def lines() -> Iterator[Callable[[], int]]:
    """Return a meter of the lines executed in the books, the replica and the read API."""
    package, count = Path(gb.__file__).parent, 0
    parts = [
        "book",
        "replica",
        "finality/replica",
        "ledger",
        "peer/core/view.py",
        "peer/core/final_view.py",
    ]
    counted = tuple(str(package / part) for part in parts)

    def on_line(frame, event, argument):
        nonlocal count
        count += 1
        return on_line

    def on_call(frame, event, argument):
        return on_line if frame.f_code.co_filename.startswith(counted) else None

    previous = sys.gettrace()
    sys.settrace(on_call)
    yield lambda: count
    sys.settrace(previous)


def above(limit: float, ratios: dict[str, float]) -> dict[str, float]:
    return {name: ratio for name, ratio in ratios.items() if ratio > limit}


def test_work_for_consecutive_expiries_is_linear(lines) -> None:
    assert not above(11, growth.ratios(growth.expiries, 40, lines))


def test_reads_do_not_visit_expired_orders(lines) -> None:
    assert not above(1.2, growth.ratios(growth.reads_after_expiries, 30, lines))


def test_final_reads_do_not_visit_tentative_orders(lines) -> None:
    assert not above(1.2, growth.ratios(growth.reads_in_stall, 50, lines))


def test_reads_do_not_visit_other_markets(lines) -> None:
    assert not above(1.02, growth.ratios(growth.reads_in_large_network, 20, lines))


def test_exposure_does_not_visit_resting_orders(lines) -> None:
    assert tenfold.exposure(500, lines) <= 1.02 * tenfold.exposure(50, lines)
