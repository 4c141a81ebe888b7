"""What ``given_schedules`` and a strategy of schedules share while one example is drawn.

A test may wrap the strategy in ``map``, ``filter`` or a composite of its own, so the decorator
cannot pass it an argument. The strategy calls ``draw_aim`` instead. ``testing/aims.py`` has the
decorator's side.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from gossipbook.randomness import SeededRandom


@dataclass(slots=True)
class Aim:
    programs: tuple[int, ...]
    """The indices of the peers that run programs."""
    random: SeededRandom
    """For choices that Hypothesis would make alike in its first, simplest examples."""
    sweep_count: int = 0
    """How many sweeps were drawn for this example, including those that were then dropped."""
    is_sweep: bool = False
    """Whether the latest schedule is a sweep."""


_source: ContextVar[Callable[[], Aim] | None] = ContextVar("gossipbook.sim aim", default=None)


def draw_aim() -> Aim | None:
    """Return the present example's aim; None outside ``given_schedules``. The draws after this
    call are independent of those of other examples.
    """
    source = _source.get()
    return None if source is None else source()


@contextmanager
def aiming(source: Callable[[], Aim]) -> Iterator[None]:
    """Let ``source`` answer ``draw_aim`` within the ``with`` block."""
    token = _source.set(source)
    try:
        yield
    finally:
        _source.reset(token)
