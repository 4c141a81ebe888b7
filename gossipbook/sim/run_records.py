"""Tells ``given_schedules`` what the runs of an example have played, for its report.

A test can fail after its run has returned, and may change its schedule before the run. So only the
decorator knows which timeline and schedule to report, and a recorded run reports neither.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

from gossipbook.sim.schedule import Schedule, Step


class RunRecord(NamedTuple):
    schedule: Schedule
    begun_steps: Callable[[], Sequence[Step]]
    """Returns the steps that have begun so far. A failure, or an early end, leaves some out."""
    timeline: Callable[[], str]
    programs: Collection[int] = ()
    """The indices of the peers that have been given a program so far."""


_records: ContextVar[list[RunRecord] | None] = ContextVar("gossipbook.sim runs", default=None)


@contextmanager
def recording_runs() -> Iterator[list[RunRecord]]:
    """Yield a list of the runs that begin within the ``with`` block."""
    records: list[RunRecord] = []
    token = _records.set(records)
    try:
        yield records
    finally:
        _records.reset(token)


def is_recording() -> bool:
    return _records.get() is not None


def record_run(record: RunRecord) -> None:
    if (records := _records.get()) is not None:
        records.append(record)
