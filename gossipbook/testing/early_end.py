"""The early end of a drawn schedule: the faults and pauses that no program can meet are dropped.

A schedule is drawn without knowing the programs, so a short program is often done long before the
steps are. Steps that were written or edited by hand are always played in full.
"""

from collections.abc import Iterable, Sequence

from gossipbook.sim.faults import MarketListing
from gossipbook.sim.schedule import Begin, Downtime, End, RunFor, Step
from gossipbook.testing.counterparties import depends_on_time
from gossipbook.testing.host import Host


class DrawnSteps(tuple[Step, ...]):
    """The steps of a schedule as ``schedules`` drew them. Any edit gives a plain tuple."""

    __slots__ = ()


def may_end_early(hosts: Sequence[Host], remaining: Sequence[Step]) -> bool:
    """Return whether all programs have returned, and no remaining fault would restart one. Their
    orders must be final, and independent of time. A listing is never dropped, because it lasts, and
    a check may expect it.
    """
    programs = {host.index: host for host in hosts if host.program is not None}
    faults = [step.fault for step in remaining if isinstance(step, Begin)]
    return (
        bool(programs)
        and all(host.is_program_done for host in programs.values())
        and not any(isinstance(fault, Downtime) and fault.peer in programs for fault in faults)
        and not any(isinstance(fault, MarketListing) for fault in faults)
        and not any(depends_on_time(host.peer) for host in programs.values())
    )


def early_end(remaining: Sequence[Step], open_faults: Iterable[int]) -> list[Step]:
    """Return the steps that replace the remaining ones: the faults end, and the trades are kept."""
    trades = [step for step in remaining if not isinstance(step, Begin | End | RunFor)]
    return [*map(End, open_faults), *trades]
