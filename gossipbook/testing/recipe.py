"""Writes schedules as Python source that runs as it is pasted."""

from collections.abc import Mapping

from gossipbook.sim.faults import Adversary, Corrupt, Equivocate
from gossipbook.sim.schedule import Schedule

IMPORTS = """\
from decimal import Decimal

from gossipbook import Funds, LimitOrder, Link, Market, MarketOrder
from gossipbook.testing import *
"""

SIMULATOR_IMPORTS = "from gossipbook.sim.strategies import Adversary, Corrupt, Equivocate\n"


def source_of(schedules: Mapping[str, Schedule]) -> str:
    """Return the imports, and an assignment of each schedule to its name."""
    assignments = "\n".join(f"{name} = {schedule!r}" for name, schedule in schedules.items())
    imports = IMPORTS
    if "datetime." in assignments:  # many test files give that name to the class
        imports = f"import datetime\n{imports}"
    faults = [fault for schedule in schedules.values() for fault in schedule.faults]
    if any(isinstance(fault, Adversary | Corrupt | Equivocate) for fault in faults):
        imports += SIMULATOR_IMPORTS
    return f"{imports}\n{assignments}"
